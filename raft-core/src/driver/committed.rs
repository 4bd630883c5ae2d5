//! Hands committed entries to the state machine, and loads evicted ones for it and for other nodes.
//!
//! An entry from the disk is used only if it has the index and the term that the core expects. A node that cannot read
//! the entries that it must apply stops.

use std::time::Duration;

use traitwire::log::LogThrottle;

use super::Driver;
use super::inbox::{Consumer, Inbound};
use crate::core::{Committed, EntrySpan, Input, Sent};
use crate::services::raft::{Entry, NodeId};
use crate::storage::StorageError;

/// The approximate size of a batch of committed entries from memory. One from the disk is at most a segment.
const APPLY_BYTES: usize = 1 << 20;

/// The greatest number of batches that wait for the state machine.
pub(crate) const APPLY_BATCHES_MAX: usize = 16;

/// The pause before entries that another node needs are read again, while they are damaged.
const DAMAGE_PAUSE: Duration = Duration::from_millis(500);

impl Driver {
    /// How many free slots the state machine's queue must have for the next batch. `None` if none is due.
    ///
    /// Batches from the disk are large, so one is loaded only while at most one other waits.
    pub(super) fn slots_needed(&self) -> Option<usize> {
        // `handed_out` is the last entry that the state machine was sent. Nothing is due while the next ones are being
        // read from the disk (`loads_committed`).
        let is_due = self.handed_out < self.core.commit_index() && !self.loads_committed;
        if !is_due || self.apply_stream.is_closed() {
            return None;
        }
        let is_evicted = self.core.evicted(self.handed_out + 1).is_some();
        Some(if is_evicted { APPLY_BATCHES_MAX - 1 } else { 1 })
    }

    /// Sends committed entries, or a snapshot, to the state machine while its queue has room. Entries that are no
    /// longer in memory are loaded in the background instead, and `on_loaded` sends them.
    pub(super) fn hand_out(&mut self) {
        while self.slots_needed().is_some_and(|slots| slots <= self.apply_stream.capacity()) {
            if let Some(span) = self.core.evicted(self.handed_out + 1) {
                self.loads_committed = true;
                self.load(Consumer::StateMachine, EntrySpan { last: span.last.min(self.core.commit_index()), ..span });
                return;
            }
            let Some(committed) = self.core.committed(self.handed_out, APPLY_BYTES) else { return };
            self.deliver(committed);
        }
    }

    /// Sends a batch for which a slot is free. Nothing else is sent during a load, so its slot stays free.
    fn deliver(&mut self, committed: Committed) {
        self.handed_out = match &committed {
            Committed::Entries { first, entries } => first + entries.len() as u64 - 1,
            Committed::Snapshot(snapshot) => snapshot.last_index,
        };
        // This fails only if the state machine has dropped its stream.
        let _ = self.apply_stream.try_send(committed);
    }

    /// Reads evicted entries in the background. The result arrives in the inbox.
    pub(super) fn load(&self, consumer: Consumer, span: EntrySpan) {
        self.load_after(Duration::ZERO, consumer, span);
    }

    /// Spawns a task that waits for `pause`, reads the entries from the disk, and sends `Inbound::Loaded` to the
    /// driver.
    fn load_after(&self, pause: Duration, consumer: Consumer, span: EntrySpan) {
        let reader = self.entries.clone();
        let inbox = self.own_inbox.clone();
        tokio::spawn(async move {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            let entries = match consumer {
                // The node cannot go on without these entries, so damage to others in their segment must not stop it.
                // The next scrub of its files finds that damage.
                Consumer::StateMachine => reader.read_past_damage(span).await,
                Consumer::Node(_) => reader.read(span).await,
            };
            // The driver may have stopped.
            if let Some(inbox) = inbox.upgrade() {
                let _ = inbox.send(Inbound::Loaded { consumer, span, entries }).await;
            }
        });
    }

    /// Reports that the snapshot for another node cannot be read. To the core, the request has failed.
    pub(super) fn on_unreadable_snapshot(&mut self, to: NodeId, sent: Sent, error: &StorageError) {
        static THROTTLE: LogThrottle = LogThrottle::new(Duration::from_secs(10));
        // Damage that a task will repair is reported as a problem of the node. Any other error is logged here.
        let will_be_repaired = self.problems.note_damage(self.core.id(), error);
        if !will_be_repaired && THROTTLE.permit().is_some() {
            tracing::error!(peer = to, "cannot read the snapshot that another node needs: {error}");
        }
        self.step(Input::Failed { to, sent });
    }

    /// Passes entries that were read from the disk to the state machine, or to the core if another node needs them. If
    /// those for another node are damaged, it reports the damage and reads them again after a pause.
    ///
    /// # Errors
    /// If entries that are still in the log cannot be read, and no snapshot will replace them. The node must stop then.
    pub(super) fn on_loaded(
        &mut self,
        consumer: Consumer,
        span: EntrySpan,
        entries: Result<Vec<Entry>, StorageError>,
    ) -> Result<(), StorageError> {
        // The segment of entries that were compacted meanwhile may be gone.
        let is_in_log = self.core.evicted(span.first).is_some_and(|now| now.term == span.term);
        let entries = match entries {
            _ if !is_in_log => Vec::new(),
            Ok(entries) => entries,
            Err(error) => {
                // Another node can wait until a snapshot has replaced the damaged entries. The state machine cannot.
                if matches!(consumer, Consumer::StateMachine) {
                    return Err(error);
                }
                // Wakes the task that repairs files. False if there is none, or the error is not damage.
                let will_be_repaired = self.problems.note_damage(self.core.id(), &error);
                if !will_be_repaired {
                    return Err(error);
                }
                self.load_after(DAMAGE_PAUSE, consumer, span);
                return Ok(());
            }
        };
        match consumer {
            Consumer::Node(to) => self.step(Input::Loaded { to, span, entries }),
            Consumer::StateMachine => {
                self.loads_committed = false;
                // Without entries, the next `hand_out` finds what has replaced them.
                if !entries.is_empty() {
                    self.deliver(Committed::Entries { first: span.first, entries });
                }
            }
        }
        Ok(())
    }
}
