//! Backups: the format of their files, how to restore them, and how to recover a cluster from one node's directory.

mod chunks;
mod contents;
mod error;
mod file;
#[cfg(any(feature = "cli", feature = "bugs"))]
mod framed;
mod jump;
mod read_back;
mod reader;
#[cfg(any(feature = "cli", feature = "bugs"))]
pub(crate) mod receive;
pub(crate) mod records;
mod recover;
mod restore;

pub(crate) use chunks::send_chunks;
#[cfg(feature = "cli")]
pub(crate) use contents::StateFile;
pub use contents::{Contents, Kind};
pub use error::BackupError;
pub use file::{Summary, Writer};
#[cfg(any(feature = "cli", feature = "bugs"))]
pub(crate) use framed::Framed;
pub use jump::REVISION_JUMP_MIN;
pub(crate) use read_back::ReadBack;
pub use reader::Reader;
pub use recover::{Recovered, recover, skip_entry};
pub use restore::{NewNode, RestoredNode, restore};
#[cfg(feature = "cli")]
pub(crate) use restore::{mark_unfinished, restore_dyn};
