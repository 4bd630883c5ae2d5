//! The server's side of a call: from an HTTP request to a handler and back.

mod accept;
mod admission;
mod connection;
mod http;
#[cfg(any(test, feature = "testing"))]
mod network;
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
pub use pages::health::Probe;
#[cfg(feature = "metrics")]
pub use pages::metrics::Reading;
pub use service::HttpService;
pub use sockets::descriptors::raise_descriptor_limit;
pub use sockets::listener::{ClientCertificate, ConnectionInfo, Listener};
