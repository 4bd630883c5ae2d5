//! Consensus: the crate [`traitwire_raft`], where its algorithm is explained.

pub use traitwire_raft::{
    ApplyStream, COMMAND_BYTES_MAX, Caller, ChangeError, Contacted, Contacts, FatalError, KnownMembership, PROTOCOL,
    PeerTransport, ProblemKind, Problems, Profile, RaftError, RaftHandle, RaftService, RequireCaller, RpcTransport,
    SenderRejection, SnapshotReader, Status, Superseded, core, storage,
};

#[allow(deprecated)]
pub use crate::deprecated::{Applies, Raft};
