//! The server's side of a call: from an HTTP request to a handler and back.

mod access;
mod address;
mod batch;
mod bodies;
mod body;
mod budget;
mod connect;
mod connection;
mod connections;
mod content;
pub(crate) mod descriptors;
#[cfg(feature = "documents")]
mod documents;
#[cfg(not(feature = "documents"))]
#[path = "server/no_documents.rs"]
mod documents;
mod health;
mod http;
mod limits;
mod listener;
mod load;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(not(feature = "metrics"))]
#[path = "server/no_metrics.rs"]
mod metrics;
#[cfg(any(test, feature = "testing"))]
mod network;
mod positional;
mod replies;
mod requests;
mod response;
mod router;
mod service;
mod socket;
mod source;
mod state;
mod streams;
mod turns;
mod websocket;

pub use self::http::{HttpServer, serve};
pub use address::{AllowedHost, AllowedOrigin, InvalidAddress};
pub use descriptors::raise_descriptor_limit;
pub use health::Probe;
pub use limits::Limits;
pub use listener::{ClientCertificate, ConnectionInfo, Listener};
#[cfg(feature = "metrics")]
pub use metrics::Reading;
pub use service::HttpService;
