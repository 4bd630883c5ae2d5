//! The rules for configurations: which one may follow another, which nodes elect a leader, and which one a node uses.
//!
//! A voter is an id together with its data folder. A wiped folder no longer votes or acknowledges anything. Its content
//! counts as it was when it was wiped.

use traitwire_raft_core::core::{Core, Effects, Op, RaftRole, Restored};
use traitwire_raft_core::services::raft::{
    ClusterId, Entry, Incarnation, Index, Member, Membership, NodeId, Payload, SnapshotMeta, Term,
};

use super::{ClusterHistory, FolderState, Invariants};
use crate::machine::{Put, hash_text, mix};
use crate::network::at;
use crate::shadow::Shadow;
use crate::violation::{Rule, Violation, ensure};

/// A data folder, which may have been wiped. Its incarnation is this number plus one.
pub(crate) type FolderId = usize;

/// Keys from this one on belong to commands of the second cluster.
pub(crate) const KEYS_OF_SECOND_CLUSTER: u64 = 1 << 32;

/// The incarnation of a data folder.
pub(crate) fn incarnation(folder: FolderId) -> Incarnation {
    Incarnation(folder as u128 + 1)
}

/// The data folder that a member has, if that is known.
pub(crate) fn folder_of(member: &Member) -> Option<FolderId> {
    let Incarnation(number) = member.incarnation?;
    FolderId::try_from(number.checked_sub(1)?).ok()
}

/// The id of one of the simulated clusters.
pub(crate) fn cluster_id(cluster: usize) -> ClusterId {
    ClusterId(0xC0 + cluster as u128)
}

/// Which of the simulated clusters has this id.
pub(crate) fn cluster_of(id: ClusterId) -> usize {
    usize::from(id == cluster_id(1))
}

/// Whether the data folders that `has` names are a quorum of a configuration.
pub(crate) fn is_quorum(membership: &Membership, has: impl Fn(FolderId) -> bool) -> bool {
    membership.has_quorum(|id| membership.member(id).and_then(folder_of).is_some_and(&has))
}

pub(super) fn hash_membership(membership: &Membership) -> u64 {
    let text = serde_json::to_string(membership).expect("memberships have a JSON form");
    mix(2, hash_text(&text))
}

fn membership_in(entry: &Entry) -> Option<&Membership> {
    match &entry.payload {
        Payload::Membership(membership) => Some(membership),
        Payload::Blank | Payload::Command(_) => None,
    }
}

/// The newest membership before an index, and its own index.
fn membership_before(core: &Core, index: Index) -> Option<(Index, Membership)> {
    let newer = (core.base_index() + 1..index).rev();
    let found = newer.into_iter().find_map(|at| Some((at, membership_in(core.entry(at)?)?.clone())));
    found.or_else(|| {
        let snapshot = core.snapshot().filter(|snapshot| snapshot.last_index < index)?;
        Some((snapshot.last_index, Membership::clone(&snapshot.membership)))
    })
}

/// The membership that a node used when its step began, which came from the entry `newest`.
fn membership_when_begun(core: &Core, newest: Index) -> Membership {
    let now = core.membership_index();
    let in_snapshot = core.snapshot().map_or(0, |snapshot| snapshot.last_index);
    let before = if now > newest.max(in_snapshot) { membership_before(core, now) } else { None };
    before.map_or_else(|| core.membership().clone(), |(_, membership)| membership)
}

/// Two disjoint quorums of two configurations, if there are any.
fn disjoint_quorums(one: &Membership, other: &Membership) -> Option<(Vec<FolderId>, Vec<FolderId>)> {
    let folders_of = |membership: &Membership| {
        let voters = membership.voters.iter().chain(&membership.outgoing);
        voters.filter_map(|id| membership.member(*id).and_then(folder_of)).collect::<Vec<_>>()
    };
    let mut folders = [folders_of(one), folders_of(other)].concat();
    folders.sort_unstable();
    folders.dedup();
    (0_u32..1 << folders.len()).find_map(|set| {
        let within =
            |folder: &FolderId| folders.iter().position(|it| it == folder).is_some_and(|at| set >> at & 1 == 1);
        let (inside, outside): (Vec<_>, Vec<_>) = folders.iter().copied().partition(within);
        let both =
            is_quorum(one, |folder| inside.contains(&folder)) && is_quorum(other, |folder| outside.contains(&folder));
        both.then_some((inside, outside))
    })
}

impl ClusterHistory {
    /// An entry was committed for the first time, by the configuration that the node used when its step began. The
    /// commit may already have caused the next one. `newest` is the index of that configuration.
    pub(super) fn note_decision(&mut self, core: &Core, newest: Index, index: Index, entry: &Entry) {
        if let Some(membership) = membership_in(entry) {
            self.memberships.push((index, membership.clone()));
            self.proposed.retain(|(proposed, _)| *proposed > index);
        }
        self.deciders = Some(membership_when_begun(core, newest));
    }

