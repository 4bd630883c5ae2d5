//! How a host reads the entries that its core has evicted.

use traitwire_raft_core::core::{EntrySpan, Evicted, Input, Restored};
use traitwire_raft_core::services::raft::{Entry, NodeId};
use traitwire_raft_core::storage::Opened;

use super::host::cannot;
use super::{Cluster, NodeEvent};
use crate::violation::Violation;

impl Cluster {
    /// Reads entries for another node after a while. The log may change meanwhile.
    pub(super) fn load_soon(&mut self, id: NodeId, to: NodeId, span: EntrySpan) {
        let after_us = self.plan.host.sync_us.draw(&mut self.random);
        if let Some(of) = self.life(id).map(|life| life.number) {
            self.add_for(id, after_us, NodeEvent::Load { of, to, span });
        }
    }

    pub(super) fn load_for(&mut self, id: NodeId, to: NodeId, span: EntrySpan) -> Result<(), Violation> {
        let entries = self.load(id, span)?;
        self.step(id, Input::Loaded { to, span, entries }).map(drop)
    }

    /// Reads the first entries of a span. Returns none if they have left the log, or if the node has stopped.
    pub(super) fn load(&mut self, id: NodeId, span: EntrySpan) -> Result<Vec<Entry>, Violation> {
        let Some(life) = self.life(id) else { return Ok(Vec::new()) };
        let is_in_log = life.core.evicted(span.first).is_some_and(|now| now.term == span.term);
        let read = life.storage.entry_reader().expect("the production log can read its entries").read(span);
        self.counts.loads += 1;
        match read {
            Ok(entries) => Ok(entries),
            Err(_) if !is_in_log => Ok(Vec::new()),
            Err(_) if self.node(id).disk_may_fail => {
                self.kill(id);
                Ok(Vec::new())
            }
            Err(error) => Err(cannot(id, "read its log", &error)),
        }
    }
}

/// What a node finds on its disk, with the evicted entries among the others.
pub(super) fn whole_log(id: NodeId, opened: &Opened) -> Result<Restored, Violation> {
    let entries: Result<_, _> = opened.entries_from(0).map(|read| read.map(|(_, entry)| entry)).collect();
    let entries = entries.map_err(|error| cannot(id, "read its log", &error))?;
    Ok(Restored { evicted: Evicted::default(), entries, ..opened.restored.clone() })
}
