//! Evicted entries on their way from the leader's disk to a node that is far behind.

use super::super::io::EntrySpan;
use super::super::size::fitting;
use super::Progress;
use crate::services::raft::{Entry, Index};

/// The entries that the host has loaded for a node. There is one load at a time, which bounds their memory.
#[derive(Clone, Debug, Default)]
pub(super) enum Backfill {
    #[default]
    Idle,
    Loading,
    Loaded {
        first: Index,
        entries: Vec<Entry>,
    },
}

impl Progress {
    /// The loaded entries for the next message, if there are any.
    pub(in super::super) fn loaded(&self, entries_max: usize, bytes_max: usize) -> Option<Vec<Entry>> {
        let Backfill::Loaded { first, entries } = &self.backfill else { return None };
        let already_sent = usize::try_from(self.next.checked_sub(*first)?).ok()?;
        let rest = entries.get(already_sent..)?;
        if rest.is_empty() {
            return None;
        }
        Some(fitting(rest.iter().take(entries_max), bytes_max))
    }

    /// Marks a load as begun. Returns false if an earlier one is still in progress.
    pub(in super::super) fn begin_load(&mut self) -> bool {
        if matches!(self.backfill, Backfill::Loading) {
            return false;
        }
        self.backfill = Backfill::Loading;
        true
    }

    /// The host has loaded the first entries of a span.
    pub(in super::super) fn on_loaded(&mut self, span: EntrySpan, entries: Vec<Entry>) {
        self.backfill = Backfill::Loaded { first: span.first, entries };
    }

    /// The node needs no evicted entries now.
    pub(in super::super) fn drop_loaded(&mut self) {
        if let Backfill::Loaded { .. } = self.backfill {
            self.backfill = Backfill::Idle;
        }
    }
}
