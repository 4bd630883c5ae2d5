//! Why a binary must not start on a data directory. Each text tells the operator what to do.

use traitwire::log::Excerpt;

use crate::rsm::machine::supported::VersionMismatch;
use crate::rsm::state::dropped::DropRefusal;
use crate::services::raft::Index;

const ABOUT_CHANGES: &str = "Nothing was changed: start the previous binary again. To change what a command does or \
    which timer it sets, raise `version` in `#[service]`, and keep the old rule while `cx.version()` is lower. If the \
    method is unchanged, it is not deterministic. To change the past on purpose, start once with \
    `--accept-changed-results`. If this is a rollback, read \"When a rollout stops\" in the guide";

#[derive(Debug, PartialEq, thiserror::Error)]
pub(in crate::rsm) enum StartRefusal {
    /// Its services declare their versions wrongly.
    #[error("{0}")]
    Declaration(String),
    #[error(transparent)]
    Version(VersionMismatch),
    /// It has stopped at an entry that raises a version, or that needs one.
    #[error("{0}")]
    Raise(String),
    #[error(transparent)]
    DropsData(#[from] DropRefusal),
    /// `calls` names the methods or entries.
    #[error("this binary gives other replies than those that were recorded for {calls}. {ABOUT_CHANGES}")]
    OtherReplies { calls: String },
    #[error(
        "this binary stores something else in `{}` than was recorded for the commands up to entry {index}. \
         {ABOUT_CHANGES}",
        Excerpt(field)
    )]
    StoresOtherData { field: String, index: Index },
    /// It cannot run some of the pending timers.
    #[error("{0}")]
    Timers(String),
    #[error("{0}. Nothing was changed: start the previous binary again")]
    UnreadableRows(String),
}
