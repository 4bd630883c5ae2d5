//! The client of replicated services. It finds the leader of a cluster, and makes each command run exactly once.
//!
//! With the option `node_feature`, a trait needs only this crate and `traitwire`, so its callers compile no consensus,
//! log or server. The trait itself and its node exist only with that Cargo feature, which adds `traitwire-raft`.
//!
//! ```no_run
//! #[traitwire::service(prefix = "counter", replicated, node_feature = "node")]
//! pub trait Counter {
//!     fn add(&mut self, name: String, by: i64) -> i64;
//! }
//!
//! async fn count_visit() -> traitwire::RpcResult<i64> {
//!     let counter = CounterStub::cluster(["http://127.0.0.1:7101", "http://127.0.0.1:7102"]);
//!     counter.add("visits".to_owned(), 1).await
//! }
//! ```
//!
//! `traitwire-raft` exports the client and the contracts under the same paths. What this documentation hides is only
//! for that crate, and may change.

pub mod bugs;
pub mod client;
#[doc(hidden)]
pub mod program_name;
pub mod replicated;
mod rules;
pub mod services;
pub mod url;

/// The longest command, in bytes of JSON. With its envelope it fits into one message.
pub const COMMAND_BYTES_MAX: usize = 3 << 20;

/// The annotated services of this crate. The index of `traitwire-raft` includes them.
pub mod index {
    include!(concat!(env!("OUT_DIR"), "/service_index.rs"));
}
