//! The states of the search: three nodes, three binaries, and one call to which they may give either of two results.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::rc::Rc;
use std::sync::Arc;

use crate::rsm::checks::tally::{Rollout, tally_check};
use crate::rsm::guard::Guard;
use crate::rsm::guard::release::Release;
use crate::rsm::guard::standing::Standing;
use crate::rsm::log::decision::CheckResult;
use crate::rsm::machine::digest::{DIGEST_FORMAT, Sums, mix};
use crate::services::raft::{Index, MarkDigests, Membership, NodeId, NodeReport};
use crate::services::rsm::NodeStanding;

/// The index of every check. Only its order against a snapshot matters, so one number keeps the states finite.
pub(super) const CHECK: Index = 2;

pub(super) const NODES: [usize; 3] = [0, 1, 2];

/// What the search explores.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// What the careless binary changes.
    pub changed: Changed,
    /// Whether the first binary gives another result on one node than on the others.
    pub is_first_flaky: bool,
    /// A deliberate bug.
    pub bug: Option<GuardBug>,
}

/// Where the result of the call shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changed {
    /// In the digest of the replies.
    Reply,
    /// In the digest of the state.
    State,
}

/// Each of these takes a part of a rule out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardBug {
    /// Rule 1: binaries come into force although a check has outvoted them.
    OutvotedComeIntoForce,
    /// Rule 2: a quorum on trial outvotes the nodes in force.
    QuorumAlwaysDecides,
    /// Rule 2: a node on trial gives a backup that no check has compared.
    BackupBeforeCheck,
    /// Rule 2: a node on trial takes a snapshot that no check has compared.
    SnapshotBeforeCheck,
    /// Rule 3: outvoted nodes confirm each other.
    OutvotedDecide,
    /// Rule 3: a node does not compare itself with the checks that it has missed.
    MissedChecksIgnored,
    /// Rule 4: what a binary on trial has recorded binds the next one.
    TrialBinds,
    /// As in 0.1.5, a check upholds the binary that has been in its directory for the longest time.
    Ages,
}

/// Each can come into force. With the careless one in force, the other two are careless releases of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Binary {
    First,
    Careless,
    Harmless,
}

pub(super) const BINARIES: [Binary; 3] = [Binary::First, Binary::Careless, Binary::Harmless];

/// A result of the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Value {
    Old,
    New,
}

/// A [`Guard`] in the table of the [`Model`], so that a state is small. The default is that of a new process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct GuardId(u8);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Node {
    pub(super) binary: Binary,
    pub(super) process: Process,
    /// `None` until it has applied the call.
    pub(super) value: Option<Value>,
    pub(super) guard: GuardId,
    pub(super) snapshot: Snapshot,
    /// Whether a flaky binary gives the new result here.
    pub(super) is_odd: bool,
    /// How many nodes have had their binaries for longer. Only [`GuardBug::Ages`] counts this.
    pub(super) juniority: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Process {
    Running(Checked),
    /// With its applied marker, unless that is lost.
    Stopped(Option<Marker>),
}

/// How far checks have compared what a process has made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Checked {
    NotTheCall,
    TheCall,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Marker {
    /// Whether the next binary must have the same result.
    pub(super) binds: bool,
    /// Whether it has a difference, and the log has a later agreement about the state.
    pub(super) is_behind: bool,
}

/// The newest snapshot of a node. One from after the call has that node's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Snapshot {
    BeforeTheCall,
    AfterTheCall,
    /// The node has given up the snapshot that it kept.
    AfterTheDifference,
}

impl Snapshot {
    pub(super) fn index(self) -> Index {
        match self {
            Self::BeforeTheCall => 0,
            Self::AfterTheCall => CHECK - 1,
            Self::AfterTheDifference => CHECK + 1,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Call {
    NotMade,
    /// A node on trial has answered it, or one of several binaries in force that differ.
    Unprotected,
    AnsweredInForce(Value),
    Protected(Value),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) nodes: [Node; 3],
    /// By binary.
    pub(super) in_force: [bool; 3],
    pub(super) call: Call,
    /// The result on which a check has last agreed.
    pub(super) agreed: Option<Value>,
    /// By value: what the disputes about replies in the log leave in a node that replays them.
    pub(super) after_disputes: [GuardId; 2],
    /// Whether a node could have given a backup or a snapshot that contradicts the reply, and without a warning.
    pub(super) has_passed_on_other: bool,
    /// Whether a node has given up its kept snapshot, or an operator has accepted a difference. That ends the
    /// protection.
    pub(super) has_given_up: bool,
}

impl World {
    /// The same state with its nodes in a fixed order.
    pub(super) fn sorted(mut self) -> Self {
        self.nodes.sort_unstable();
        self
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        matches!(self.nodes[node].process, Process::Running(_))
    }

    /// Whether a node runs, and has applied the log.
    pub(super) fn is_current(&self, node: usize) -> bool {
        self.is_running(node) && (self.call == Call::NotMade || self.nodes[node].value.is_some())
    }
}

/// What a node tells the leader about a check.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Report {
    pub(super) binary: Binary,
    pub(super) value: Value,
    pub(super) standing: Standing,
}

/// A scenario, and tables that spare the search from computing anything twice.
pub(super) struct Model {
    pub(super) scenario: Scenario,
    guards: Vec<Guard>,
    /// By the bits of the binaries in force.
    releases: Vec<Release>,
    results: HashMap<(usize, [Option<Report>; 3]), Rc<CheckResult>, QuickHash>,
}

impl Model {
    pub(super) fn new(scenario: Scenario) -> Self {
        let release = |bits: u64| Release::Named(Arc::new((0..3).filter(|binary| bits >> binary & 1 == 1).collect()));
        let releases = (0..8).map(release).collect();
        Self { scenario, guards: vec![Guard::default()], releases, results: HashMap::default() }
    }

