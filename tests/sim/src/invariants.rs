//! What must hold after every event. Each check looks only at what the event has changed, never at whole logs, so that
//! all of them together are cheap.

mod acknowledged;
mod disks;
pub(crate) mod members;

use std::collections::{BTreeMap, BTreeSet};

use traitwire_raft_core::core::{Core, Effects, Event, Op, RaftRole, ReadResult, Reply, Request, Token};
use traitwire_raft_core::services::raft::{
    AppendEntriesReply, AppendOutcome, Entry, Index, InstallSnapshotReply, Membership, NodeId, Payload, SnapshotMeta,
    SnapshotProgress, Term,
};

use crate::machine::{CommandId, hash_text};
use crate::network::at;
use crate::shadow::Shadow;
use crate::violation::{Rule, Violation, ensure};
pub(crate) use members::FolderId;
use members::hash_membership;

/// What is known about the whole cluster, which no single node knows.
pub(crate) struct Invariants {
    /// Every data folder that ever existed, including wiped ones.
    folders: Vec<FolderState>,
    /// By place: the folder of the node there.
    current: Vec<FolderId>,
    /// The history of each cluster.
    histories: [ClusterHistory; 2],
    /// Whether the membership changes.
    with_changes: bool,
    applied: BTreeMap<CommandId, Index>,
    never: BTreeSet<CommandId>,
    /// The commit index when each read was requested.
    reads: BTreeMap<Token, Index>,
}

/// The history of a cluster.
#[derive(Default)]
struct ClusterHistory {
    leaders: BTreeMap<Term, FolderId>,
    /// The votes that nodes have revealed.
    votes: BTreeMap<(FolderId, Term), FolderId>,
    /// By index: the entries that ever were there, one per term.
    entries: Vec<Vec<Seen>>,
    /// By index, starting at 1: the committed entries.
    committed: Vec<Committed>,
    /// By index, starting at 1: the digest of the state after that entry.
    states: Vec<u64>,
    /// The committed memberships with their indices, in order.
    memberships: Vec<(Index, Membership)>,
    /// The memberships that any leader has appended after the last committed one.
    proposed: Vec<(Index, Membership)>,
    /// The membership that committed the last entry.
    deciders: Option<Membership>,
}

/// The state of a data folder and its node.
#[derive(Clone, Default)]
struct FolderState {
    /// The cluster that it belongs to.
    cluster: usize,
    /// The index of the newest membership in its log; 0 for none.
    newest_membership: Index,
    term: Term,
    commit: Index,
    disk: Shadow,
    /// What the disk has received but not synced.
    unsynced: Vec<Op>,
}

#[derive(Clone, Copy)]
struct Seen {
    term: Term,
    payload: u64,
    /// The term of the entry before.
    prev_term: Term,
}

#[derive(Clone, Copy)]
struct Committed {
    term: Term,
    payload: u64,
    /// The term of the leader that committed it.
    by_term: Term,
}

impl Invariants {
    pub(crate) fn new(nodes: u64, with_changes: bool) -> Self {
        Self {
            folders: (0..nodes).map(|_| FolderState::default()).collect(),
            current: (1..=nodes).map(at).collect(),
            histories: [ClusterHistory::default(), ClusterHistory::default()],
            with_changes,
            applied: BTreeMap::new(),
            never: BTreeSet::new(),
            reads: BTreeMap::new(),
        }
    }

    /// How many entries of a cluster are committed.
    pub(crate) fn committed_index(&self, cluster: usize) -> Index {
        self.histories[cluster].committed.len() as u64
    }

    fn history(&self, folder: FolderId) -> &ClusterHistory {
        &self.histories[self.folders[folder].cluster]
    }

    fn history_mut(&mut self, folder: FolderId) -> &mut ClusterHistory {
        &mut self.histories[self.folders[folder].cluster]
    }

    /// A node has taken a step.
    pub(crate) fn after_step(&mut self, place: NodeId, core: &Core, effects: &Effects) -> Result<(), Violation> {
        let id = core.id();
        let folder = self.current[at(place)];
        let newest = self.folders[folder].newest_membership;
        self.check_progress(folder, core)?;
        for op in effects.persist.iter().flat_map(|persist| &persist.ops) {
            self.note_op(folder, core, op)?;
        }
        if self.with_changes {
            self.check_membership(folder, core, effects)?;
        }
        for event in &effects.events {
            if let Event::State { role: RaftRole::Leader, term, .. } = event {
                self.note_leader(folder, core, newest, *term)?;
            }
        }
        for (_, request) in &effects.requests {
            // A candidate's request reveals its vote for itself.
            if let Request::Vote(args) = request {
                self.note_vote(folder, args.term, folder)?;
            }
        }
        for (token, outcome) in &effects.reads {
            if let (Some(floor), ReadResult::Ready(index)) = (self.reads.remove(token), outcome) {
                ensure(*index >= floor, Rule::FreshReads, || {
                    format!("node {id} serves a read at {index}; {floor} was committed when it was asked for")
                })?;
            }
        }
        Ok(())
    }

