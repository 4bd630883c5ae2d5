//! The protocols of a server: how a request becomes calls, and how their replies become a response.
//!
//! Every request enters through `router`, which picks the protocol.

mod batch;
mod body;
#[cfg(feature = "grpc")]
mod grpc;
#[cfg(not(feature = "grpc"))]
#[path = "protocols/no_grpc.rs"]
mod grpc;
mod input;
#[cfg(feature = "documents")]
mod mcp;
pub(super) mod router;
mod strangers;
mod streams;
mod text;
mod websocket;
