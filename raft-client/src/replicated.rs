//! What callers of a replicated service and its nodes have in common: events, the consistency of queries, and how a
//! call travels inside those of [`rsm`](crate::services::rsm).

#[doc(hidden)]
pub mod call;
#[doc(hidden)]
pub mod cluster_header;
pub(crate) mod consistency;
#[doc(hidden)]
pub mod forward_header;
#[doc(hidden)]
pub mod ticket_header;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::consistency::{CONSISTENCY, Consistency};

/// The events of one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Emitted{T}")]
#[non_exhaustive]
pub struct Emitted<T> {
    /// The revision of the command. Pass it as `after` to continue from here.
    pub revision: u64,
    /// The events, in order. Only the first item of a stream without `after` has none.
    pub events: Vec<T>,
}

/// Gives the stub of a replicated service the constructor that other stubs have. It is in scope beside the service.
///
/// This is a trait so that a service can have a method with the same name.
pub trait ConnectStub {
    /// Calls the cluster of the node at `url`, like `cluster([url])`.
    fn connect(url: impl Into<String>) -> Self;
}
