//! A directory of backups, with the log between them. `docs/internals/archive.md` has the rules, and their reasons.
//!
//! Nothing here prints. Errors and warnings are values, which the command line words and the simulator compares.
//!
//! | files | their job |
//! |---|---|
//! | `store`, `disk`, `memory` | where the files are |
//! | `backup_file`, `log_file`, `record` | the three kinds of files |
//! | `history`, `choice` | the files of one cluster, and which cluster a command means |
//! | `suffixed` | files that are ignored, and may have the latest calls |
//! | `coverage` | what can be restored |
//! | `entries`, `steps` | the log across its files, and with its aborts |
//! | `clock`, `route` | the revision of a time, and the way to it |
//! | `restore`, `replay`, `rerun`, `listing` | what a playback makes of the log |
//! | `lines`, `changes` | calls as JSON, and how a rerun changes them |
//! | `pauses` | what a restore keeps paused |
//! | `prune`, `merge` | which files go |
//! | `batches`, `chain`, `seam`, `backup_end`, `overlaps` | the log of a node, and whether it continues a history |
//! | `archiver`, `series` | who adds files |
#![cfg_attr(not(feature = "cli"), allow(dead_code, reason = "the simulator uses a part of this"))]
#![allow(missing_debug_implementations)]

pub mod archiver;
mod backup_end;
pub(crate) mod backup_file;
pub(crate) mod batches;
mod chain;
#[cfg(feature = "cli")]
pub(crate) mod changes;
pub mod choice;
mod clock;
pub mod coverage;
pub(crate) mod disk;
mod entries;
pub mod error;
pub mod history;
#[cfg(feature = "cli")]
pub(crate) mod lines;
#[cfg(feature = "cli")]
pub(crate) mod listing;
mod log_file;
#[cfg(any(test, feature = "bugs"))]
pub mod memory;
mod merge;
pub mod moment;
mod overlaps;
#[cfg(feature = "cli")]
mod pauses;
pub(crate) mod progress;
pub(crate) mod prune;
pub mod record;
pub mod replay;
#[cfg(feature = "cli")]
pub(crate) mod rerun;
pub mod restore;
pub mod route;
mod seam;
pub(crate) mod series;
#[cfg(feature = "bugs")]
pub mod simulated;
mod steps;
pub mod store;
mod suffixed;
#[cfg(test)]
mod tests;
