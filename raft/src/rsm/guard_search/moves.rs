//! What can happen in a state. The moves stand in for the log, the disks and the tasks of the nodes. Each decision in
//! them is made by the function that a node calls.

use super::Violation;
use super::world::{
    BINARIES, Binary, CHECK, Call, Changed, Checked, GuardBug, GuardId, Marker, Model, NODES, Node, Process, Report,
    Snapshot, Value, World, membership, sums,
};
use crate::rsm::checks::tracker::CheckState;
use crate::rsm::guard::Findings;
use crate::rsm::guard::comeback::binds_next_binary;
use crate::rsm::guard::differences::{Compared, Difference};
use crate::rsm::guard::dispute::{Dispute, Side};
use crate::rsm::guard::release::Release;
use crate::rsm::guard::standing::{Onset, Standing};
use crate::rsm::log::decision::{CheckResult, Comparison};

/// Any node may win an election, so a move that needs a leader names one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Move {
    /// The leader applies and answers the call.
    Call {
        leader: usize,
    },
    Apply(usize),
    /// All nodes that have applied the log report in time, except `late`.
    Check {
        late: Option<usize>,
    },
    /// The leader writes the next binaries in force.
    NameBinaries,
    Snapshot(usize),
    /// The node stops with its marker up to date.
    Stop(usize),
    /// The marker lacks the call.
    Crash(usize),
    LoseMarker(usize),
    /// An upgrade, a rollback or a plain restart.
    Start(usize, Binary),
    /// The node starts with an empty directory, and gets the leader's snapshot and log.
    Wipe {
        node: usize,
        binary: Binary,
        leader: usize,
    },
}

impl Model {
    /// The moves to try. [`Model::make`] knows which of them are possible.
    pub(super) fn moves(&self, world: &World) -> Vec<Move> {
        let mut moves = vec![Move::Check { late: None }];
        // A third release would begin as the second has.
        if world.in_force[Binary::First as usize] {
            moves.push(Move::NameBinaries);
        }
        // Nothing happens in a cluster without a quorum, so two nodes may as well stop and start one after the other.
        let may_stop = NODES.iter().all(|node| world.is_running(*node));
        for node in NODES {
            if world.is_running(node) {
                moves.extend([Move::Call { leader: node }, Move::Apply(node), Move::Check { late: Some(node) }]);
                moves.push(Move::Snapshot(node));
                if may_stop {
                    moves.extend([Move::Stop(node), Move::Crash(node)]);
                }
                continue;
            }
            // A lost marker and a rollback invert ages too. Without them, the search shows that a wipe is enough.
            let counts_ages = self.has_bug(GuardBug::Ages);
            if !counts_ages {
                moves.push(Move::LoseMarker(node));
            }
            for binary in BINARIES {
                if counts_ages && binary < world.nodes[node].binary {
                    continue;
                }
                moves.push(Move::Start(node, binary));
                moves.extend(NODES.map(|leader| Move::Wipe { node, binary, leader }));
            }
        }
        moves
    }

    /// The state after a move. `None` if the move is not possible.
    pub(super) fn make(&mut self, mut world: World, next: Move) -> Result<Option<World>, Violation> {
        let before = world;
        let is_possible = match next {
            Move::Call { leader } => self.call(&mut world, leader),
            Move::Apply(node) => self.apply(&mut world, node),
            Move::Check { late } => self.check(&mut world, late),
            Move::NameBinaries => self.name_binaries(&mut world),
            Move::Snapshot(node) => self.snapshot(&mut world, node),
            Move::Stop(node) => self.stop(&mut world, node, true),
            Move::Crash(node) => self.stop(&mut world, node, false),
            Move::LoseMarker(node) => lose_marker(&mut world.nodes[node]),
            Move::Start(node, binary) => self.start(&mut world, node, binary),
            Move::Wipe { node, binary, leader } => self.wipe(&mut world, node, binary, leader),
        };
        if !is_possible {
            return Ok(None);
        }
        self.note_copies(&mut world);
        check_properties(&before, &world)?;
        Ok(Some(world))
    }

    fn call(&mut self, world: &mut World, leader: usize) -> bool {
        let has_quorum = NODES.iter().filter(|node| world.is_running(**node)).count() >= 2;
        if world.call != Call::NotMade || !has_quorum {
            return false;
        }
        let is_in_force = world.in_force[world.nodes[leader].binary as usize];
        world.call = match Self::value_in_force(world) {
            Some(value) if is_in_force => Call::AnsweredInForce(value),
            Some(_) | None => Call::Unprotected,
        };
        self.apply(world, leader)
    }

