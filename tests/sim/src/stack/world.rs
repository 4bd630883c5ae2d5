//! All machines, the network between them, and their faults.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use traitwire_raft_core::core::RaftRole;
use traitwire_raft_core::services::raft::NodeId;

use super::host::{Boot, Host};
use super::log::RunLog;
use super::plan::StackPlan;
use super::program::{Node, Program};
use super::wire::Net;
use crate::network::at;
use crate::queue::Queue;
use crate::violation::{Rule, Violation, ensure};
use traitwire_testkit::disk::FaultyDisk;

/// How long a node may take to shut down, as in `serve`. Without a leader, the last one in force waits in vain for a
/// successor, for a check of its replies, and for one of its snapshot.
const STOP_MAX: Duration = Duration::from_secs(10);

/// How long a lost cluster is gone.
const OUTAGE_TIME: Duration = Duration::from_secs(5);

/// How long it may take until a node leads.
const ELECTION_MAX: Duration = Duration::from_secs(5);

/// A fault, or an action of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A process is killed, but its machine continues.
    Kill,
    /// The leader's process is killed.
    KillLeader,
    /// All processes are killed.
    KillAll,
    /// A machine loses its power.
    PowerLoss,
    /// A machine loses its power during a write.
    PowerLossAtWrite,
    /// A sync fails, and the node stops by itself.
    FailSync,
    /// A node is shut down.
    Stop,
    /// The leader is asked to hand over.
    Transfer,
    /// A node is cut off from the others, but clients reach it.
    Isolate,
    /// The same for the leader.
    IsolateLeader,
    /// The nodes are partitioned into two groups.
    Halves,
    /// Nothing gets from one node to another.
    CutOneWay,
    /// A client does not reach a node.
    CutClient,
    /// All links work again.
    Heal,
}

impl FaultKind {
    /// All of them.
    pub const ALL: [Self; 14] = [
        Self::Kill,
        Self::KillLeader,
        Self::KillAll,
        Self::PowerLoss,
        Self::PowerLossAtWrite,
        Self::FailSync,
        Self::Stop,
        Self::Transfer,
        Self::Isolate,
        Self::IsolateLeader,
        Self::Halves,
        Self::CutOneWay,
        Self::CutClient,
        Self::Heal,
    ];
}

/// A future event.
enum Event {
    Fault,
    /// A node starts, if it is down.
    Start(NodeId),
    /// A node restarts, unless it has done so already.
    Restart(NodeId),
    /// The machine has lost its power, if the injected failure has not stopped the node yet.
    PowerIsGone(NodeId),
    Heal,
}

/// All machines.
pub struct World {
    pub(super) plan: StackPlan,
    pub(super) net: Arc<Net>,
    pub(super) log: Arc<RunLog>,
    boot: Arc<dyn Boot>,
    hosts: Vec<Host>,
    queue: Queue<Event>,
    random: fastrand::Rng,
    began: Instant,
}

impl fmt::Debug for World {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("World").field("plan", &self.plan).finish_non_exhaustive()
    }
}

impl World {
    /// Starts all nodes with empty disks. Must be called within a runtime whose clock is paused.
    ///
    /// # Errors
    /// If one cannot start.
    pub(super) fn new(plan: StackPlan, program: Program, log: Arc<RunLog>) -> Result<Self, Violation> {
        Ok(Self::booting(plan, log, |_| Arc::new(program))?.0)
    }

