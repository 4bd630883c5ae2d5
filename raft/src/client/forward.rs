//! Calls of the service itself, without a ticket: at a node that forwards them, or at a server without a cluster.

use serde_json::value::RawValue;
use traitwire::{Bytes, Call, Code, RpcClient, RpcResult};

use crate::replicated::bytes_of;
use crate::services::rsm::ReplyErr;

/// Calls the service itself. The outer error is that of a node that cannot answer at the moment.
pub(super) async fn forward(client: &RpcClient, call: &Call) -> Result<RpcResult<Bytes>, ReplyErr> {
    let arguments: &RawValue = serde_json::from_slice(&call.arguments)
        .map_err(|error| ReplyErr::Invalid(format!("the arguments are not JSON: {error}")))?;
    judged(client.try_call::<_, Box<RawValue>>(&call.method, arguments).await.map(bytes_of))
}

/// Separates a node's temporary failure (the outer error) from the result of the call.
pub(super) fn judged(replied: RpcResult<Bytes>) -> Result<RpcResult<Bytes>, ReplyErr> {
    match replied {
        Err(error) if matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted) => {
            Err(error.into())
        }
        replied => Ok(replied),
    }
}
