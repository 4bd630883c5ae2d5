//! The server's side of a call: from an HTTP request to a handler and back.
//!
//! A call passes these modules on its way in:
//!
//! 1. `accept` accepts the connection, `sockets` keeps track of it, and `connection` speaks HTTP/1.1 or HTTP/2 on it.
//! 2. `admission` decides, within named limits, which requests are read.
//! 3. `protocols` turns a request into ordinary calls with JSON arguments, whatever its protocol.
//! 4. `state` runs the layers and the handler.
//!
//! `pages` answers what is not a call: API descriptions, health checks and metrics. `routes` has the paths of gRPC.
//! `pace` keeps calls and streams from starving the other tasks of their thread.
//!
//! # Invariants
//!
//! - `executed: no` is a promise that the request never takes effect. A server that cannot be certain answers
//!   `unknown`.
//! - A handler that may change state runs to completion even if its caller disconnects. A shutdown waits for it, but
//!   only up to `Limits::shutdown_timeout`.
//! - Every body, batch, queue, connection and wait has a named bound: a field of [`Limits`], or a constant beside the
//!   code that enforces it.
//! - What a caller makes the server hold is charged to a budget of `crate::memory::Memory`.
//! - A stream that is cut off ends with an error, in both directions.
//! - A server that requires credentials checks them before it routes a request, so no route is open by omission.
//! - Peers have limits of their own, so that clients cannot depose a leader by crowding out its messages. Anybody can
//!   claim to be a peer, unless the server checks that, as a node with mutual TLS (mTLS) does.

mod accept;
mod admission;
mod connection;
mod http;
#[cfg(any(test, feature = "testing"))]
mod network;
mod pace;
mod pages;
mod protocols;
mod response;
#[cfg(feature = "grpc")]
mod routes;
mod service;
pub(crate) mod sockets;
mod state;

pub use self::http::{HttpServer, serve};
pub use admission::address::{AllowedHost, AllowedOrigin, InvalidAddress};
pub use admission::limits::Limits;
pub(crate) use pace::paced;
pub use pace::{add as count_toward_pause, let_others_run};
pub use pages::health::Probe;
#[cfg(feature = "metrics")]
pub use pages::metrics::Reading;
pub use service::{HttpService, RouterConfig};
pub use sockets::descriptors::{HeldDescriptors, raise_descriptor_limit};
pub use sockets::listener::{ClientCertificate, ConnectionInfo, Listener};
