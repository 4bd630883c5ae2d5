//! Names that the examples of the release e682fa9 use, and that have successors. Each is exported beside its successor.
//! `docs/reference/rust-renames.md` lists what has no alias.

use traitwire_raft::rsm::{RsmConfig, RsmHandle};
use traitwire_raft::{ApplyStream, RaftHandle};

/// The former name of [`RaftHandle`].
#[deprecated(note = "use `RaftHandle`")]
pub type Raft = RaftHandle;

/// The former name of [`ApplyStream`].
#[deprecated(note = "use `ApplyStream`")]
pub type Applies = ApplyStream;

/// The former name of [`RsmHandle`].
#[deprecated(note = "use `RsmHandle`")]
pub type Rsm<M> = RsmHandle<M>;

/// The former name of [`RsmConfig`].
#[deprecated(note = "use `RsmConfig`")]
pub type RsmOptions = RsmConfig;
