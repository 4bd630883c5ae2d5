//! Decodes all stored rows in the background, and reports those that this binary cannot read.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::pace::{PAUSE_FIRST, next_pause};
use crate::rows::{Direction, RowStore, RowTypes, TableDecoder, UnreadableRows};
use crate::rsm::DynRsm;
use crate::shared::problems::MachineProblem;

/// How often a node looks whether an audit is due.
const INTERVAL: Duration = Duration::from_secs(1);

/// An audit reads this much and then pauses, so at most 20 MiB a second. It is rare, and an operator may wait for it.
const STEP_BYTES: u64 = 1 << 20;
const STEP_PAUSE: Duration = Duration::from_millis(50);

/// Runs each audit that becomes due. Never returns.
pub(super) async fn watch(rsm: &DynRsm) {
    let tables = &rsm.handles.tables;
    let mut pause = PAUSE_FIRST;
    let mut next_early_audit = Instant::now();
    loop {
        sleep(INTERVAL).await;
        let Some(due) = tables.readability.lock().due_audit else { continue };
        // Commands may keep storing unreadable rows, so that no snapshot ever has them all. Early audits report the
        // others meanwhile, with growing pauses.
        let is_early = rsm.raft.status().snapshot_index < due.index;
        if is_early && Instant::now() < next_early_audit {
            continue;
        }
        let restore_count = tables.store.replacement_count();
        let types = tables.store.row_types.lock().clone();
        let found = audit(rsm, &tables.store, &types).await;
        next_early_audit = Instant::now() + pause;
        pause = next_pause(pause);
        // The tables of another snapshot may have other ids, so their rows were decoded with the wrong types.
        let is_void = rsm.status.is_rebuilding() || tables.store.replacement_count() != restore_count;
        let Some(found) = found else {
            sleep(pause).await;
            continue;
        };
        if is_void {
            continue;
        }
        let text = found.describe(|table| rsm.reporter.supported.table_name(types[&table].name));
        rsm.raft.problems().set(rsm.raft.id(), MachineProblem::UnreadableRows, text);
        if !is_early {
            tables.readability.lock().end_audit(due, found.count);
        }
    }
}

/// Decodes all frozen rows. `None` after a read error, which the scrub reports.
async fn audit(rsm: &DynRsm, store: &Arc<RowStore>, types: &RowTypes) -> Option<UnreadableRows> {
    let mut found = UnreadableRows::default();
    for (table, row_type) in types {
        let mut decoder = TableDecoder::new(*table, *row_type);
        while !decoder.is_done() {
            let store = store.clone();
            let step = move || {
                decoder.step(&store, Direction::Forward, STEP_BYTES, &mut found).ok()?;
                Some((decoder, found))
            };
            (decoder, found) = rsm.raft.on_blocking_thread(step).await.ok()??;
            if !decoder.is_done() {
                sleep(STEP_PAUSE).await;
            }
        }
    }
    Some(found)
}
