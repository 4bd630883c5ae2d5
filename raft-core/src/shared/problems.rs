//! The problems of a node, for the log, the status and the health checks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use traitwire::sync::Mutex;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::services::raft::NodeId;
use crate::storage::{StorageError, at_byte};

/// A problem with a changing text is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(2);
/// The same for a problem of the state machine, whose text names an index.
const MACHINE_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How many texts of a problem are remembered, so that each is logged once even if they alternate.
const LOGGED_MAX: usize = 16;

/// The kind of a problem. A node has at most one of each. The first one is the most important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// The node's log contradicts what its leader has committed.
    Contradiction,
    /// The node is not a member of its cluster any more.
    Expelled,
    /// Members of its cluster say that the node is not one of them.
    Refused,
    /// The node that this one reaches at the URL of a peer belongs to another cluster.
    OtherCluster(NodeId),
    /// The node waits to become a member.
    Waiting,
    /// Another node has lost data that it had acknowledged.
    LostData(NodeId),
}

impl ProblemKind {
    /// Whether the problem is logged as an error rather than a warning, because it usually needs an operator. `Refused`
    /// also clears by itself, once the node knows a leader.
    fn is_error(self) -> bool {
        match self {
            Self::Contradiction | Self::Expelled | Self::Refused | Self::OtherCluster(_) => true,
            Self::Waiting | Self::LostData(_) => false,
        }
    }

    /// Whether the problem concerns the whole node. With a wrong URL for one peer, it still works with the others.
    fn is_own(self) -> bool {
        match self {
            Self::Contradiction | Self::Expelled | Self::Refused | Self::Waiting => true,
            Self::OtherCluster(_) | Self::LostData(_) => false,
        }
    }
}

/// The kind of a problem of the state machine. The node takes part all the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineProblem {
    /// Nodes of the configuration that are not members run another cluster.
    ForeignPeers,
    /// A command has panicked, and the node waits for the others.
    Panic,
    /// A consistency check has found different replies or states.
    ConsistencyCheck,
    /// An upgrade method of this binary has panicked.
    FailedUpgrade,
    /// The disk is full. This names the revision of the node, and the room that it needs.
    MissingRoom,
    /// The last snapshot could not be saved, or its rows could not be flushed.
    Snapshot,
    /// Changed rows could not be spilled, so the node applies no entries.
    Spill,
    /// Such writes, or compactions, keep failing. The node hands over if it leads, and is not ready.
    FailingDisk,
    /// Such writes do not end, and commands wait for them. The node hands over if it leads.
    WriteStall,
    /// The state machine cannot restore the snapshot of the leader.
    RefusedSnapshot,
    /// A file is damaged, and not replaced yet.
    Damage,
    /// Rows cannot be read. Only another node has them.
    Rows,
    /// Rows are intact, and do not fit their type.
    UnreadableRows,
    /// The log has no space for entries.
    Disk,
    /// A write to the log does not return.
    Stalled,
    /// The quota or the disk leaves room only for commands that free space.
    Space,
    /// Timers or tasks wait, because they would fill the memory.
    Backpressure,
    /// Timers have panicked, or have returned an error.
    FailedTimers,
    /// Tasks have failed, keep failing or pile up.
    Tasks,
    /// The leader does not keep up with the timers.
    OverdueTimers,
    /// The date stands still, because a clock was ahead.
    Date,
    /// An operator has paused a command.
    Paused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Node(ProblemKind),
    Machine(MachineProblem),
    /// The `while_leading` task with this number keeps failing.
    Leading(u64),
    Application(&'static str),
}

/// The problem of one `while_leading` task. It ends when this is dropped.
#[derive(Debug)]
pub struct LeadingProblem<'a> {
    problems: &'a Problems,
    id: NodeId,
    kind: Kind,
}

impl<'a> LeadingProblem<'a> {
    pub fn new(problems: &'a Problems, id: NodeId) -> Self {
        let number = problems.leading_count.fetch_add(1, Ordering::Relaxed);
        Self { problems, id, kind: Kind::Leading(number) }
    }

    pub fn set(&self, text: Option<String>) {
        self.problems.add_or_remove(self.id, self.kind, text);
    }
}