    /// A snapshot names the configuration after its last entry.
    pub(super) fn check_snapshot(&self, id: NodeId, snapshot: &SnapshotMeta) -> Result<(), Violation> {
        let upto = self.memberships.partition_point(|(index, _)| *index <= snapshot.last_index);
        let Some((index, membership)) = upto.checked_sub(1).map(|at| &self.memberships[at]) else {
            return Ok(());
        };
        ensure(*membership == *snapshot.membership, Rule::NewestConfiguration, || {
            let last = snapshot.last_index;
            let named = &snapshot.membership.voters;
            format!(
                "node {id} has a snapshot of entry {last} with the voters {named:?}; entry {index} says {membership:?}"
            )
        })
    }
}

impl FolderState {
    /// Updates the index of the newest membership.
    pub(super) fn follow_memberships(&mut self, core: &Core, op: &Op) {
        match op {
            Op::Append { first, entries } => {
                let newest = entries.iter().rposition(|entry| membership_in(entry).is_some());
                if let Some(place) = newest {
                    self.newest_membership = first + place as u64;
                }
            }
            Op::Truncate(first) if self.newest_membership >= *first => {
                self.newest_membership = membership_before(core, *first).map_or(0, |(index, _)| index);
            }
            Op::Install { snapshot, keep_suffix } => {
                let kept = if *keep_suffix { self.newest_membership } else { 0 };
                self.newest_membership = kept.max(snapshot.last_index);
            }
            Op::Truncate(_) | Op::Vote { .. } | Op::SnapshotPiece { .. } | Op::Compact { .. } => {}
        }
    }

    /// Finds the newest membership of a log as it is on a disk.
    pub(super) fn find_memberships(&mut self, restored: &Restored) {
        let newest = restored.entries.iter().rposition(|entry| membership_in(entry).is_some());
        let in_log = newest.map_or(0, |place| restored.base_index + 1 + place as u64);
        let in_snapshot = restored.snapshot.as_ref().map_or(0, |snapshot| snapshot.last_index);
        self.newest_membership = in_log.max(in_snapshot);
    }
}

impl Invariants {
    /// The data folder of a node.
    pub(crate) fn folder(&self, place: NodeId) -> FolderId {
        self.current[at(place)]
    }

    /// The cluster that a node belongs to; the first one while it belongs to none.
    pub(crate) fn cluster(&self, place: NodeId) -> usize {
        self.folders[self.folder(place)].cluster
    }

    /// A node belongs to a cluster from now on.
    pub(crate) fn on_admitted(&mut self, place: NodeId, cluster: usize) -> Result<(), Violation> {
        let folder = self.folder(place);
        let state = &mut self.folders[folder];
        ensure(state.cluster == cluster || state.term == 0, Rule::ClustersApart, || {
            format!("node {place} has voted in one cluster and is admitted to another with the same folder")
        })?;
        state.cluster = cluster;
        Ok(())
    }

    /// The data folder of a node was wiped, and a new one replaces it.
    pub(crate) fn on_wiped(&mut self, place: NodeId) {
        self.current[at(place)] = self.folders.len();
        self.folders.push(FolderState::default());
    }

    /// The data folder of a node was wiped, and the node continues as if nothing had happened.
    pub(crate) fn on_wiped_unnoticed(&mut self, place: NodeId) -> Result<(), Violation> {
        let folder = self.folder(place);
        let cluster = self.folders[folder].cluster;
        self.folders[folder] = FolderState { cluster, disk: Shadow::default(), ..FolderState::default() };
        self.check_durable(cluster)
    }

    /// Whether the first configuration of a cluster is committed.
    pub(crate) fn has_membership(&self, cluster: usize) -> bool {
        !self.histories[cluster].memberships.is_empty()
    }

    /// The configurations of a cluster that may apply: the newest committed one, and those after it.
    pub(crate) fn memberships_in_force(&self, cluster: usize) -> impl Iterator<Item = &Membership> {
        let ClusterHistory { memberships, proposed, .. } = &self.histories[cluster];
        memberships.last().into_iter().chain(proposed).map(|(_, membership)| membership)
    }

    /// What a node saves as a snapshot.
    pub(crate) fn check_saved(&self, place: NodeId, snapshot: &SnapshotMeta) -> Result<(), Violation> {
        self.history(self.folder(place)).check_snapshot(place, snapshot)
    }

