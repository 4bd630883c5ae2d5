//! The streams that a caller sends over a WebSocket.
//!
//! A request without parameters opens one. Its id names the stream in the notifications that follow:
//!
//! ```text
//! > {"jsonrpc":"2.0","id":1,"method":"sum"}
//! > {"jsonrpc":"2.0","method":"rpc.item","params":{"call":1,"item":20}}
//! > {"jsonrpc":"2.0","method":"rpc.end","params":{"call":1}}
//! < {"jsonrpc":"2.0","id":1,"result":20}
//! ```
//!
//! `rpc.end` with `"cancel":true` ends the stream with an error, and so does the end of the connection.

use std::collections::HashMap;
use std::task::Poll;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::error::{RpcError, RpcResult};
use crate::json::decode::present;
use crate::jsonrpc::Request;
use crate::log::brief;
use crate::server::state::ServerState;
use crate::stream::{StreamItem, StreamSlot, cut_off};

const ITEM: &str = "rpc.item";
const END: &str = "rpc.end";

/// How many items wait for their handler. Beyond that, the connection is not read.
const WAITING_ITEMS_MAX: usize = 16;

/// An item, or `None` for the end.
type Sent = RpcResult<Option<Bytes>>;

/// Whether `sent` ends its stream, normally or with an error.
fn is_last(sent: &Sent) -> bool {
    matches!(sent, Ok(None) | Err(_))
}

/// The open streams from the caller of one connection.
#[derive(Default)]
pub(super) struct Inputs {
    /// By the ids of their calls.
    open: HashMap<String, mpsc::Sender<Sent>>,
    /// Sends the item that found the queue of its stream full. Returns `None` once it is sent, or the id of its call if
    /// that has timed out or the handler has dropped the stream.
    blocked: Option<BoxFuture<'static, Option<String>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Params<'a> {
    #[serde(borrow)]
    call: &'a RawValue,
    #[serde(borrow, default, deserialize_with = "present")]
    item: Option<&'a str>,
    #[serde(default)]
    cancel: bool,
}

impl Inputs {
    /// Whether a request continues a stream.
    pub(super) fn is_continued_by(request: &Request<'_>) -> bool {
        request.method == ITEM || request.method == END
    }

    /// Opens a stream if `request` has an id and no parameters, and its method takes a stream. Returns the items for
    /// the handler, or `None` for any other request. Fails if too many streams from callers are open.
    pub(super) fn open(&mut self, state: &ServerState, request: &Request<'_>) -> RpcResult<Option<StreamSlot>> {
        let lacks_params = request.params.is_none_or(|params| params == "[]" || params == "null");
        let opens = lacks_params && state.method(&request.method).is_some_and(|method| method.takes_stream);
        if !opens {
            return Ok(None);
        }
        // The items name their stream by this id. A request whose id is too long is refused when it starts.
        let Some(id) = request.id.filter(|id| id.len() <= state.limits().id_bytes) else { return Ok(None) };
        // `None` once the stream has ended.
        let mut permit = Some(state.client_stream_permit()?);
        let (sender, mut receiver) = mpsc::channel::<Sent>(WAITING_ITEMS_MAX);
        // The streams that their handlers have dropped are forgotten here.
        self.open.retain(|_, sender| !sender.is_closed());
        self.open.insert(id.to_owned(), sender);
        let items = stream::poll_fn(move |context| {
            if permit.is_none() {
                return Poll::Ready(None);
            }
            // A channel that closes before the end was sent has been cut off.
            let sent = std::task::ready!(receiver.poll_recv(context)).unwrap_or_else(|| Err(cut_off()));
            if is_last(&sent) {
                permit = None;
            }
            Poll::Ready(match sent {
                Ok(Some(json)) => Some(Ok(StreamItem { id: None, json: Some(json) })),
                Ok(None) => None,
                Err(error) => Some(Err(error)),
            })
        });
        Ok(Some(StreamSlot::filled(Box::pin(items))))
    }

    /// Passes an `rpc.item` or an `rpc.end` on to its handler. Returns whether the stream was open.
    ///
    /// `refusal` is set if the server has no room for `body`; an item then ends its stream with that error. If the
    /// queue of the stream is full, the item waits until `unblock` has passed it on.
    pub(super) fn receive(
        &mut self,
        state: &ServerState,
        body: &Bytes,
        request: &Request<'_>,
        refusal: Option<RpcError>,
    ) -> RpcResult<bool> {
        let invalid = |why: String| {
            RpcError::invalid_argument(format!("`{ITEM}` takes `call` and `item`, and `{END}` takes `call`: {why}"))
        };
        let Params { call, item, cancel } =
            serde_json::from_str(request.params.unwrap_or_default()).map_err(|error| invalid(brief(error)))?;
        let is_item = request.method == ITEM;
        // The handler gets `Ok(Some(_))` for an item, `Ok(None)` for the end, or an error that ends its stream.
        let sent = match item {
            Some(item) if is_item => match refusal {
                Some(error) => Err(error),
                None => Ok(Some(body.slice_ref(item.as_bytes()))),
            },
            None if !is_item && cancel => Err(cut_off()),
            None if !is_item => Ok(None),
            Some(_) | None => return Err(invalid("`item` is missing or misplaced".to_owned())),
        };
        let Some(sender) = self.open.get(call.get()).cloned() else { return Ok(false) };
        if is_last(&sent) {
            self.open.remove(call.get());
        }
        // An error must say that the call may have run: the handler may have acted on earlier items.
        match sender.try_send(sent.map_err(RpcError::maybe_executed)) {
            Ok(()) => {}
            Err(TrySendError::Closed(_)) => return Ok(false),
            Err(TrySendError::Full(sent)) => {
                let id = call.get().to_owned();
                let timeout = state.limits().write_timeout;
                // If the item cannot be passed on, this yields the id of its stream, which `unblock` then cuts off.
                self.blocked = Some(Box::pin(async move {
                    match sender.send_timeout(sent, timeout).await {
                        Ok(()) => None,
                        Err(_) => Some(id),
                    }
                }));
            }
        }
        Ok(true)
    }

    /// Whether an item waits for room, so that no further message may be read.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Waits until the item that found the queue of its stream full has been passed on. If the handler makes no room
    /// within `write_timeout`, or has dropped the stream, the item is lost and the stream is cut off.
    ///
    /// Never returns if no item is blocked, so that it can be a branch of `select!`.
    pub(super) async fn unblock(&mut self) {
        let Some(blocked) = &mut self.blocked else { return std::future::pending().await };
        if let Some(failed_call_id) = blocked.await {
            // Dropping the sender ends the handler's stream with an error.
            self.open.remove(&failed_call_id);
        }
        self.blocked = None;
    }

    /// Ends all streams with an error.
    pub(super) fn cut_off(&mut self) {
        *self = Self::default();
    }
}