    fn apply(&mut self, world: &mut World, id: usize) -> bool {
        let node = &mut world.nodes[id];
        if world.call == Call::NotMade || node.value.is_some() {
            return false;
        }
        node.value = Some(Self::value_of(node.binary, node.is_odd));
        self.replay_disputes(world, id);
        self.compare_with_missed_check(world, id);
        true
    }

    /// A node that runs the call again meets all results about replies, and exits if a quorum has others.
    fn replay_disputes(&self, world: &mut World, id: usize) {
        let node = &mut world.nodes[id];
        if self.scenario.changed != Changed::Reply {
            return;
        }
        let Some(value) = node.value else { return };
        match world.agreed {
            Some(agreed) if agreed != value => exit(node),
            Some(_) => {}
            None => node.guard = world.after_disputes[value as usize],
        }
    }

    fn compare_with_missed_check(&mut self, world: &mut World, id: usize) {
        let node = &mut world.nodes[id];
        let (Some(value), Some(agreed)) = (node.value, world.agreed) else { return };
        if self.scenario.changed == Changed::Reply || self.has_bug(GuardBug::MissedChecksIgnored) {
            return;
        }
        let state = Difference::find(CHECK, Comparison::Agreed { nodes: Vec::new(), sums: sums(agreed) }, &sums(value));
        let findings = Findings { check: CHECK, replies: Compared::Equal, state, rows: Compared::Not };
        let has_checked_binary =
            node.process == Process::Running(Checked::TheCall) || self.standing(node) == Standing::Agrees;
        node.guard = self.note(node.guard, findings, has_checked_binary);
    }

    fn note(&mut self, guard: GuardId, findings: Findings, has_checked_binary: bool) -> GuardId {
        let mut guard = self.guard(guard).clone();
        guard.note_check(findings, Onset::Check(CHECK), has_checked_binary);
        self.intern(guard)
    }

    fn report(&self, node: &Node) -> Report {
        Report { binary: node.binary, value: node.value.unwrap_or(Value::Old), standing: self.standing(node) }
    }

    fn check(&mut self, world: &mut World, late: Option<usize>) -> bool {
        let takes_part = NODES.map(|id| world.is_current(id) && late != Some(id));
        let reporting_count = NODES.into_iter().filter(|id| takes_part[*id]).count();
        if reporting_count < 2 {
            return false;
        }
        let reports = NODES.map(|id| takes_part[id].then(|| self.report(&world.nodes[id])));
        let result = self.tally(self.upheld_binaries(world, takes_part), reports);
        if world.call != Call::NotMade {
            self.append_result(world, &result, reports);
        }
        let checked = if world.call == Call::NotMade { Checked::NotTheCall } else { Checked::TheCall };
        for id in NODES {
            if !world.is_current(id) {
                continue;
            }
            let node = &mut world.nodes[id];
            if result.state.is_some() {
                node.process = Process::Running(checked);
            }
            match self.findings(&result, node.value.unwrap_or(Value::Old)) {
                Some(findings) => node.guard = self.note(node.guard, findings, result.state.is_some()),
                None => exit(node),
            }
        }
        true
    }

    /// The binaries that the leader takes to be in force.
    fn upheld_binaries(&self, world: &World, takes_part: [bool; 3]) -> [bool; 3] {
        if !self.has_bug(GuardBug::Ages) {
            return world.in_force;
        }
        let nodes = NODES.iter().filter(|id| takes_part[**id]).map(|id| &world.nodes[*id]);
        let oldest = nodes.filter(|node| !self.standing(node).is_in_doubt()).min_by_key(|node| node.juniority);
        BINARIES.map(|binary| oldest.is_some_and(|node| node.binary == binary))
    }

    /// Notes what a result means for the call, and for the nodes that will meet it later.
    fn append_result(&mut self, world: &mut World, result: &CheckResult, reports: [Option<Report>; 3]) {
        let mut in_force = reports.iter().flatten().filter(|report| world.in_force[report.binary as usize]).peekable();
        if let Call::AnsweredInForce(value) = world.call
            && in_force.peek().is_some()
            && in_force.all(|report| !report.standing.is_in_doubt() && report.value == value)
            && world.agreed.is_none_or(|agreed| agreed == value)
        {
            world.call = Call::Protected(value);
        }
        let comparison =
            if self.scenario.changed == Changed::Reply { Some(&result.replies) } else { result.state.as_ref() };
        let Some(Comparison::Agreed { sums: agreed, .. }) = comparison else {
            if self.scenario.changed == Changed::Reply {
                for value in [Value::Old, Value::New] {
                    let findings = self.findings(result, value).expect("no node exits in a dispute");
                    world.after_disputes[value as usize] =
                        self.note(world.after_disputes[value as usize], findings, false);
                }
            }
            return;
        };
        let agreed = if *agreed == sums(Value::Old) { Value::Old } else { Value::New };
        world.agreed = Some(agreed);
        if matches!(world.call, Call::AnsweredInForce(answered) if answered != agreed) {
            world.call = Call::Unprotected;
        }
        world.after_disputes = Default::default();
        for node in &mut world.nodes {
            if let Process::Stopped(Some(marker)) = &mut node.process {
                marker.is_behind = node.guard != GuardId::default();
            }
        }
    }