    fn check_progress(&mut self, folder: FolderId, core: &Core) -> Result<(), Violation> {
        let id = core.id();
        let term = core.term();
        let commit = core.commit_index();
        let state = &mut self.folders[folder];
        ensure(term >= state.term, Rule::NeverBack, || {
            format!("node {id} was in term {} and is in {term}", state.term)
        })?;
        state.term = term;
        ensure(commit >= state.commit, Rule::NeverBack, || {
            format!("node {id} has committed up to {} and then up to {commit}", state.commit)
        })?;
        ensure(commit <= core.last_index(), Rule::CommittedForever, || {
            format!("node {id} has committed up to {commit} and its log ends at {}", core.last_index())
        })?;
        let news = state.commit + 1..=commit;
        state.commit = commit;
        let mut grew = false;
        for index in news {
            grew |= self.note_commit(folder, core, index)?;
        }
        if grew { self.check_durable(self.folders[folder].cluster) } else { Ok(()) }
    }

    /// A node commits an entry. Returns whether it is the first one to do so.
    fn note_commit(&mut self, folder: FolderId, core: &Core, index: Index) -> Result<bool, Violation> {
        // The entries that a snapshot covers were checked when it was installed.
        if index <= core.base_index() {
            return Ok(false);
        }
        let Some(term) = core.term_at(index) else { return Ok(false) };
        // Each entry was noted when it was appended. By now it may be evicted.
        let seen = self.history(folder).entries[place(index)].iter().find(|seen| seen.term == term);
        let payload = seen.expect("the entry was appended").payload;
        let found = Committed { term, payload, by_term: core.term() };
        let with_changes = self.with_changes;
        let newest = self.folders[folder].newest_membership;
        let history = self.history_mut(folder);
        let Some(known) = history.committed.get(place(index)) else {
            assert_eq!(place(index), history.committed.len(), "entries are committed in order");
            history.committed.push(found);
            if with_changes && let Some(entry) = core.entry(index) {
                history.note_decision(core, newest, index, entry);
            }
            return Ok(true);
        };
        let same = (known.term, known.payload) == (found.term, found.payload);
        ensure(same, Rule::CommittedForever, || {
            let id = core.id();
            format!("entry {index} of term {} is committed; node {id} commits one of term {}", known.term, found.term)
        })?;
        Ok(false)
    }

    /// A majority of disks has the last committed entry, and therefore all before it.
    fn check_durable(&self, cluster: usize) -> Result<(), Violation> {
        let history = &self.histories[cluster];
        let index = history.committed.len() as u64;
        let Some(Committed { term, .. }) = history.committed.last() else { return Ok(()) };
        if let Some(deciders) = &history.deciders {
            return self.check_quorum_of(deciders, index, *term);
        }
        let holders = self.folders.iter().filter(|state| state.disk.has(index, *term)).count();
        ensure(2 * holders > self.folders.len(), Rule::DurableQuorum, || {
            let nodes = self.folders.len();
            format!("entry {index} of term {term} is committed and on {holders} of {nodes} disks")
        })
    }

    /// A node has begun to lead. `newest` is the entry with the configuration that it used until then.
    fn note_leader(&mut self, folder: FolderId, core: &Core, newest: Index, term: Term) -> Result<(), Violation> {
        let id = core.id();
        let leader = *self.history_mut(folder).leaders.entry(term).or_insert(folder);
        ensure(leader == folder, Rule::OneLeader, || {
            format!("nodes {} and {} both lead term {term}", leader + 1, folder + 1)
        })?;
        self.note_vote(folder, term, folder)?;
        if self.with_changes {
            self.check_election(folder, core, newest, term)?;
        }
        let committed = &self.history(folder).committed;
        let index = committed.partition_point(|committed| committed.by_term < term) as u64;
        if index <= core.base_index() {
            return Ok(());
        }
        let needed = committed[place(index)].term;
        let has = core.term_at(index);
        ensure(has == Some(needed), Rule::LeaderCompleteness, || {
            format!("node {id} leads term {term}; at {index}, where term {needed} is committed, it has {has:?}")
        })
    }

    fn note_vote(&mut self, voter: FolderId, term: Term, vote: FolderId) -> Result<(), Violation> {
        let first = *self.history_mut(voter).votes.entry((voter, term)).or_insert(vote);
        ensure(first == vote, Rule::OneVote, || {
            let voter = voter + 1;
            let first = first + 1;
            let vote = vote + 1;
            format!("node {voter} has voted for {first} in term {term}, and says that it votes for {vote}")
        })
    }