impl Drop for LeadingProblem<'_> {
    fn drop(&mut self) {
        self.set(None);
    }
}

/// The current problems of a node. Each is logged when it begins, and when its text changes.
#[derive(Debug, Default)]
pub struct Problems {
    current: Mutex<BTreeMap<Kind, Problem>>,
    /// Whether a task repairs damage.
    has_repair_task: AtomicBool,
    damage_found: Notify,
    damage_count: AtomicU64,
    /// Gives each [`LeadingProblem`] its number.
    leading_count: AtomicU64,
}

#[derive(Debug)]
struct Problem {
    text: String,
    /// The texts that were logged, newest first.
    logged: Vec<String>,
    logged_at: Instant,
}

impl Problems {
    /// Reports a problem, which replaces another one of its kind.
    pub fn report(&self, id: NodeId, kind: ProblemKind, text: String) {
        self.add(id, Kind::Node(kind), text);
    }

    /// Reports a problem of the state machine, or that it is over.
    #[doc(hidden)]
    pub fn set(&self, id: NodeId, kind: MachineProblem, text: Option<String>) {
        self.add_or_remove(id, Kind::Machine(kind), text);
    }

    /// Reports a problem of the application under a name of its choice, or that it is over. It shows in the log, the
    /// status and the metrics.
    pub fn set_named(&self, id: NodeId, name: &'static str, text: Option<String>) {
        self.add_or_remove(id, Kind::Application(name), text);
    }

    fn add_or_remove(&self, id: NodeId, kind: Kind, text: Option<String>) {
        if let Some(text) = text {
            self.add(id, kind, text);
        } else {
            self.current.lock().remove(&kind);
        }
    }

    #[doc(hidden)]
    pub fn has(&self, kind: MachineProblem) -> bool {
        self.current.lock().contains_key(&Kind::Machine(kind))
    }

    /// Whether the node cannot write its state, or cannot read its rows. It should not lead then, and no other node may
    /// rely on its data.
    #[doc(hidden)]
    pub fn has_disk_fault(&self) -> bool {
        self.has(MachineProblem::FailingDisk) || self.has(MachineProblem::WriteStall) || self.has(MachineProblem::Rows)
    }

    /// The problem of a disk that keeps failing, unless the node is also short of space. Callers must still reach a
    /// full cluster, to delete data.
    #[doc(hidden)]
    pub fn failing_disk_unless_full(&self) -> Option<String> {
        if self.has(MachineProblem::Space) || self.has(MachineProblem::Disk) {
            return None;
        }
        self.texts(|kind| kind == Kind::Machine(MachineProblem::FailingDisk))
    }

    /// Reports a file that cannot be read, and wakes the task that repairs it. Does nothing and returns `false` if the
    /// error is not damage, or if nobody will repair it.
    #[doc(hidden)]
    pub fn note_damage(&self, id: NodeId, error: &StorageError) -> bool {
        if !error.is_damage() || !self.has_repair_task.load(Ordering::Relaxed) {
            return false;
        }
        let damage = match error {
            StorageError::Damaged { path, offset, what, .. } => {
                format!("{} is damaged{} ({what})", path.display(), at_byte(*offset))
            }
            _ => error.to_string(),
        };
        // This logs the problem, and counts it unless damage is being repaired already.
        self.set_damage(id, MachineProblem::Damage, format!("{damage}: the node replaces the file; check its disk"));
        self.damage_found.notify_one();
        true
    }

    /// Reports damage, and counts it unless it is known.
    #[doc(hidden)]
    pub fn set_damage(&self, id: NodeId, kind: MachineProblem, text: String) {
        if !self.has(kind) {
            self.damage_count.fetch_add(1, Ordering::Relaxed);
        }
        self.set(id, kind, Some(text));
    }

    /// How many repairs have begun.
    #[doc(hidden)]
    pub fn damage_count(&self) -> u64 {
        self.damage_count.load(Ordering::Relaxed)
    }

    /// Waits until there is damage. Only the task that repairs it may call this: from the first call on,
    /// [`Problems::note_damage`] relies on that task.
    #[doc(hidden)]
    pub async fn damage(&self) {
        self.has_repair_task.store(true, Ordering::Relaxed);
        while !self.has(MachineProblem::Damage) {
            self.damage_found.notified().await;
        }
    }

