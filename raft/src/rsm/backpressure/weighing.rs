//! Finds the timers that add to a plain state whose size only a snapshot shows, such as a `then` that fills a map.
//!
//! A snapshot *weighs* all calls of the *period* since the last one together. If the state has not grown, their methods
//! are *cleared*. At the quota, the other methods run one at a time, so that the next growth has a single cause.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::stages::Fill;

/// The size of a snapshot that has not been read to its end.
const UNREAD: usize = usize::MAX;

/// Further methods of a period are not noted. Only a state machine whose timers have no fixed names gets there.
const METHODS_MAX: usize = 256;

/// Above half of its memory, a process has *swollen* each time it holds this part of the memory more than ever before.
const SWELLING_PART: u64 = 32;

/// The timers that have run between two freezes of the state.
#[derive(Default)]
struct Period {
    /// In the order of their first calls.
    methods: Vec<String>,
    call_bytes: u64,
    /// A short call may create much data, which only the memory of the process shows.
    has_swollen: bool,
}

impl Period {
    fn add_method(&mut self, method: &str) {
        if self.methods.len() < METHODS_MAX && !self.methods.iter().any(|known| known == method) {
            self.methods.push(method.to_owned());
        }
    }

    fn extend(&mut self, later: &Self) {
        for method in &later.methods {
            self.add_method(method);
        }
        self.call_bytes += later.call_bytes;
        self.has_swollen |= later.has_swollen;
    }
}

#[derive(Default)]
pub(super) struct Weighing {
    /// The size of the plain state in the last snapshot.
    plain_bytes: u64,
    /// The period whose snapshot is being read, and where its reader puts the size.
    frozen: Option<(Period, Arc<AtomicUsize>)>,
    open: Period,
    cleared: BTreeSet<String>,
    /// What the process held when it had last swollen.
    swollen_bytes: u64,
}

impl Weighing {
    pub(super) fn plain_bytes(&self) -> u64 {
        self.plain_bytes
    }

    pub(super) fn has_open_calls(&self) -> bool {
        !self.open.methods.is_empty()
    }

    pub(super) fn note_call(&mut self, method: &str, call_bytes: u64) {
        self.open.add_method(method);
        self.open.call_bytes += call_bytes;
    }

    pub(super) fn note_resident(&mut self, resident_bytes: u64, memory: u64) {
        if resident_bytes > memory / 2 && resident_bytes > self.swollen_bytes + memory / SWELLING_PART {
            self.swollen_bytes = resident_bytes;
            self.open.has_swollen = true;
        }
    }

    /// Ends the open period. Returns where the reader of its snapshot puts the size.
    pub(super) fn note_freeze(&mut self) -> Arc<AtomicUsize> {
        self.reopen();
        let size = Arc::new(AtomicUsize::new(UNREAD));
        self.frozen = Some((std::mem::take(&mut self.open), size.clone()));
        size
    }

    pub(super) fn note_restored(&mut self, plain_bytes: u64) {
        *self = Self { plain_bytes, swollen_bytes: self.swollen_bytes, ..Self::default() };
    }

    /// Takes the result of a snapshot that has been read. Returns the method that has made the state grow, and by how
    /// much, if that is certain. `was_full` says that the quota has kept callers from adding to it.
    pub(super) fn settle(&mut self, was_full: bool) -> Option<(String, u64)> {
        let (_, size) = self.frozen.as_ref()?;
        // This comes first, since a reader stores the size before it is dropped.
        let is_reader_gone = Arc::strong_count(size) == 1;
        let plain_bytes = size.load(Ordering::Relaxed);
        if plain_bytes == UNREAD {
            if is_reader_gone {
                self.reopen();
            }
            return None;
        }
        let (period, _) = self.frozen.take()?;
        let growth = (plain_bytes as u64).saturating_sub(self.plain_bytes);
        self.plain_bytes = plain_bytes as u64;
        if growth == 0 {
            self.cleared.extend(period.methods);
            return None;
        }
        let suspects: Vec<_> = period.methods.iter().filter(|method| !self.cleared.contains(*method)).collect();
        match suspects[..] {
            [only] if was_full => return Some((only.clone(), growth)),
            [_, _, ..] if was_full => {}
            // A cleared method has begun to add data, or callers may have.
            _ => self.cleared.retain(|method| !period.methods.contains(method)),
        }
        None
    }

