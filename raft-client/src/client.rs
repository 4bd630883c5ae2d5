//! Clients of a cluster: they find the leader, follow it, and repeat calls until there is an answer.
//!
//! [`ClusterTransport`] carries the calls of any replicated service to the leader. It keeps to one cluster. Calls avoid
//! a node that was silent, and a probe in the background notices its return. A URL may be a load balancer, so calls go
//! only to the caller's URLs and to those that have answered a probe. If the leader is at none of them, a header asks
//! any node to forward the call.

// The way of a call: `transport` repeats it, `session` gives it a request id, `routing` picks the node for each attempt
// from what `discovery` knows, and `batch` sends it with others.

// Hidden, because these parts are only meant for the other clients in this project.
#[doc(hidden)]
pub mod attempts;
#[doc(hidden)]
#[allow(missing_debug_implementations, reason = "only nodes use these, and never print them")]
pub mod batch;
#[doc(hidden)]
pub mod command_id;
mod discovery;
mod endpoint;
mod endpoints;
mod refusals;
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