    /// How a node with this value compares with a result. `None` if it must exit.
    fn findings(&self, result: &CheckResult, value: Value) -> Option<Findings> {
        let own = self.digests(value);
        let replies = match &result.replies {
            Comparison::Agreed { sums, .. } if *sums != own.replies => return None,
            Comparison::Agreed { .. } => Compared::Equal,
            Comparison::Disputed { field, upheld } => {
                let side = Side::new(&own.replies, upheld.as_ref());
                Compared::Differs(Dispute { check: CHECK, field: field.clone(), side, refusals: None })
            }
        };
        let states = result.state.clone().zip(own.state);
        let state = states.map_or(Compared::Not, |(result, own)| Difference::find(CHECK, result, &own));
        Some(Findings { check: CHECK, replies, state, rows: Compared::Not })
    }

    fn name_binaries(&self, world: &mut World) -> bool {
        if !NODES.iter().all(|id| world.is_running(*id) && !world.in_force[world.nodes[*id].binary as usize]) {
            return false;
        }
        let mut reports = world.nodes.map(|node| self.report(&node));
        for report in &mut reports {
            if self.has_bug(GuardBug::OutvotedComeIntoForce) && report.standing.is_outvoted() {
                report.standing = Standing::Agrees;
            }
        }
        let next = self.release(world.in_force).next(&self.node_reports(reports.map(Some)), &membership());
        let Some(binaries) = next else { return false };
        world.in_force = BINARIES.map(|binary| binaries.contains(&(binary as u64)));
        // The last node in force has gone before a check has covered its reply.
        if matches!(world.call, Call::AnsweredInForce(_)) {
            world.call = Call::Unprotected;
        }
        true
    }

    /// Whether the nodes in force may yet outvote what a node has, since no check has compared it.
    fn lacks_comparison(&self, world: &World, node: &Node) -> bool {
        self.release(world.in_force).ranks_above(node.binary as u64)
            && node.process != Process::Running(Checked::TheCall)
    }

    fn replies(&self, world: &World) -> CheckState {
        if self.scenario.changed == Changed::State || world.agreed.is_some() {
            CheckState::Confirmed
        } else if world.after_disputes == [GuardId::default(); 2] {
            CheckState::Unchecked
        } else {
            CheckState::Disputed
        }
    }

    fn snapshot(&self, world: &mut World, id: usize) -> bool {
        let node = world.nodes[id];
        let must_wait = self.lacks_comparison(world, &node) && !self.has_bug(GuardBug::SnapshotBeforeCheck);
        if node.value.is_none() || self.replies(world) != CheckState::Confirmed || must_wait {
            return false;
        }
        let standing = self.standing(&node);
        if standing.keeps_snapshot(node.snapshot.index()) {
            // It does so only up to a bound.
            world.has_given_up = true;
        }
        let is_after_difference = standing.is_in_doubt() || node.snapshot == Snapshot::AfterTheDifference;
        world.nodes[id].snapshot =
            if is_after_difference { Snapshot::AfterTheDifference } else { Snapshot::AfterTheCall };
        true
    }

    fn stop(&self, world: &mut World, id: usize, is_clean: bool) -> bool {
        let node = world.nodes[id];
        let release = if self.has_bug(GuardBug::TrialBinds) { &Release::Unnamed } else { self.release(world.in_force) };
        let is_disputed = self.replies(world) == CheckState::Disputed;
        let has_call = is_clean && node.value.is_some() && node.snapshot == Snapshot::BeforeTheCall;
        let binds = has_call && binds_next_binary(release, node.binary as u64, self.standing(&node), is_disputed);
        world.nodes[id].process = Process::Stopped(Some(Marker { binds, is_behind: false }));
        // Only the differences outlive the process.
        if self.guard(node.guard).differences().is_empty() {
            world.nodes[id].guard = GuardId::default();
        }
        true
    }

