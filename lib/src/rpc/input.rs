//! Calls that send a stream. They are never repeated, since its items are gone once they were sent.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use traitwire_schema::MethodDescriptor;

use super::streams::decoded;
use super::{RpcClient, decode_reply};
use crate::call::Call;
use crate::error::{RpcError, RpcResult};
use crate::json::encode;
use crate::log::brief;
use crate::stream::{RpcStream, StreamItem, StreamSlot, cut_off};

impl RpcClient {
    /// Calls a method that takes a stream of `items`, and decodes its single reply.
    pub(crate) async fn invoke_with_items<A, R>(
        &self,
        method: &'static MethodDescriptor,
        items: RpcStream<A>,
    ) -> RpcResult<R>
    where
        A: Serialize + DeserializeOwned + 'static,
        R: DeserializeOwned,
    {
        let (call, explain) = self.call_with_items(method, items)?;
        self.send(call).await.and_then(|reply| decode_reply(&reply)).map_err(explain)
    }

    /// Calls a method that takes a stream of `items`, and returns the stream of its replies.
    pub(crate) async fn invoke_stream_with_items<A, R>(
        &self,
        method: &'static MethodDescriptor,
        items: RpcStream<A>,
    ) -> RpcResult<RpcStream<R>>
    where
        A: Serialize + DeserializeOwned + 'static,
        R: DeserializeOwned + Send + 'static,
    {
        let (call, explain) = self.call_with_items(method, items)?;
        let replies = self.open(call).await.map_err(&explain)?;
        Ok(decoded(replies).map(move |reply| reply.map_err(&explain)).boxed())
    }

    /// Builds the call that sends `items`, and a function to apply to its errors. If `items` itself fails, the server
    /// only learns that the stream is cut off. The function then replaces the error of the call with that of `items`.
    fn call_with_items<A: Serialize + DeserializeOwned + 'static>(
        &self,
        method: &'static MethodDescriptor,
        items: RpcStream<A>,
    ) -> RpcResult<(Call, impl Fn(RpcError) -> RpcError + Send + Sync + use<A>)> {
        let own_error: Arc<OnceLock<RpcError>> = Arc::default();
        let error_slot = Arc::clone(&own_error);
        let items = items.map(move |item| {
            let unencodable = |error| RpcError::invalid_argument(format!("an item cannot be sent: {}", brief(error)));
            match item.and_then(|item| encode::typed(&item).map_err(unencodable)) {
                Ok(json) => Ok(StreamItem { id: None, json: Some(json.into()) }),
                Err(error) => {
                    // The server may have acted on earlier items.
                    error_slot.get_or_init(|| error.maybe_executed());
                    Err(cut_off())
                }
            }
        });
        // The arguments are empty: the items travel in `input`, where the transport takes them.
        let mut call = self.new_call(Cow::Borrowed(method.name), Some(method), Ok(Bytes::new()))?;
        call.input = Some(StreamSlot::filled(Box::pin(items)));
        let explain = move |error| own_error.get().cloned().unwrap_or(error).for_method(Some(method));
        Ok((call, explain))
    }
}
