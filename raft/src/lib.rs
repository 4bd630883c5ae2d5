//! Raft consensus as a library: a log that a cluster of nodes agrees on, and replicated state machines on top of it.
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
//! a [`Node`](node::Node). If you only need commands in one agreed order, use [`RaftHandle`] directly.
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
//! # What it guarantees
//!
//! Nodes that apply the same commands in the same order are in the same state. This crate puts commands in one order
//! and never takes one back: once an entry is *committed*, every node will have it at that index. Crashes, networks
//! that lose, repeat, delay and reorder messages, and disks that lose what was not synced do not change that. New
//! entries are committed as long as a *quorum* (a majority) of the nodes can talk to each other.
//!
//! The algorithm is Raft (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", extended
//! version; Ongaro's dissertation "Consensus: Bridging Theory and Practice" for pre-votes, leadership transfer and
//! reads).
//!
//! # How it works
//!
//! Time is divided into *terms*. A term has at most one leader, because a leader needs the votes of a quorum and a
//! node votes once in a term. Clients send commands to the leader, which appends them to its log and replicates them.
//! Each message names the entry before the first one it carries, and a follower accepts it only if its own log contains
//! that entry. Therefore two logs that share an entry also share everything before it. An entry of the leader's own
//! term is committed once a quorum has it on disk; all entries before it are committed with it.
//!
//! A follower that does not hear from a leader for an election timeout first asks whether the others would vote for it
//! (a *pre-vote*). If a quorum would, it starts the next term and asks for their votes. A node does not vote for a
//! candidate whose log ends before its own, so a new leader has every committed entry. Nor does it vote while its
//! leader is alive, so a node that has only lost its own links deposes nobody. A leader that loses contact with the
//! quorum steps down.
//!
//! # Where things are
//!
//! - `core/` is the algorithm as a value: [`Core::step`](core::Core::step) takes an input and returns what must be
//!   done. It has no clock, no tasks and no I/O, so that a simulator can run it under every fault.
//! - `storage/` keeps the log, the term and the vote: [`storage::Storage`].
//! - `outbound/` sends messages to the other nodes, and `inbound/` receives theirs. The messages are declared in
//!   [`services::raft`].
//! - `driver/` carries out what the core asks for: one task owns the core, one thread the disk, and each peer has its
//!   own calls.
//! - `handle/` is what an application holds, [`RaftHandle`].
//! - `rsm/` runs a state machine on the log, and `node/` is a whole node of it, with its services and health checks.
//! - `replicated` makes a node from an annotated trait. [`client`] finds the leader for its callers: it comes from
//!   the crate `traitwire-raft-client`, which is all that they need.
//! - `table/`, with the feature `tables`, is state on disk, and `rows/` stores it.
//! - `services/` has the contracts on the wire. `shared/` has what several parts know, such as the problems of a node,
//!   and `access/` decides who may call it.
//! - `backup/` writes and restores backups.
//! - `cli/`, with the feature `cli`, is the command line of a node.
//!
//! # Why it is safe
//!
//! - *Nothing is sent before it is durable.* A vote, an acknowledgement, and the leader's own count of itself wait
//!   inside the core until the disk has confirmed the position that they depend on. The host cannot get this order
//!   wrong.
//! - *The disk receives one ordered stream.* Term, vote, truncations and entries are one log, so a crash leaves a
//!   prefix of what happened and never a mixture.
//! - *Replies identify themselves.* A reply names its term and round, so the core can tell a late or repeated one from
//!   one that matters.
//! - *Reads need no entry, but a round of messages.* A leader may have been deposed without knowing it. It therefore
//!   asks the others after a read arrives, and answers once a quorum has confirmed that it still leads.
//! - *A failed sync stops the node.* The content of the disk is unknown then. Only a restart, from what the disk really
//!   holds, is safe.
//!
//! # Membership
//!
//! The newest membership in the log applies, committed or not. Neither the command line nor a file beside the log can
//! change it. [`RaftHandle::found`] bootstraps a cluster and [`RaftHandle::change`] changes it, one change at a time.
//!
//! - A new node receives the log as a *learner*, which does not count in any quorum. It becomes a voter once it has
//!   caught up.
//! - Voters change through a *joint configuration*, in which decisions need a quorum of the old voters and of the
//!   new voters. The leader leaves it once it is committed. If that leader fails, the next one does.
//! - A voter is an id together with an *incarnation*, which a data directory receives when it is created. A node whose
//!   directory was wiped has another incarnation, so its votes do not count as those of the old one. It returns as a
//!   learner.
//! - A node campaigns only if a committed membership names it as a voter, so a node that replays old history cannot
//!   elect itself.
//! - A leader that is removed leads until the removal is committed, and then hands over.
//!
//! # What it leaves out
//!
//! There are no leader leases: a clock that runs wrong costs elections, never correctness.

mod access;
#[cfg(any(feature = "cli", feature = "bugs"))]
#[doc(hidden)]
pub mod archive;
pub mod backup;
pub mod bugs;
#[cfg(feature = "cli")]
pub mod cli;
pub mod core;
mod deprecated;
mod driver;
mod error;
mod handle;
mod inbound;
pub mod node;
mod outbound;
#[doc(hidden)]
pub mod platform;
#[cfg(any(feature = "cli", feature = "bugs"))]
mod publish;
#[doc(hidden)]
pub mod reflect;
pub mod replicated;
#[cfg_attr(not(feature = "tables"), allow(dead_code, reason = "without tables, it only refuses their data"))]
mod rows;
pub mod rsm;
pub mod services;
mod shared;
pub mod storage;
#[cfg(feature = "tables")]
pub mod table;
#[cfg(test)]
mod test_volume;

use traitwire_raft_client::program_name;

pub use access::caller::{Caller, RequireCaller, WatchPermit};
pub use access::caller_name::CALLER_BYTES_MAX;
pub use driver::Status;
pub use error::{ChangeError, FatalError, RaftError};
pub use handle::snapshot_reader::{SnapshotReader, Superseded};
pub use handle::{ApplyStream, RaftHandle};
pub use inbound::RaftService;
pub use inbound::sender_check::SenderRejection;
pub use outbound::{PROTOCOL, PeerTransport, RpcTransport};
pub use shared::contacts::{Contacted, Contacts};
pub use shared::membership::KnownMembership;
pub use shared::metrics::RaftMetrics;
pub use shared::problems::{ProblemKind, Problems};
pub use shared::profile::Profile;
#[doc(hidden)]
pub use traitwire_raft_client::seeded_bugs;
#[doc(inline)]
pub use traitwire_raft_client::{COMMAND_BYTES_MAX, client, url};

/// The annotated services of this crate. An application includes them in its own index: see
/// [`ServiceIndex::with_index`](https://docs.rs/traitwire-schema).
pub mod index {
    include!(concat!(env!("OUT_DIR"), "/service_index.rs"));
}