    /// Sets the text of a problem. Logs it, unless that text was logged before or the problem was logged a moment ago.
    fn add(&self, id: NodeId, kind: Kind, text: String) {
        let mut problems = self.current.lock();
        let now = Instant::now();
        let mut logged = Vec::new();
        if let Some(problem) = problems.get_mut(&kind) {
            let interval = if matches!(kind, Kind::Node(_)) { LOG_INTERVAL } else { MACHINE_LOG_INTERVAL };
            let stays_quiet = problem.logged.contains(&text) || now.duration_since(problem.logged_at) < interval;
            problem.text.clone_from(&text);
            if stays_quiet {
                return;
            }
            logged = std::mem::take(&mut problem.logged);
            logged.truncate(LOGGED_MAX - 1);
        }
        logged.insert(0, text.clone());
        if matches!(kind, Kind::Node(kind) if !kind.is_error()) {
            tracing::warn!(id, "{text}");
        } else {
            tracing::error!(id, "{text}");
        }
        problems.insert(kind, Problem { logged, text, logged_at: now });
    }

    /// Removes the problem of a kind. Returns whether there was one.
    pub fn resolve(&self, kind: ProblemKind) -> bool {
        self.current.lock().remove(&Kind::Node(kind)).is_some()
    }

    /// The problem that keeps this node from taking part in its cluster.
    pub fn own(&self) -> Option<String> {
        self.texts(|kind| matches!(kind, Kind::Node(kind) if kind.is_own()))
    }

    /// The problem if the URL of this node's leader leads to another cluster. Nothing is forwarded then.
    #[doc(hidden)]
    pub fn leader_in_other_cluster(&self, leader: Option<NodeId>) -> Option<String> {
        let wanted = Kind::Node(ProblemKind::OtherCluster(leader?));
        self.texts(|kind| kind == wanted)
    }

    /// All problems as one text.
    pub fn all(&self) -> Option<String> {
        self.texts(|_| true)
    }

    /// Joins the texts of the wanted problems, the most important first. `None` if there are none.
    fn texts(&self, is_wanted: impl Fn(Kind) -> bool) -> Option<String> {
        let problems = self.current.lock();
        let texts: Vec<_> =
            problems.iter().filter(|(kind, _)| is_wanted(**kind)).map(|(_, problem)| problem.text.as_str()).collect();
        if texts.is_empty() { None } else { Some(texts.join("; ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::{MachineProblem, ProblemKind, Problems};

    #[test]
    fn a_failing_disk_is_a_fault_and_a_full_one_keeps_the_node_ready() {
        use MachineProblem::{Disk, FailingDisk, Rows, Snapshot, Space, WriteStall};
        for (kinds, has_fault, is_ready) in [
            (&[Snapshot][..], false, true),
            (&[Space, Disk], false, true),
            (&[Rows], true, true),
            (&[WriteStall], true, true),
            (&[FailingDisk, Snapshot], true, false),
            (&[FailingDisk, Space], true, true),
            (&[FailingDisk, Disk], true, true),
        ] {
            let problems = Problems::default();
            kinds.iter().for_each(|kind| problems.set(1, *kind, Some("why".to_owned())));
            let found = (problems.has_disk_fault(), problems.failing_disk_unless_full().is_none());
            assert_eq!(found, (has_fault, is_ready), "{kinds:?}");
        }
    }

    #[test]
    fn a_problem_is_there_until_it_is_resolved() {
        let problems = Problems::default();
        assert_eq!(problems.all(), None);
        problems.report(1, ProblemKind::Waiting, "waits".to_owned());
        problems.report(1, ProblemKind::Waiting, "waits for 2".to_owned());
        problems.report(1, ProblemKind::LostData(3), "node 3 has lost data".to_owned());
        problems.report(1, ProblemKind::Expelled, "expelled".to_owned());
        assert_eq!(problems.own().as_deref(), Some("expelled; waits for 2"));
        assert_eq!(problems.all().as_deref(), Some("expelled; waits for 2; node 3 has lost data"));
        assert!(problems.resolve(ProblemKind::Expelled) && !problems.resolve(ProblemKind::Expelled));
        assert_eq!(problems.own().as_deref(), Some("waits for 2"));
    }
}
