//! Builds the state again from the newest snapshot and the log: after a command has panicked, and when a snapshot
//! arrives.
//!
//! A command that panics may leave the state half changed. The node then applies nothing and answers no query until the
//! log says how the command has ended on a majority. If it is void, the node rebuilds its state without it. Otherwise
//! the node stops.

use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::Applier;
use crate::FatalError;
use crate::bugs::versions::VersionBug;
use crate::rsm::log::decision::Decision;
use crate::rsm::state::AppliedState;
use crate::services::raft::{self, Index, NodeId};
use crate::shared::problems::MachineProblem;

/// A command that has panicked on this node.
#[derive(Clone)]
pub(super) struct Stuck {
    pub(super) index: Index,
    pub(super) command: String,
}

impl From<Stuck> for FatalError {
    fn from(Stuck { index, command }: Stuck) -> Self {
        Self::CommandPanicked { index, command }
    }
}

/// The initial state, from which a node without a snapshot rebuilds.
pub(super) enum Initial {
    Unread(Box<dyn Read + Send>),
    Read(bytes::Bytes),
    /// The node has a snapshot, or the initial state has none.
    Gone,
}

impl Initial {
    pub(super) fn new(replica: &AppliedState) -> Self {
        catch_unwind(AssertUnwindSafe(|| replica.snapshot())).map_or(Self::Gone, |state| Self::Unread(Box::new(state)))
    }

    fn bytes(&mut self) -> io::Result<bytes::Bytes> {
        if let Self::Unread(state) = self {
            let mut bytes = Vec::new();
            state.read_to_end(&mut bytes)?;
            *self = Self::Read(bytes.into());
        }
        match self {
            Self::Read(bytes) => Ok(bytes.clone()),
            Self::Unread(_) | Self::Gone => Err(io::Error::other("the initial state has no snapshot")),
        }
    }
}

impl Applier {
    /// Reads the decisions in the next entries of the stream. Returns whether the state must be rebuilt.
    ///
    /// # Errors
    /// If a command has ended otherwise here than on a majority.
    pub(super) fn look_ahead(&mut self, first: Index, entries: &[raft::Entry]) -> Result<bool, FatalError> {
        if !self.knows_history {
            let committed = self.raft.status().leader_commit_index;
            self.knows_history = committed > 0 || self.leads_in.is_some();
            let known = &mut self.replica.lock().known;
            known.history_end = known.history_end.max(committed);
        }
        let mut needs_rebuild = self.drop_replaced_entries(first, entries);
        for (place, decision) in (first..).zip(entries).filter_map(|(at, entry)| Some((at, Decision::ahead(entry)?))) {
            let Some(settled) = decision.settles() else { continue };
            if let Decision::Void { index, nodes } = decision {
                needs_rebuild |= self.learn_void(place, index, nodes)?;
            }
            if let Some(stuck) = self.stuck.take_if(|stuck| stuck.index <= settled).filter(|_| !needs_rebuild) {
                return Err(stuck.into());
            }
            let mut view = self.progress.view.lock();
            view.settled = view.settled.max(settled);
        }
        Ok(needs_rebuild)
    }

    /// A node applies entries that it knew as committed before it hears a leader. If the cluster has lost and replaced
    /// them, they leave the state. Returns whether that is so.
    fn drop_replaced_entries(&mut self, first: Index, entries: &[raft::Entry]) -> bool {
        let Some(ahead) = self.progress.applied.index().checked_sub(first) else { return false };
        let replica = self.replica.lock();
        let is_replaced = match entries.get(usize::try_from(ahead).unwrap_or(usize::MAX)) {
            Some(entry) => entry.term != replica.applied_term,
            None => entries.last().is_some_and(|entry| entry.term > replica.applied_term),
        };
        if is_replaced && first + ahead > replica.restored_at {
            self.progress.set_rebuilding(true);
            self.progress.applied.advance(first - 1);
            return true;
        }
        false
    }

    /// Notes that the entry at `place` declares a command void. Returns whether the state contains some of its effect.
    fn learn_void(&mut self, place: Index, index: Index, nodes: Vec<NodeId>) -> Result<bool, FatalError> {
        let mut replica = self.replica.lock();
        self.last_void_at = place;
        if index <= replica.restored_at || !replica.known.void.insert(index) {
            return Ok(false);
        }
        let is_live = place > replica.known.history_end;
        if is_live {
            self.raft.metrics().void_commands.inc();
            tracing::warn!(index, ?nodes, "a command has panicked on a quorum of the nodes, and has no effect");
        }
        match &self.stuck {
            // This node may have answered a caller otherwise. One that only catches up has not.
            _ if index <= replica.applied && is_live => Err(FatalError::Diverged { index, agreed: nodes }),
            Some(stuck) => Ok(index <= stuck.index),
            None => Ok(index <= replica.applied),
        }
    }

