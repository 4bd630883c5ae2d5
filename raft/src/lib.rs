//! Replicated services: state machines on a log that a cluster of nodes agrees on by Raft.
//!
//! This page begins with a complete service and its rules, which are also in `rules.md` beside the crate's
//! `Cargo.toml`. [The rest of the crate](#the-rest-of-the-crate) follows.
//!
// That file is a symbolic link to the page of the guide, and `cargo package` stores a copy. Its blocks are the files of
// one crate, so `tests/system/manual/tutorials.rs` runs them, and no doctest does.
#![cfg_attr(all(doc, not(doctest)), doc = include_str!("../rules.md"))]
//!
//! # The rest of the crate
//!
//! To replicate a state of your own, describe its methods in a trait with `#[traitwire::service(replicated)]`:
//! [`replicated`] has a complete example. Without a trait, implement [`StateMachine`](rsm::StateMachine) and open it as
//! a [`Node`](node::Node). If you only need commands in one agreed order, use [`traitwire_raft_core`].
//!
//! A replicated service has snapshots, membership changes, backups, exactly-once commands, timers and rolling upgrades.
//!
//! # Features
//!
//! None is enabled by default.
//!
//! - `cli`: a complete node binary from one call of `Replica::main`, with `serve`, `status`, `member`, `backup` and the
//!   other commands for operators.
//! - `tables`: `table::Table`, a sorted map whose rows are on disk, for a state that is larger than memory.
//! - `uuid`, `chrono`: `tables`, and the types of that crate as keys.
//! - `testing`: `replicated::check`, which tests a service from its schemas.
//! - `bugs`: seeded bugs, with which Traitwire checks its own tests. Leave it off.
//!
//! # Consensus
//!
//! Raft itself, its log and its driver are the crate [`traitwire_raft_core`], whose front page says what they guarantee
//! and why they are safe. This crate exports only the items that its own signatures name, such as [`RaftHandle`].
//!
//! # Where things are
//!
//! - `rsm/` runs a state machine on the log, and `node/` is a whole node of it, with its services and health checks.
//! - `replicated` makes a node from an annotated trait. [`client`] finds the leader for its callers: it comes from
//!   the crate `traitwire-raft-client`, which is all that they need.
//! - `table/`, with the feature `tables`, is state on disk, and `rows/` stores it.
//! - `services/` has the contracts on the wire, and `access/` decides who may call a node.
//! - `backup/` writes and restores backups.
//! - `cli/`, with the feature `cli`, is the command line of a node.

mod access;
#[cfg(any(feature = "cli", feature = "bugs"))]
#[doc(hidden)]
pub mod archive;
#[doc(hidden)]
pub mod backup;
pub mod bugs;
#[cfg(feature = "cli")]
pub mod cli;
pub mod node;
mod pipe;
#[cfg(any(feature = "cli", feature = "bugs"))]
mod publish;
#[doc(hidden)]
pub mod reflect;
pub mod replicated;
#[cfg_attr(not(feature = "tables"), allow(dead_code, reason = "without tables, it only refuses their data"))]
mod rows;
pub mod rsm;
mod rules;
pub mod services;
#[cfg(feature = "tables")]
pub mod table;
#[cfg(test)]
mod test_volume;

use traitwire_raft_client::{program_name, url};
use traitwire_raft_core::{
    ChangeError, Contacted, KnownMembership, PROTOCOL, ProblemKind, Profile, RaftError, RpcTransport, SenderRejection,
    SnapshotReader, Status, core, error, inbound, outbound, platform, shared, storage,
};

pub use access::caller_name::CALLER_BYTES_MAX;
pub use access::permissions::{RequireCaller, WatchPermit};
#[doc(hidden)]
pub use traitwire_raft_client::seeded_bugs;
#[doc(inline)]
pub use traitwire_raft_client::{COMMAND_BYTES_MAX, client, url::InvalidUrl};
#[doc(inline)]
pub use traitwire_raft_core::{ApplyStream, Caller, FatalError, PeerTransport, RaftHandle, storage::StorageError};

/// The annotated services of this crate. An application includes them in its own index: see
/// [`ServiceIndex::with_index`](https://docs.rs/traitwire-schema).
pub mod index {
    include!(concat!(env!("OUT_DIR"), "/service_index.rs"));
}