    /// The same with any way to start nodes, which is returned too.
    pub(super) fn booting<B: Boot + 'static>(
        plan: StackPlan,
        log: Arc<RunLog>,
        boot: impl FnOnce(&Arc<Net>) -> Arc<B>,
    ) -> Result<(Self, Arc<B>), Violation> {
        let mut random = fastrand::Rng::with_seed(plan.seed);
        log.line(|| format!("{plan:?}"));
        let net = Net::new(&plan, log.clone(), random.fork());
        let hosts = (1..=plan.nodes).map(|id| Host::new(id, plan.seed)).collect();
        let boot = boot(&net);
        let queue = Queue::new();
        let began = Instant::now();
        let mut world = Self { plan, net, log, boot: boot.clone(), hosts, queue, random, began };
        for id in 1..=world.plan.nodes {
            world.start(id)?;
        }
        Ok((world, boot))
    }

    pub(super) fn host(&mut self, id: NodeId) -> &mut Host {
        &mut self.hosts[at(id)]
    }

    pub(super) fn start(&mut self, id: NodeId) -> Result<(), Violation> {
        let plan = self.plan.clone();
        let boot = self.boot.clone();
        let net = self.net.clone();
        let host = self.host(id);
        if host.life.is_some() {
            return Ok(());
        }
        let started = boot.start(host, &plan, &net);
        if host.life.is_none() {
            self.start_again(id);
        }
        self.log.line(|| format!("n{id} starts"));
        started.map_err(|error| Violation::new(Rule::Storage, format!("node {id} cannot start: {error}")))
    }

    /// A node, if it is up.
    pub(super) fn node(&self, id: NodeId) -> Option<&Arc<dyn Node>> {
        self.hosts[at(id)].life.as_ref().map(|life| &life.node)
    }

    /// The nodes that nobody has removed.
    pub(super) fn members(&self) -> Vec<NodeId> {
        self.hosts.iter().filter(|host| !host.is_removed).map(|host| host.id).collect()
    }

    /// The members that are up.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Arc<dyn Node>> {
        self.hosts.iter().filter(|host| !host.is_removed).filter_map(|host| Some(&host.life.as_ref()?.node))
    }

    /// The leader of the latest term, unless it is among these nodes.
    fn leader(&self, besides: &[NodeId]) -> Option<NodeId> {
        let status = |id| self.node(id).map(|node| (node.raft().status(), id));
        let here = (1..=self.plan.nodes).filter(|id| !besides.contains(id)).filter_map(status);
        let leading = here.filter(|(it, _)| it.role == RaftRole::Leader);
        leading.max_by_key(|(status, _)| status.term).map(|(_, id)| id)
    }

    /// Waits for a leader that is not among these nodes.
    pub(super) async fn leader_besides(&self, cut: &[NodeId]) -> Result<NodeId, Violation> {
        let end = Instant::now() + ELECTION_MAX;
        loop {
            if let Some(id) = self.leader(cut) {
                return Ok(id);
            }
            ensure(Instant::now() < end, Rule::Liveness, || format!("no leader in {ELECTION_MAX:?}"))?;
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Lets all nodes restart one after the other while there are faults.
    pub(super) fn restart_each(&mut self) {
        let step_us = self.plan.busy_us / (self.plan.nodes + 1);
        for id in 1..=self.plan.nodes {
            self.add(id * step_us, Event::Restart(id));
        }
    }

    /// Restarts the nodes that have not restarted yet.
    pub(super) async fn restart_the_rest(&mut self) -> Result<(), Violation> {
        for id in 1..=self.plan.nodes {
            self.handle(Event::Restart(id)).await?;
            self.start(id)?;
        }
        Ok(())
    }

    /// Injects faults for as long as the plan says.
    pub(super) async fn go_wrong(&mut self) -> Result<(), Violation> {
        self.begin_faults();
        self.pass(self.plan.busy_us).await
    }

    pub(super) fn begin_faults(&mut self) {
        if !self.plan.faults.is_empty() {
            self.add_next_fault();
        }
    }

    /// Lets everything happen that is due in this time.
    pub(super) async fn pass(&mut self, time_us: u64) -> Result<(), Violation> {
        let end_us = self.now_us() + time_us;
        while let Some((at_us, event)) = self.queue.next_until(end_us) {
            sleep_until(self.began + Duration::from_micros(at_us)).await;
            self.handle(event).await?;
            self.check_alive().await?;
        }
        sleep_until(self.began + Duration::from_micros(end_us)).await;
        if self.hosts.iter().any(|host| host.is_damaged) { self.check_alive().await } else { Ok(()) }
    }

    /// Ends all faults: all links work, and all nodes run.
    pub(super) async fn calm_down(&mut self) -> Result<(), Violation> {
        self.log.line(|| "-- calm".to_owned());
        self.net.calm_down();
        self.queue = Queue::new();
        for id in 1..=self.plan.nodes {
            if self.host(id).may_fail {
                self.lose_power(id);
            }
            self.start(id)?;
        }
        self.check_alive().await
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).expect("runs are short")
    }

    fn add(&mut self, after_us: u64, event: Event) {
        self.queue.add(self.now_us() + after_us, event);
    }

    fn add_next_fault(&mut self) {
        let after_us = self.plan.fault_gap_us.draw(&mut self.random);
        self.add(after_us, Event::Fault);
    }

    async fn handle(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Fault => {
                self.add_next_fault();
                let fault = self.plan.faults[self.random.usize(0..self.plan.faults.len())];
                self.inflict(fault).await?;
                (1..=self.plan.nodes).for_each(|id| self.aim_at_checkpoint(id));
            }
            Event::Start(id) => {
                self.start(id)?;
                self.aim_at_checkpoint(id);
            }
            Event::Restart(id) => {
                if self.host(id).lives == 1 {
                    self.stop(id).await?;
                }
            }
            Event::PowerIsGone(id) => {
                if self.host(id).may_fail {
                    self.lose_power(id);
                    self.start_again(id);
                }
            }
            Event::Heal => self.net.heal(),
        }
        Ok(())
    }

    async fn inflict(&mut self, fault: FaultKind) -> Result<(), Violation> {
        self.log.line(|| format!("-- {fault:?}"));
        let id = self.random.u64(1..=self.plan.nodes);
        let leader = self.leader(&[]).unwrap_or(id);
        match fault {
            FaultKind::Kill => self.kill(id),
            FaultKind::KillLeader => self.kill(leader),
            FaultKind::KillAll => (1..=self.plan.nodes).for_each(|id| self.kill(id)),
            FaultKind::PowerLoss => {
                self.lose_power(id);
                self.start_again(id);
            }
            FaultKind::PowerLossAtWrite => {
                let changes = self.random.u32(0..6);
                self.let_fail(id, |disk| disk.cut_power_after(changes));
            }
            FaultKind::FailSync => self.let_fail(id, FaultyDisk::fail_next_sync),
            FaultKind::Stop => self.stop(id).await?,
            FaultKind::Transfer => {
                if let Some(node) = self.node(leader).cloned() {
                    tokio::spawn(async move { node.raft().transfer(None).await });
                }
            }
            FaultKind::Isolate => self.isolate(id),
            FaultKind::IsolateLeader => self.isolate(leader),
            FaultKind::Halves => {
                let side: Vec<_> = (1..=self.plan.nodes).map(|_| self.random.bool()).collect();
                self.cut(|from, to| side[at(from)] != side[at(to)]);
                self.heal_later();
            }
            FaultKind::CutOneWay => {
                let other = self.random.u64(1..=self.plan.nodes);
                self.net.set_cut(id, other, true);
                self.heal_later();
            }
            FaultKind::CutClient => {
                let client = self.plan.nodes + self.random.u64(1..=self.plan.all_clients());
                self.net.set_cut(client, id, true);
                self.heal_later();
            }
            FaultKind::Heal => self.net.heal(),
        }
        Ok(())
    }

    pub(super) fn kill(&mut self, id: NodeId) {
        let net = self.net.clone();
        self.host(id).kill(&net);
        self.start_again(id);
    }

    /// Kills all nodes, and replaces all machines but one by empty ones.
    pub(super) async fn lose_all_but(&mut self, kept: Option<NodeId>) {
        for host in &mut self.hosts {
            host.kill(&self.net);
            if Some(host.id) != kept {
                *host = Host::new(host.id, self.plan.seed);
            }
        }
        sleep(OUTAGE_TIME).await;
    }

    fn lose_power(&mut self, id: NodeId) {
        let net = self.net.clone();
        let mut random = self.random.fork();
        self.host(id).lose_power(&net, &mut random);
    }

    fn start_again(&mut self, id: NodeId) {
        let after_us = self.random.u64(10_000..1_000_000);
        self.add(after_us, Event::Start(id));
    }

    /// Makes the disk of a node fail, if the node is up. A little later the machine loses its power.
    fn let_fail(&mut self, id: NodeId, fail: impl FnOnce(&FaultyDisk)) {
        let host = self.host(id);
        if host.life.is_none() {
            return;
        }
        fail(&host.disk);
        host.may_fail = true;
        let after_us = self.random.u64(0..300_000);
        self.add(after_us, Event::PowerIsGone(id));
    }

    /// Now and then, a node with tables loses its power between a snapshot's first byte and the rows' arrival in the
    /// base. Faults at random times hardly ever fall there.
    fn aim_at_checkpoint(&mut self, id: NodeId) {
        let names = traitwire_raft_core::storage::Disk::list(&self.host(id).disk).unwrap_or_default();
        if names.iter().any(|name| name.starts_with("tables-")) && self.random.u8(..4) == 0 {
            let changes = self.random.u32(..16);
            self.let_fail(id, |disk| disk.cut_power_in_snapshot(changes));
        }
    }

    pub(super) async fn stop(&mut self, id: NodeId) -> Result<(), Violation> {
        let net = self.net.clone();
        let stopped = tokio::time::timeout(STOP_MAX, self.host(id).stop(&net)).await;
        ensure(stopped.is_ok(), Rule::Liveness, || format!("node {id} does not stop in {STOP_MAX:?}"))?;
        self.start_again(id);
        Ok(())
    }

    /// Cuts the links between nodes for which `is_cut` is true, and restores the others.
    pub(super) fn cut(&self, is_cut: impl Fn(NodeId, NodeId) -> bool) {
        for from in 1..=self.plan.nodes {
            for to in (1..=self.plan.nodes).filter(|to| *to != from) {
                self.net.set_cut(from, to, is_cut(from, to));
            }
        }
    }

    pub(super) fn isolate(&mut self, id: NodeId) {
        for other in (1..=self.plan.nodes).filter(|other| *other != id) {
            self.net.set_cut(id, other, true);
            self.net.set_cut(other, id, true);
        }
        self.heal_later();
    }

    fn heal_later(&mut self) {
        let after_us = self.random.u64(100_000..3_000_000);
        self.add(after_us, Event::Heal);
    }

    /// Checks that nodes stop only if they are made to. One that cannot apply damaged entries exits, and is started
    /// again.
    pub(super) async fn check_alive(&mut self) -> Result<(), Violation> {
        // Let nodes that have stopped report that first.
        tokio::task::yield_now().await;
        let mut exited = Vec::new();
        for host in self.hosts.iter().filter(|host| !host.may_fail) {
            let Some(life) = &host.life else { continue };
            tokio::select! {
                biased;
                why = life.node.ended() => {
                    let is_excused = host.is_damaged && why.contains(": damaged");
                    ensure(is_excused, Rule::StaysUp, || format!("node {} has ended: {why}", host.id))?;
                    exited.push(host.id);
                }
                () = std::future::ready(()) => {}
            }
        }
        exited.into_iter().for_each(|id| self.kill(id));
        Ok(())
    }
}