    /// Returns false if the binary refuses the directory. A real node also refuses to contradict a check in its log.
    /// That only spares it the finding here, which a node without a marker has too.
    fn start(&mut self, world: &mut World, id: usize, binary: Binary) -> bool {
        let before = world.nodes[id];
        let Process::Stopped(marker) = before.process else { return false };
        let is_new = binary != before.binary;
        let is_replayed = before.snapshot == Snapshot::BeforeTheCall;
        let value =
            if is_replayed { before.value.map(|_| Self::value_of(binary, before.is_odd)) } else { before.value };
        let saved = self.guard(before.guard).saved();
        let has_difference = !saved.is_empty();
        if marker.is_some_and(|marker| marker.binds) && value != before.value {
            return false;
        }
        let process = Process::Running(Checked::NotTheCall);
        world.nodes[id] = Node { binary, process, value, guard: GuardId::default(), ..before };
        if is_new || marker.is_none() {
            self.make_youngest(world, id);
        }
        self.replay_disputes(world, id);
        if is_new {
            self.compare_with_missed_check(world, id);
        }
        let mut guard = self.guard(world.nodes[id].guard).clone();
        guard.inherit(if is_new { saved.for_next_binary(before.snapshot.index()) } else { saved });
        world.nodes[id].guard = self.intern(guard);
        if marker.is_none_or(|marker| marker.is_behind) || !has_difference {
            self.compare_with_missed_check(world, id);
        }
        true
    }

    fn wipe(&mut self, world: &mut World, id: usize, binary: Binary, leader: usize) -> bool {
        let source = world.nodes[leader];
        let has_quorum = NODES.iter().all(|other| *other == id || world.is_running(*other));
        if leader == id || !has_quorum || !world.is_current(leader) || self.withholds_snapshot(&source) {
            return false;
        }
        world.nodes[id] = Node { is_odd: world.nodes[id].is_odd, ..Node::empty(binary) };
        self.make_youngest(world, id);
        if source.snapshot != Snapshot::BeforeTheCall {
            world.nodes[id].value = source.value;
            world.nodes[id].snapshot = Snapshot::AfterTheCall;
            self.compare_with_missed_check(world, id);
        }
        true
    }

    fn withholds_snapshot(&self, node: &Node) -> bool {
        let has_snapshot = node.snapshot != Snapshot::BeforeTheCall;
        has_snapshot && self.standing(node).outvoted_from().is_some_and(|from| node.snapshot.index() >= from)
    }

    fn make_youngest(&self, world: &mut World, id: usize) {
        if self.has_bug(GuardBug::Ages) {
            world.nodes[id].juniority = u8::MAX;
            let before = world.nodes.map(|node| node.juniority);
            for node in &mut world.nodes {
                node.juniority = before.iter().map(|other| u8::from(*other < node.juniority)).sum();
            }
        }
    }

    /// Notes the backups and snapshots that the nodes would give now. They change no node, so they need no moves.
    fn note_copies(&self, world: &mut World) {
        let (Call::AnsweredInForce(answered) | Call::Protected(answered)) = world.call else {
            world.has_passed_on_other = false;
            return;
        };
        for node in world.nodes {
            let (Process::Running(_), Some(value)) = (node.process, node.value) else { continue };
            // A backup from a node in a dispute comes with a warning.
            let is_vouched_for = !self.lacks_comparison(world, &node) || self.has_bug(GuardBug::BackupBeforeCheck);
            let gives_backup = is_vouched_for && !self.standing(&node).is_in_doubt();
            let gives_snapshot = node.snapshot != Snapshot::BeforeTheCall && !self.withholds_snapshot(&node);
            world.has_passed_on_other |= value != answered && (gives_backup || gives_snapshot);
        }
    }
}

/// A node whose replies differ from agreed ones exits, and withdraws its marker.
fn exit(node: &mut Node) {
    node.process = Process::Stopped(None);
    node.guard = GuardId::default();
}

fn lose_marker(node: &mut Node) -> bool {
    exit(node);
    true
}

fn check_properties(before: &World, after: &World) -> Result<(), Violation> {
    if after.has_given_up {
        return Ok(());
    }
    if let Call::Protected(value) = after.call {
        if after.agreed.is_some_and(|agreed| agreed != value) {
            return Err(Violation::ProtectedReplyChanged);
        }
        if after.has_passed_on_other {
            return Err(Violation::OutvotedDataPassedOff);
        }
    }
    if before.agreed.is_some() && after.agreed != before.agreed {
        return Err(Violation::CheckWasNotFinal);
    }
    Ok(())
}
