//! The replicated key-value store: its nodes and the cluster's client. Consensus and everything else that does not
//! depend on the store are in the crate [`traitwire_raft`].

pub mod client;
mod old_leases;
pub mod raft;
mod revisions;
pub mod rsm;
pub mod server;