    /// A node replies to another.
    pub(crate) fn on_answer(&mut self, from: NodeId, to: FolderId, reply: &Reply) -> Result<(), Violation> {
        let folder = self.current[at(from)];
        let (term, acknowledged) = match reply {
            Reply::Vote(vote) if vote.granted => return self.note_vote(folder, vote.term, to),
            Reply::Append(AppendEntriesReply { term, outcome: AppendOutcome::Matched(index), .. }) => (*term, *index),
            Reply::Snapshot(InstallSnapshotReply {
                term, last_index, progress: SnapshotProgress::Installed, ..
            }) => (*term, *last_index),
            Reply::Vote(_) | Reply::PreVote(_) | Reply::Append(_) | Reply::Snapshot(_) | Reply::TimeoutNow(_) => {
                return Ok(());
            }
        };
        let FolderState { term: now, disk, .. } = &self.folders[folder];
        // A later leader may have removed what was acknowledged to an earlier one, if it was not committed.
        ensure(term < *now || disk.last_index() >= acknowledged, Rule::DurableAnswer, || {
            format!("node {from} acknowledges entry {acknowledged} to {}, and its disk has {disk}", to + 1)
        })
    }

    /// A node writes something.
    fn note_op(&mut self, folder: FolderId, core: &Core, op: &Op) -> Result<(), Violation> {
        match op {
            Op::Append { first, entries } => self.note_entries(folder, core, *first, entries)?,
            Op::Install { snapshot, .. } => self.check_snapshot(folder, core.id(), snapshot)?,
            Op::Vote { .. } | Op::Truncate(_) | Op::SnapshotPiece { .. } | Op::Compact { .. } => {}
        }
        let light = match op {
            // The pieces themselves are not needed later.
            Op::SnapshotPiece { .. } => return Ok(()),
            other => other.clone(),
        };
        if self.with_changes {
            self.folders[folder].follow_memberships(core, &light);
        }
        self.folders[folder].unsynced.push(light);
        Ok(())
    }

    fn note_entries(
        &mut self,
        folder: FolderId,
        core: &Core,
        first: Index,
        entries: &[Entry],
    ) -> Result<(), Violation> {
        let mut prev_term = if first - 1 > core.base_index()
            && let Some(term) = core.term_at(first - 1)
        {
            term
        } else {
            // The base of the log, which is committed.
            (first - 1)
                .checked_sub(1)
                .and_then(|at| self.history(folder).committed.get(at as usize))
                .map_or(0, |entry| entry.term)
        };
        for (index, entry) in (first..).zip(entries) {
            let seen = Seen { term: entry.term, payload: hash_entry(entry), prev_term };
            self.note_entry(folder, core.id(), index, seen)?;
            if self.with_changes {
                self.check_entry(folder, core, index, entry)?;
            }
            prev_term = entry.term;
        }
        Ok(())
    }

    /// If an index and a term always mean the same entry after the same previous term, then logs that share an entry
    /// share everything before it.
    fn note_entry(&mut self, folder: FolderId, id: NodeId, index: Index, entry: Seen) -> Result<(), Violation> {
        let entries = &mut self.history_mut(folder).entries;
        if entries.len() <= place(index) {
            entries.resize(place(index) + 1, Vec::new());
        }
        let seen = &mut entries[place(index)];
        match seen.iter().find(|seen| seen.term == entry.term) {
            None => seen.push(entry),
            Some(seen) => {
                let same = (seen.payload, seen.prev_term) == (entry.payload, entry.prev_term);
                ensure(same, Rule::LogMatching, || {
                    format!("node {id} has an entry {index} of term {} that differs from another's", entry.term)
                })?;
            }
        }
        Ok(())
    }

    fn check_snapshot(&self, folder: FolderId, id: NodeId, snapshot: &SnapshotMeta) -> Result<(), Violation> {
        let index = snapshot.last_index;
        let term = snapshot.last_term;
        let committed = self.history(folder).committed.get(place(index)).map(|committed| committed.term);
        ensure(committed == Some(term), Rule::CommittedForever, || {
            format!("node {id} installs a snapshot of entry {index} of term {term}; committed is {committed:?}")
        })?;
        self.history(folder).check_snapshot(id, snapshot)
    }
}

fn place(index: Index) -> usize {
    usize::try_from(index).expect("logs fit in memory").wrapping_sub(1)
}

fn hash_entry(entry: &Entry) -> u64 {
    match &entry.payload {
        Payload::Blank => 1,
        Payload::Command(command) => hash_text(command.json()),
        Payload::Membership(membership) => hash_membership(membership),
    }
}