    /// Waits for the decision about a command that has panicked.
    ///
    /// # Errors
    /// If the log says that a majority has run it.
    pub(super) fn get_stuck(&mut self, stuck: Stuck) -> Result<(), FatalError> {
        let Stuck { index, command } = &stuck;
        let mut view = self.progress.view.lock();
        if *index <= view.settled {
            return Err(stuck.into());
        }
        view.panicked = Some(*index);
        self.progress.urgent.notify_one();
        let text = format!("the command at index {index} has panicked, and waits for the other nodes: {command}");
        self.raft.problems().set(self.raft.id(), MachineProblem::Panic, Some(text));
        self.stuck = Some(stuck);
        Ok(())
    }

    /// Builds the state up to the last entry that this node has seen or applied, or up to a command that panics.
    pub(super) async fn rebuild(&mut self) -> Result<(), FatalError> {
        let had_panicked = self.progress.view.lock().panicked.take();
        self.raft.problems().set(self.raft.id(), MachineProblem::Panic, None);
        self.stuck = None;
        let last = self.seen.max(self.progress.applied.index());
        self.replica.lock().known.revisited_to = self.progress.applied.index();
        // A newer snapshot may replace the one that is read, or the entries after it.
        'again: loop {
            // A node rebuilds its state after a panic, which may have left it half changed.
            let restored = match had_panicked.filter(|_| VersionBug::PanicWithoutRebuild.is_seeded()) {
                Some(index) => Some(index - 1),
                None => self.restore().await?,
            };
            let Some(mut applied) = restored else { continue };
            while applied < last && self.stuck.is_none() {
                let Some(entries) = self.raft.read_entries(applied + 1, last).await? else {
                    if self.raft.newest_snapshot().is_some_and(|meta| meta.last_index > applied) {
                        continue 'again;
                    }
                    // The node has stopped, and the stream is about to end.
                    self.stuck = Some(Stuck { index: Index::MAX, command: String::new() });
                    return Ok(());
                };
                self.apply_in_turns(applied + 1, &entries).await?;
                applied += entries.len() as u64;
            }
            if had_panicked.is_some() {
                self.saver.want_if_quicker();
            }
            self.follow_up();
            return Ok(());
        }
    }

    /// Restores the newest snapshot, or the initial state. Returns its index, or `None` if a newer one has replaced it.
    async fn restore(&mut self) -> Result<Option<Index>, FatalError> {
        self.saver.flushed().await?;
        let meta = self.raft.newest_snapshot();
        let (index, term) = meta.as_ref().map_or((0, 0), |meta| (meta.last_index, meta.last_term));
        let failed = |error: io::Error| FatalError::Snapshot { index, error: error.into() };
        let (state, superseded): (Box<dyn Read + Send>, _) = match meta {
            Some(meta) => {
                self.initial = Initial::Gone;
                let snapshot = self.raft.read_snapshot(meta);
                let superseded = snapshot.superseded();
                (Box::new(self.raft.loading.follow(index, self.saver.measure(snapshot))), Some(superseded))
            }
            None => (Box::new(io::Cursor::new(self.initial.bytes().map_err(failed)?)), None),
        };
        // First, so that no query waits for the lock.
        self.progress.set_rebuilding(true);
        let replica = self.replica.clone();
        let restore = move || replica.lock().restore((index, term), io::BufReader::new(state));
        match self.raft.with_disk(restore).await.map_err(io::Error::other).flatten() {
            Ok(()) => {}
            Err(_) if superseded.is_some_and(|superseded| superseded.get()) => return Ok(None),
            Err(error) => return Err(failed(error)),
        }
        let mut replica = self.replica.lock();
        replica.known.void = replica.known.void.split_off(&index);
        self.saver.restored(&replica);
        self.publish(&replica);
        let mut view = self.progress.view.lock();
        view.settled = view.settled.max(index);
        if index >= self.progress.applied.index() {
            self.progress.set_rebuilding(false);
            self.progress.applied.advance(index);
        }
        Ok(Some(index))
    }
}