    /// All nodes have just started with the first binary, which is in force.
    pub(super) fn first_world(&self) -> World {
        let node = |id| Node { is_odd: self.scenario.is_first_flaky && id == 0, ..Node::empty(Binary::First) };
        World {
            nodes: NODES.map(node),
            in_force: [true, false, false],
            call: Call::NotMade,
            agreed: None,
            after_disputes: Default::default(),
            has_passed_on_other: false,
            has_given_up: false,
        }
    }

    pub(super) fn has_bug(&self, bug: GuardBug) -> bool {
        self.scenario.bug == Some(bug)
    }

    /// The result that a binary gives to the call on a node.
    pub(super) fn value_of(binary: Binary, is_odd: bool) -> Value {
        let is_new = match binary {
            Binary::First => is_odd,
            Binary::Careless => true,
            Binary::Harmless => false,
        };
        if is_new { Value::New } else { Value::Old }
    }

    /// The result of the release in force. `None` if its binaries differ, or one is flaky.
    pub(super) fn value_in_force(world: &World) -> Option<Value> {
        let binaries = BINARIES.into_iter().filter(|binary| world.in_force[*binary as usize]);
        let mut values = binaries.flat_map(|binary| world.nodes.map(|node| Self::value_of(binary, node.is_odd)));
        let first = values.next()?;
        if values.all(|value| value == first) { Some(first) } else { None }
    }

    pub(super) fn release(&self, in_force: [bool; 3]) -> &Release {
        &self.releases[bits(in_force)]
    }

    pub(super) fn guard(&self, id: GuardId) -> &Guard {
        &self.guards[usize::from(id.0)]
    }

    pub(super) fn standing(&self, node: &Node) -> Standing {
        self.guard(node.guard).standing()
    }

    pub(super) fn intern(&mut self, guard: Guard) -> GuardId {
        let known = self.guards.iter().position(|known| *known == guard);
        let position = known.unwrap_or(self.guards.len());
        if known.is_none() {
            self.guards.push(guard);
        }
        GuardId(u8::try_from(position).expect("a guard has few states"))
    }

    /// What the leader makes of these reports, which are those of a quorum.
    pub(super) fn tally(&mut self, in_force: [bool; 3], reports: [Option<Report>; 3]) -> Rc<CheckResult> {
        let key = (bits(in_force), reports);
        if let Some(known) = self.results.get(&key) {
            return known.clone();
        }
        let mut reports = self.node_reports(reports);
        for report in reports.values_mut() {
            if self.has_bug(GuardBug::OutvotedDecide) && report.standing == Some(NodeStanding::Outvoted) {
                report.standing = Some(NodeStanding::Disputed);
            }
        }
        let by_quorum = self.has_bug(GuardBug::QuorumAlwaysDecides);
        let release = if by_quorum { &Release::Unnamed } else { self.release(in_force) };
        let tally = tally_check(&reports, &membership(), CHECK, Rollout { release, has_table: &|_, _| false });
        let result = Rc::new(tally.expect("a quorum has reported").result);
        self.results.insert(key, result.clone());
        result
    }

    pub(super) fn node_reports(&self, reports: [Option<Report>; 3]) -> BTreeMap<NodeId, NodeReport> {
        let node_report = |Report { binary, value, standing }| {
            let mut report = NodeReport::default();
            report.binary = Some(binary as u64);
            report.digests = Some(self.digests(value));
            report.standing = Some(standing.reported());
            report.is_in_doubt = standing.is_in_doubt();
            report
        };
        (1..).zip(reports).filter_map(|(id, report)| Some((id, node_report(report?)))).collect()
    }

    /// The digests of a node with this result.
    pub(super) fn digests(&self, value: Value) -> MarkDigests {
        let (replies, state) = match self.scenario.changed {
            Changed::Reply => (value, Value::Old),
            Changed::State => (Value::Old, value),
        };
        let mut digests = MarkDigests::of_replies(DIGEST_FORMAT, CHECK, sums(replies));
        digests.state = Some(sums(state));
        digests
    }
}

impl Node {
    /// A node that has just started with an empty directory.
    pub(super) fn empty(binary: Binary) -> Self {
        Self {
            binary,
            process: Process::Running(Checked::NotTheCall),
            value: None,
            guard: GuardId::default(),
            snapshot: Snapshot::BeforeTheCall,
            is_odd: false,
            juniority: 0,
        }
    }
}

/// The standard hasher would take most of the search's time, since a state has many fields of one byte.
pub(super) type QuickHash = BuildHasherDefault<QuickHasher>;

#[derive(Default)]
pub(super) struct QuickHasher(u64);

impl Hasher for QuickHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u8(*byte);
        }
    }

    fn write_u8(&mut self, value: u8) {
        self.write_usize(value.into());
    }

    fn write_usize(&mut self, value: usize) {
        self.0 = (self.0.rotate_left(5) ^ value as u64).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    fn finish(&self) -> u64 {
        mix(self.0)
    }
}

pub(super) fn membership() -> Membership {
    Membership::from_voters(1..=3)
}

pub(super) fn sums(value: Value) -> Sums {
    Sums::from([("call".to_owned(), value as u32)])
}

fn bits(in_force: [bool; 3]) -> usize {
    in_force.iter().rev().fold(0, |bits, is_in_force| 2 * bits + usize::from(*is_in_force))
}
