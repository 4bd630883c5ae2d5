//! Clients of a cluster: they find the leader, follow it, and repeat calls until there is an answer.

// Hidden, because these parts are only meant for the other clients in this project.
#[doc(hidden)]
pub mod attempts;
pub(crate) mod batch;
mod discovery;
mod endpoint;
mod endpoints;
#[doc(hidden)]
pub mod routing;
#[doc(hidden)]
pub mod session;
mod transport;

#[doc(hidden)]
pub use self::discovery::{Connect, Discovery};
#[doc(hidden)]
pub use self::endpoint::Endpoint;
pub use self::transport::ClusterTransport;
