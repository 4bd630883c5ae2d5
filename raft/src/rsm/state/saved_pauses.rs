//! Pauses without a running state: a restore reads them from an archive, and writes them into the new cluster.

use std::io::{self, Read};

use super::header::SnapshotHeader;
use super::pauses::Pauses;
#[cfg(feature = "cli")]
use crate::{rsm::log::decision::Decision, services::raft::Entry};

impl Pauses {
    #[cfg(feature = "cli")]
    pub(crate) fn of_snapshot(snapshot: impl Read) -> io::Result<Self> {
        Ok(SnapshotHeader::read(snapshot)?.pauses)
    }

    /// Goes on by an entry of the log.
    #[cfg(feature = "cli")]
    pub(crate) fn follow(&mut self, entry: &Entry) {
        if let Some(decision) = Decision::peek(entry) {
            self.apply(decision);
        }
    }

    /// The same snapshot with these pauses beside its own, and all that it then has. Only its header is decoded, so
    /// nothing that this binary lacks is lost.
    pub(crate) fn add_to_snapshot<R: Read>(self, mut snapshot: R) -> io::Result<(impl Read + use<R>, Self)> {
        let mut header = SnapshotHeader::read(&mut snapshot)?;
        header.pauses.extend(self);
        let pauses = header.pauses.clone();
        Ok((header.encode().chain(snapshot), pauses))
    }
}
