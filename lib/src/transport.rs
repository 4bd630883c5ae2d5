//! How a call reaches a server: the trait [`Transport`], and its implementations.
//!
//! A call travels alone as `POST /{method}`, with other calls as a JSON-RPC batch at `POST /` (`coalesce`), over a
//! WebSocket that carries the same JSON-RPC (`websocket`), or as gRPC (`grpc`). Batches and WebSockets keep the calls
//! that wait for replies in a `table`.
//!
//! These transports keep three rules:
//!
//! - `executed: no` is a promise that the request never takes effect. A transport that is not certain says `unknown`.
//! - A slow call in a batch delays neither its neighbours nor later calls.
//! - A stream that is cut off ends with an error, in both directions.

#[cfg(feature = "client")]
mod batch_support;
#[cfg(feature = "client")]
mod coalesce;
#[cfg(feature = "client")]
mod connecting;
#[cfg(feature = "client")]
mod dns;
#[cfg(feature = "testing")]
mod faulty;
#[cfg(feature = "grpc")]
mod grpc;
#[cfg(feature = "client")]
mod http;
#[cfg(feature = "client")]
pub(crate) mod http_client;
mod in_process;
mod interface;
#[cfg(feature = "client")]
mod items;
#[cfg(feature = "client")]
mod lines;
#[cfg(feature = "client")]
mod plain_client;
#[cfg(feature = "client")]
pub(crate) mod receive;
#[cfg(feature = "client")]
mod renewing;
#[cfg(feature = "client")]
mod several;
#[cfg(feature = "client")]
mod table;
#[cfg(feature = "client")]
mod websocket;

#[cfg(feature = "client")]
pub use self::http::HttpTransport;
#[cfg(feature = "client")]
pub use coalesce::limits::CoalesceLimits;
#[cfg(feature = "testing")]
pub use faulty::{Faults, FaultyTransport};
#[cfg(feature = "grpc")]
pub use grpc::GrpcTransport;
pub use in_process::InProcessTransport;
pub use interface::Transport;
pub(crate) use interface::with_timer;
#[cfg(feature = "client")]
pub use renewing::HttpClientSource;
#[cfg(all(feature = "client", feature = "tls"))]
pub(crate) use renewing::ServerCheck;
#[cfg(feature = "client")]
pub(crate) use several::RoundRobinTransport;
#[cfg(feature = "client")]
pub(crate) use websocket::WebSocketTransport;
