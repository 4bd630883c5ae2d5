//! A caller of the model service in `tests/model/`, which remembers what was acknowledged.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use serde::Serialize;
use serde_json::{Value, json};

use crate::common::burst::{CONNECTIONS_MAX, Call, assert_all_run, assert_known, burst};
use crate::common::machines::Machines;
use crate::common::wait::promised;

/// What the calls that succeed in a burst must cause at least. The smallest share, that of keys, is several times this.
const DONE_BYTES_MIN: u64 = 2_000_000;

/// How many rows a check reads.
const CHECKED_ROWS: usize = 40;

/// The argument of `model.work`.
#[derive(Clone, Default, Serialize)]
pub(super) struct Work {
    pub(super) padding: String,
    pub(super) reply_bytes: u64,
    pub(super) first_row: u64,
    pub(super) rows: u64,
    pub(super) row_bytes: u64,
    pub(super) events: u64,
    pub(super) event_bytes: u64,
    pub(super) timers: u64,
    pub(super) timer_bytes: u64,
    pub(super) timer_delay_ms: u64,
}

impl Work {
    pub(super) fn rows(rows: u64, row_bytes: u64) -> Self {
        Self { rows, row_bytes, ..Self::default() }
    }

    pub(super) fn bytes(&self) -> u64 {
        let effects = self.rows * self.row_bytes + self.events * self.event_bytes + self.timers * self.timer_bytes;
        self.padding.len() as u64 + self.reply_bytes + effects
    }

    /// The same work on the rows of the call with this number, which no other number shares.
    fn numbered(&self, number: u64) -> Self {
        Self { first_row: number * self.rows, ..self.clone() }
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Keys {
    With,
    Without,
}

#[derive(Default)]
pub(super) struct Caller {
    last_id: AtomicU64,
    acknowledged: Mutex<BTreeMap<u64, Work>>,
}

impl Caller {
    fn call(&self, machines: &Machines, node: u64, work: &Work, keys: Keys) -> (u64, Call) {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let call = Call::new(machines, node, "model.work", json!({ "id": id, "work": work }));
        (id, if keys == Keys::With { call.with_key(id) } else { call })
    }

    /// Repeats the work of each number until it succeeds, eight at a time.
    pub(super) async fn insist(&self, machines: &Machines, node: u64, work: &Work, numbers: Range<u64>, keys: Keys) {
        for numbers in Vec::from_iter(numbers).chunks(8) {
            join_all(numbers.iter().map(async |number| {
                let work = work.numbered(*number);
                let (id, call) = self.call(machines, node, &work, keys);
                call.insist().await;
                self.acknowledged.lock().unwrap().insert(id, work);
            }))
            .await;
        }
    }

    /// Sends `count` calls to these nodes in turn, as many at once as they accept. Returns how many have succeeded.
    pub(super) async fn burst(&self, machines: &mut Machines, to: &[u64], work: &Work, count: u64, keys: Keys) -> u64 {
        let numbered = (0..count).zip(to.iter().cycle());
        let (ids, mut calls): (Vec<_>, Vec<_>) =
            numbered.map(|(n, to)| self.call(machines, *to, &work.numbered(n), keys)).unzip();
        let mut outcomes = Vec::new();
        while !calls.is_empty() {
            let at_once = calls.len().min(CONNECTIONS_MAX * to.len());
            outcomes.extend(burst(calls.drain(..at_once).collect()).await);
        }
        assert_all_run(machines);
        assert_known(&outcomes, DONE_BYTES_MIN.div_ceil(work.bytes()) as usize);
        let done: Vec<_> = (0..count).filter(|number| outcomes[*number as usize].is_done()).collect();
        self.acknowledged.lock().unwrap().extend(done.iter().map(|it| (ids[*it as usize], work.numbered(*it))));
        done.len() as u64
    }

    pub(super) async fn cancel_timers(&self, machines: &Machines) {
        let acknowledged = self.acknowledged.lock().unwrap().clone();
        for (id, work) in acknowledged.iter().filter(|(_, work)| work.timers > 0) {
            Call::new(machines, 1, "model.cancel", json!({ "id": id, "timers": work.timers })).insist().await;
        }
    }

    /// Checks that exactly the acknowledged commands have run, once each, and that the rows are theirs.
    pub(super) async fn check(&self, machines: &Machines) {
        let acknowledged = self.acknowledged.lock().unwrap().clone();
        let effects = effects(machines).await;
        let ids: Vec<u64> = serde_json::from_value(effects["ids"].clone()).unwrap();
        let mut writers = BTreeMap::new();
        let mut missing = acknowledged;
        for id in ids {
            let work = missing.remove(&id);
            promised!(work.is_some(), "command {id} has run twice, or although it was refused");
            writers.extend(work.iter().flat_map(|it| it.first_row..it.first_row + it.rows).map(|row| (row, id)));
        }
        promised!(missing.is_empty(), "acknowledged commands are lost: {:?}", missing.keys());
        assert_eq!(effects["rows"], writers.len());
        for (row, id) in writers.iter().step_by(writers.len() / CHECKED_ROWS + 1) {
            assert_eq!(Call::new(machines, 1, "model.writer", json!({ "row": row })).json().await, *id, "row {row}");
        }
    }
}

pub(super) async fn effects(machines: &Machines) -> Value {
    Call::new(machines, 1, "model.effects", json!({})).json().await
}