    /// Whether a snapshot should be taken now. One is due at half of the room, so that it usually comes in time.
    pub(super) fn is_due(&self, data: Fill) -> bool {
        if self.frozen.is_some() || data.limit.is_none() {
            return false;
        }
        let has_trial = data.is_full() && self.method_on_trial().is_some();
        has_trial || self.open.has_swollen || self.open.call_bytes > data.room_bytes() / 2
    }

    /// Whether a method must wait for the next snapshot.
    pub(super) fn holds(&self, method: &str, data: Fill) -> bool {
        if self.cleared.contains(method) || data.limit.is_none() {
            return false;
        }
        let is_other_on_trial = data.is_full() && self.method_on_trial().is_some_and(|other| other != method);
        // A method that has not run is not what may have used up the room.
        let has_run = self.periods().any(|period| period.methods.iter().any(|known| known == method));
        let call_bytes: u64 = self.periods().map(|period| period.call_bytes).sum();
        let may_be_beyond = call_bytes > data.room_bytes() || self.periods().any(|period| period.has_swollen);
        is_other_on_trial || (has_run && may_be_beyond)
    }

    /// The first method that has run since the last snapshot, and is not cleared.
    fn method_on_trial(&self) -> Option<&str> {
        let mut methods = self.periods().flat_map(|period| &period.methods);
        methods.find(|method| !self.cleared.contains(*method)).map(String::as_str)
    }

    /// Those that no snapshot has weighed yet.
    fn periods(&self) -> impl Iterator<Item = &Period> {
        self.frozen.iter().map(|(period, _)| period).chain([&self.open])
    }

    /// Gives up the snapshot that is being read, so that the next one weighs its period too.
    fn reopen(&mut self) {
        if let Some((mut period, _)) = self.frozen.take() {
            period.extend(&self.open);
            self.open = period;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOMY: Fill = Fill { bytes: 0, limit: Some(800) };
    const FULL: Fill = Fill { bytes: 800, limit: Some(800) };

    #[test]
    fn at_the_quota_methods_run_one_at_a_time_until_the_growth_has_a_single_cause() {
        let mut weighing = Weighing::default();
        // Who wants to run in a period, who may, by how much the state grows, and who is blamed.
        for (wanting, running, growth, blamed) in [
            ("expire store", "expire", -10, None),
            ("store expire", "store expire", 5, Some("store")),
            ("expire", "expire", 0, None),
            ("expire", "expire", 7, None),
            ("expire store", "expire", 7, Some("expire")),
        ] {
            let mut ran = Vec::new();
            for method in wanting.split(' ') {
                if !weighing.holds(method, FULL) {
                    weighing.note_call(method, 1);
                    ran.push(method);
                }
            }
            assert_eq!(ran.join(" "), running);
            let size = weighing.plain_bytes().saturating_add_signed(growth);
            weighing.note_freeze().store(size as usize, Ordering::Relaxed);
            assert_eq!(weighing.settle(true).map(|(method, _)| method).as_deref(), blamed, "{wanting}");
        }
    }

    #[test]
    fn nobody_is_blamed_for_what_callers_may_have_added() {
        let mut weighing = Weighing::default();
        weighing.note_call("expire", 1);
        weighing.note_freeze().store(900, Ordering::Relaxed);
        assert_eq!(weighing.settle(false), None);
    }

    #[test]
    fn calls_that_may_have_filled_the_room_wait_until_a_snapshot_is_read() {
        let mut weighing = Weighing::default();
        for (call_bytes, is_due, is_held) in [(400, false, false), (1, true, false), (400, true, true)] {
            weighing.note_call("store", call_bytes);
            assert_eq!([weighing.is_due(ROOMY), weighing.holds("store", ROOMY)], [is_due, is_held]);
        }
        assert!(!weighing.holds("other", ROOMY));
        drop(weighing.note_freeze());
        weighing.settle(false);
        assert!(weighing.is_due(ROOMY) && weighing.holds("store", ROOMY), "that snapshot has failed");
        weighing.note_freeze().store(1, Ordering::Relaxed);
        weighing.settle(false);
        assert!(!weighing.is_due(ROOMY) && !weighing.holds("store", ROOMY));
    }

    #[test]
    fn a_process_that_swells_has_its_state_weighed() {
        let mut weighing = Weighing::default();
        for (resident_bytes, is_due) in [(1_600, false), (1_601, true), (1_700, false), (1_702, true)] {
            weighing.note_call("store", 1);
            weighing.note_resident(resident_bytes, 3_200);
            assert_eq!(weighing.is_due(ROOMY), is_due, "{resident_bytes}");
            weighing.note_restored(0);
        }
    }
}
