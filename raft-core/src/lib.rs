//! Raft consensus alone: a log that a cluster of nodes agrees on, with snapshots and changes of its members.
//!
//! This crate only puts commands in one order. For a replicated service with clients, backups and upgrades, use
//! `traitwire-raft`.
//!
//! One node of three, which prints what is committed:
//!
//! ```no_run
//! use std::collections::BTreeMap;
//! use std::path::Path;
//! use std::sync::Arc;
//!
//! use traitwire::{HttpServer, Services};
//! use traitwire_raft_core::core::{Committed, RaftConfig};
//! use traitwire_raft_core::services::raft::{Membership, NodeId};
//! use traitwire_raft_core::storage::wal::{Wal, WalConfig};
//! use traitwire_raft_core::storage::{Identity, RealDisk};
//! use traitwire_raft_core::{RaftHandle, RpcTransport};
//!
//! async fn run(id: NodeId, urls: BTreeMap<NodeId, String>) -> Result<(), Box<dyn std::error::Error>> {
//!     let identity = Identity { cluster: "log".to_owned(), node: id };
//!     let disk = Arc::new(RealDisk::new(Path::new("data"))?);
//!     let opened = Wal::open(disk, identity, WalConfig::default())?;
//!     let config = RaftConfig::new(id, Membership::from_voters(urls.keys().copied()), fastrand::u64(..));
//!     let transport = Arc::new(RpcTransport::new("log", id, &urls));
//!     let (raft, mut committed) = RaftHandle::start("log", config, opened, transport)?;
//!
//!     let listener = tokio::net::TcpListener::bind("127.0.0.1:7201").await?;
//!     let server = HttpServer::new(Services::new().mount(raft.server()));
//!     tokio::spawn(server.serve(listener, std::future::pending()));
//!
//!     // At the leader, `raft.propose(commands)` adds entries.
//!     while let Some(Committed::Entries { first, entries }) = committed.next().await {
//!         println!("from {first} on: {entries:?}");
//!     }
//!     Ok(())
//! }
//! ```
//!
//! `examples/raft_log.rs` in the repository is a whole program, with snapshots.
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
//!   own calls. A watchdog thread tells the peers while the task does not get to run.
//! - `handle/` is what an application holds, [`RaftHandle`].
//! - `shared/` has what several parts know, such as the problems of a node, and `caller` who has sent a message.
//!
//! What this documentation hides is only for `traitwire-raft`, and may change.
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

pub mod bugs;
#[doc(hidden)]
pub mod caller;
pub mod core;
mod driver;
#[doc(hidden)]
pub mod error;
mod handle;
#[doc(hidden)]
pub mod inbound;
#[doc(hidden)]
pub mod outbound;
#[doc(hidden)]
pub mod platform;
pub mod services;
#[doc(hidden)]
pub mod shared;
pub mod storage;
#[cfg(test)]
mod test_volume;

use traitwire_raft_client::program_name;

#[doc(inline)]
pub use caller::Caller;
pub use driver::Status;
#[doc(inline)]
pub use error::{ChangeError, FatalError, RaftError};
pub use handle::snapshot_reader::{SnapshotReader, Superseded};
pub use handle::{ApplyStream, RaftHandle};
#[doc(inline)]
pub use inbound::RaftService;
#[doc(hidden)]
pub use inbound::sender_check::SenderRejection;
#[doc(inline)]
pub use outbound::{PROTOCOL, PeerTransport, RpcTransport};
#[doc(hidden)]
pub use shared::contacts::{Contacted, Contacts};
#[doc(inline)]
pub use shared::membership::KnownMembership;
#[doc(hidden)]
pub use shared::metrics::RaftMetrics;
#[doc(hidden)]
pub use shared::problems::{ProblemKind, Problems};
#[doc(inline)]
pub use shared::profile::Profile;
#[doc(inline)]
pub use traitwire_raft_client::COMMAND_BYTES_MAX;

/// The annotated services of this crate. The index of `traitwire-raft` includes them.
pub mod index {
    include!(concat!(env!("OUT_DIR"), "/service_index.rs"));
}
