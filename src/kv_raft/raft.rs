//! Consensus. The store has no code of its own for it, and this module only keeps its paths.
//!
//! The algorithm is in `raft-core/src/core.rs`, and `raft-core/src/lib.rs` explains it. Use the crate
//! `traitwire-raft-core` if you need nothing else.

pub use traitwire_raft::{
    ApplyStream, COMMAND_BYTES_MAX, Caller, ChangeError, Contacted, Contacts, FatalError, KnownMembership, PROTOCOL,
    PeerTransport, ProblemKind, Problems, Profile, RaftError, RaftHandle, RaftService, RequireCaller, RpcTransport,
    SenderRejection, SnapshotReader, Status, Superseded, core, storage,
};

#[allow(deprecated)]
pub use crate::deprecated::{Applies, Raft};
