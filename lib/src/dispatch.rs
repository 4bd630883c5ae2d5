//! What a server is to the rest of the runtime: [`Server`], which answers calls by name.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use traitwire_schema::{MethodDescriptor, ServiceDescriptor};

use crate::error::{RpcError, RpcResult};
use crate::json::text;
use crate::log::{Excerpt, brief};

/// How many method names the error for an unknown method lists.
const NAMES_SHOWN_MAX: usize = 20;

/// Answers calls by name. The generated `<Trait>Server` implements it; a hand-written one only needs `dispatch`.
///
/// ```
/// use traitwire::{RpcClient, RpcResult, Server, async_trait};
///
/// /// Answers every call with its own arguments.
/// struct Echo;
///
/// #[async_trait]
/// impl Server for Echo {
///     async fn dispatch(&self, _name: &str, args: String) -> String {
///         args
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> RpcResult<()> {
/// let reply: Vec<u8> = RpcClient::in_process(Echo).try_call("anything", &[1, 2, 3]).await?;
/// assert_eq!(reply, [1, 2, 3]);
/// # Ok(())
/// # }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a server: wrap it in the server of its service, as in `GreeterServer::new(..)`",
    label = "this does not implement `Server`"
)]
#[async_trait]
pub trait Server: Send + Sync {
    /// Calls the method `name` with JSON arguments and returns the JSON of its reply. If the call fails, a generated
    /// server returns the JSON of the error.
    async fn dispatch(&self, name: &str, args: String) -> String;

    /// Calls the method `name` with JSON arguments, and returns the JSON of its reply or its error. HTTP and JSON-RPC
    /// call this method. By default, it calls `dispatch`, whose result counts as a reply and must be JSON.
    ///
    /// Behind HTTP, `args` counts towards [`Limits::total_body_bytes`](crate::Limits::total_body_bytes) for as long as
    /// any part of it lives. Copy what must outlast the call.
    async fn try_dispatch(&self, name: &str, args: Bytes) -> RpcResult<Bytes> {
        // `dispatch` gets a copy, so `args` lives, and counts, until the call has ended.
        let reply = self.dispatch(name, text(&args)?.to_owned()).await;
        match serde_json::from_str::<&serde_json::value::RawValue>(&reply) {
            Ok(_) => Ok(Bytes::from(reply)),
            Err(error) => {
                let name = Excerpt(name);
                let error = brief(error);
                Err(RpcError::internal(format!("the server's reply to `{name}` is not valid JSON: {error}")))
            }
        }
    }

    /// The descriptor of the method with this wire name or alias. Hand-written servers have none.
    fn method(&self, _name: &str) -> Option<&'static MethodDescriptor> {
        None
    }

    /// The annotated services that this server implements.
    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        Vec::new()
    }
}

#[async_trait]
impl<S: Server + ?Sized> Server for Arc<S> {
    async fn dispatch(&self, name: &str, args: String) -> String {
        (**self).dispatch(name, args).await
    }

    async fn try_dispatch(&self, name: &str, args: Bytes) -> RpcResult<Bytes> {
        (**self).try_dispatch(name, args).await
    }

    fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        (**self).method(name)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        (**self).services()
    }
}

/// What `Server::dispatch` of a generated server returns: the reply, or the JSON of the error.
pub fn to_wire(result: RpcResult<String>) -> String {
    result.unwrap_or_else(|error| {
        serde_json::to_string(&error.for_caller())
            .expect("an error has string keys, and writing to a string cannot fail")
    })
}

/// The error for a name that no method has. It suggests a similar name, or else lists the names that exist.
#[cold]
pub fn unknown_method(services: &[&'static ServiceDescriptor], name: &str) -> RpcError {
    // A server without tools has no route for MCP, so `POST /mcp` arrives as a call of this name.
    if name == "mcp" {
        return RpcError::unimplemented(
            "there is no method `mcp`; MCP needs `#[rpc(tool)]`, and opt-in tools need --mcp",
        );
    }
    let names = services.iter().flat_map(|service| service.methods).map(|method| method.name);
    let near = traitwire_schema::nearest_method(name, names.clone());
    let name = Excerpt(name);
    RpcError::unimplemented(match near {
        Some(near) => format!("there is no method `{name}`; did you mean `{near}`?"),
        None if services.is_empty() => format!("there is no method `{name}`"),
        None => {
            let shown: Vec<_> = names.clone().take(NAMES_SHOWN_MAX).map(|name| format!("`{name}`")).collect();
            let more = names.count() - shown.len();
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            format!("there is no method `{name}`; the methods are {}{more}", shown.join(", "))
        }
    })
}
