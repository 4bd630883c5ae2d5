//! Has the rows of the next commands read ahead, for the applier and for replays.

use std::iter::Fuse;
use std::ops::Range;

use super::{AppliedState, PreparedEntry};
use crate::rows::read_ahead::{Basis, CALL_BYTES_MAX, CALLS_MAX, Call, Plan};
use crate::services::raft::{Entry, Index};

/// The entries for which rows were last read ahead.
pub(super) struct Planned {
    entries: Range<Index>,
    basis: Basis,
}

/// Whether a batch of this many entries and bytes is all that one plan can cover.
pub(in crate::rsm) fn fills_plan(entry_count: usize, bytes: usize) -> bool {
    entry_count >= CALLS_MAX || bytes >= CALL_BYTES_MAX
}

/// Reads the entries of a replay in batches, so that each is seen together with those that follow.
pub(crate) struct Upcoming<I, E> {
    source: Fuse<I>,
    batch: Vec<Entry>,
    /// The index of the first entry in `batch`.
    first: Index,
    /// How many entries of `batch` have had their turn.
    done: usize,
    /// The error that has ended `batch`. The entries before it come first.
    error: Option<E>,
}

impl<E, I: Iterator<Item = Result<(Index, Entry), E>>> Upcoming<I, E> {
    /// The entries of `source` must be consecutive.
    pub(crate) fn new(source: I) -> Self {
        Self { source: source.fuse(), batch: Vec::new(), first: 0, done: 0, error: None }
    }

    /// The index of the next entry, and a slice that begins with that entry. `None` at the end.
    pub(crate) fn advance(&mut self) -> Result<Option<(Index, &[Entry])>, E> {
        if self.done == self.batch.len() && self.error.is_none() {
            self.read_batch();
        }
        let position = self.done;
        if position == self.batch.len() {
            return self.error.take().map_or(Ok(None), Err);
        }
        self.done += 1;
        Ok(Some((self.first + position as u64, &self.batch[position..])))
    }

    fn read_batch(&mut self) {
        self.batch.clear();
        self.done = 0;
        let mut bytes = 0;
        while !fills_plan(self.batch.len(), bytes) && self.error.is_none() {
            match self.source.next() {
                Some(Ok((index, entry))) => {
                    self.first = index - self.batch.len() as u64;
                    bytes += entry.command_bytes();
                    self.batch.push(entry);
                }
                Some(Err(error)) => self.error = Some(error),
                None => break,
            }
        }
    }
}

impl AppliedState {
    /// The rows to read before the entry at `first` is applied, with which `upcoming` begins. `None` if reads are fast,
    /// or if they were read together with those of earlier entries.
    pub(in crate::rsm) fn plan_reads(&mut self, first: Index, upcoming: &[Entry]) -> Option<Plan> {
        let store = &self.handles.tables.store;
        if !store.read_ahead.is_needed() {
            self.planned = None;
            return None;
        }
        if let Some(planned) = &self.planned
            && planned.entries.contains(&first)
            && store.is_current(planned.basis)
        {
            return None;
        }
        let plan = store.plan_reads(upcoming.iter().map(call_in));
        self.planned = Some(Planned { entries: first..first + plan.call_count as u64, basis: plan.basis });
        if plan.is_empty() { None } else { Some(plan) }
    }

    /// The first entry that the last plan does not cover. `None` while no rows are read ahead.
    pub(in crate::rsm) fn planned_end(&self) -> Option<Index> {
        self.planned.as_ref().map(|planned| planned.entries.end)
    }

    /// Blocks until the rows of the entry at `first` are read ahead, if that is needed. `upcoming` begins with that
    /// entry. This is for replays, whose thread has nothing else to do.
    pub(in crate::rsm) fn read_rows_ahead(&mut self, first: Index, upcoming: &[Entry]) {
        let Some(plan) = self.plan_reads(first, upcoming) else { return };
        self.handles.tables.store.read_ahead.read_blocking(plan);
    }
}

/// `None` unless the entry has a command in the usual form. That of a timer does not say which one it will run.
fn call_in(entry: &Entry) -> Option<Call<'_>> {
    let run = PreparedEntry::new(entry).run?;
    Call::from_json(run.command, run.stamp.by)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::Payload;

    #[test]
    fn each_entry_comes_once_with_its_batch_and_an_error_comes_after_them() {
        for count in [0, 1, CALLS_MAX, 2 * CALLS_MAX + 3] {
            let indexes = 10..10 + count as u64;
            let entries = indexes.clone().map(|index| Ok((index, Entry { term: index, payload: Payload::Blank })));
            let mut upcoming = Upcoming::new(entries.chain([Err("damaged")]));
            for expected in indexes.clone() {
                let (index, entries) = upcoming.advance().unwrap().unwrap();
                let batch_end = 10 + (expected - 9).next_multiple_of(CALLS_MAX as u64);
                let terms = entries.iter().map(|entry| entry.term);
                assert!(index == expected && terms.eq(expected..batch_end.min(indexes.end)), "{expected}");
            }
            assert_eq!(upcoming.advance().err(), Some("damaged"));
        }
    }
}