    /// The last committed entry is on the disks of a quorum of the configuration that committed it.
    pub(super) fn check_quorum_of(&self, deciders: &Membership, index: Index, term: Term) -> Result<(), Violation> {
        let holds = |folder: FolderId| self.folders.get(folder).is_some_and(|state| state.disk.has(index, term));
        ensure(is_quorum(deciders, holds), Rule::DurableQuorum, || {
            let holders: Vec<_> = (0..self.folders.len()).filter(|folder| holds(*folder)).map(incarnation).collect();
            format!(
                "entry {index} of term {term} is committed and on the disks of {holders:?}; \
                 it needs a quorum of {deciders:?}"
            )
        })
    }

    /// A leader was elected by a quorum of voters. `newest` is the index of the configuration in which it won.
    pub(super) fn check_election(
        &self,
        folder: FolderId,
        core: &Core,
        newest: Index,
        term: Term,
    ) -> Result<(), Violation> {
        let id = core.id();
        let membership = &membership_when_begun(core, newest);
        let names = |it: &Membership| it.is_voter(id) && it.member(id).and_then(folder_of) == Some(folder);
        // A voter that an uncommitted configuration removes may be the only node that has it.
        let is_removed = || {
            if newest <= core.commit_index() {
                return false;
            }
            membership_before(core, newest).is_some_and(|(_, before)| names(&before))
        };
        let is_voter = names(membership) || is_removed();
        ensure(is_voter, Rule::ElectedByVoters, || {
            format!(
                "node {id} leads term {term} with the folder {}, which is not a voter of {membership:?}",
                folder + 1
            )
        })?;
        let votes = &self.history(folder).votes;
        let elects = |voter: FolderId| votes.get(&(voter, term)) == Some(&folder);
        ensure(is_quorum(membership, elects), Rule::ElectedByVoters, || {
            let voters: Vec<_> = votes.iter().filter(|((_, of), vote)| *of == term && **vote == folder).collect();
            format!("node {id} leads term {term} with the votes {voters:?}; it needs a quorum of {membership:?}")
        })
    }

    /// A node appends an entry to its log.
    pub(super) fn check_entry(
        &mut self,
        folder: FolderId,
        core: &Core,
        index: Index,
        entry: &Entry,
    ) -> Result<(), Violation> {
        let cluster = self.folders[folder].cluster;
        let id = core.id();
        let apart = match &entry.payload {
            Payload::Blank => true,
            Payload::Command(command) => {
                Put::parse(command).is_none_or(|put| (put.key >= KEYS_OF_SECOND_CLUSTER) == (cluster == 1))
            }
            Payload::Membership(membership) => membership.cluster_id == Some(cluster_id(cluster)),
        };
        ensure(apart, Rule::ClustersApart, || {
            format!("node {id} of cluster {cluster} has an entry {index} of another cluster: {:?}", entry.payload)
        })?;
        let Some(membership) = membership_in(entry) else { return Ok(()) };
        let history = self.history_mut(folder);
        if index > history.committed.len() as u64 {
            history.proposed.push((index, membership.clone()));
        }
        let Some((before, old)) = membership_before(core, index) else { return Ok(()) };
        if let Some((one, other)) = disjoint_quorums(&old, membership) {
            let what =
                format!("{one:?} can decide by {old:?} (entry {before}), {other:?} by {membership:?} (entry {index})");
            return Err(Violation::new(Rule::OneChange, what));
        }
        if core.role() != RaftRole::Leader || entry.term != core.term() {
            return Ok(());
        }
        let commit = core.commit_index();
        ensure(before <= commit, Rule::OneChange, || {
            format!("leader {id} appends the configuration {index} although {before} is not committed")
        })?;
        // A committed joint configuration has only one successor, whichever leader appends it.
        let term = core.entry(commit).map(|entry| entry.term);
        let is_ready = old.is_joint() || term.is_none_or(|term| term == core.term());
        ensure(is_ready, Rule::OneChange, || {
            format!(
                "leader {id} of term {} appends the configuration {index} and has committed nothing of its term",
                core.term()
            )
        })
    }

    /// A node uses the newest configuration in its log.
    pub(super) fn check_membership(&self, folder: FolderId, core: &Core, effects: &Effects) -> Result<(), Violation> {
        let index = core.membership_index();
        let newest = self.folders[folder].newest_membership;
        let in_snapshot = core.snapshot().map_or(0, |snapshot| snapshot.last_index);
        let fits = if newest > in_snapshot { index == newest } else { index <= in_snapshot.max(newest) };
        ensure(fits, Rule::NewestConfiguration, || {
            format!("node {} goes by the configuration of entry {index}; the newest one is in {newest}", core.id())
        })?;
        if effects.persist.is_none() || index <= core.base_index() {
            return Ok(());
        }
        let said = core.entry(index).and_then(membership_in);
        ensure(said.is_none_or(|said| said == core.membership()), Rule::NewestConfiguration, || {
            format!("node {} goes by {:?}; entry {index} says {said:?}", core.id(), core.membership())
        })
    }
}
