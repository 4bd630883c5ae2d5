//! A cluster in simulated time: its events, and what they do.

mod evicted;
mod host;
mod idle;
mod inspect;
mod members;
mod serve;
mod shutdown;
mod snapshot;

use traitwire_raft_core::core::{Core, EntrySpan, Input, Reply, Request, Sent, Time};
use traitwire_raft_core::services::raft::{NodeId, Sender};

use crate::client::{ClientEvent, Clients};
use crate::clock::Clock;
use crate::host_bug::HostBug;
use crate::invariants::Invariants;
use crate::machine::mix;
use crate::nemesis::{Fault, Undo};
use crate::network::{Network, at, draw};
use crate::node::{CallId, Life, Node};
use crate::operator::Operators;
use crate::plan::Plan;
use crate::queue::Queue;
use crate::trace::Trace;
use crate::violation::{Rule, Violation, ensure};
use traitwire_testkit::disk::{FaultyDisk, Lies};

/// A cluster, with its network, its clients and its invariants.
pub struct Cluster {
    pub(crate) plan: Plan,
    pub(crate) now: u64,
    pub(crate) queue: Queue<Event>,
    pub(crate) random: fastrand::Rng,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) clients: Clients,
    pub(crate) invariants: Invariants,
    pub(crate) trace: Trace,
    pub(crate) counts: Counts,
    /// The window in which events are counted to find storms: when it began, and how many events there were before.
    window: (u64, u64),
    /// Whether faults and clients have stopped.
    pub(crate) calm: bool,
    /// The operators, if the membership changes.
    pub(crate) operators: Option<Box<Operators>>,
}

/// This many events within this time are a storm.
const STORM_EVENTS: u64 = 50_000;
const STORM_WINDOW_US: u64 = 100_000;

/// How often things happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Events.
    pub events: u64,
    /// Requests from node to node.
    pub requests: u64,
    /// Those of them that were for votes or pre-votes.
    pub vote_requests: u64,
    /// Conflicts that leaders received.
    pub conflicts: u64,
    /// Nodes that began to lead.
    pub leaders: u64,
    /// Pieces of snapshots.
    pub pieces: u64,
    /// Bytes of entries and of pieces of snapshots that were sent.
    pub bytes: u64,
    /// Snapshots that a state machine received.
    pub restores: u64,
    /// Reads of evicted entries.
    pub loads: u64,
    /// Nodes that went down.
    pub crashes: u64,
    /// Commands that were proposed and not refused.
    pub proposals: u64,
    /// Changes of the membership that a leader reported as done.
    pub changes: u64,
    /// Joint configurations that a leader began.
    pub joint: u64,
    /// Data folders that were wiped.
    pub wipes: u64,
    /// Messages that did not reach a core because of their sender or receiver.
    pub refused_senders: u64,
}

/// An event.
pub(crate) enum Event {
    Node(NodeId, NodeEvent),
    Client(ClientEvent),
    /// A paused node continues.
    Resume(NodeId),
    /// A node that is down starts.
    Start(NodeId),
    /// The next fault.
    Fault,
    /// A fault ends.
    Undo(Undo),
    /// The operator of a cluster does something.
    Operator(usize),
    /// A node whose folder was wiped asks to rejoin.
    Rejoin(NodeId),
}

impl Event {
    /// A number for the trace.
    fn kind(&self) -> u64 {
        match self {
            Self::Client(_) => 1,
            Self::Resume(_) => 2,
            Self::Start(_) => 3,
            Self::Fault => 4,
            Self::Undo(_) => 5,
            Self::Operator(_) => 0x0C,
            Self::Rejoin(_) => 0x0D,
            Self::Node(id, _) => 5 + id,
        }
    }
}

/// An event at a node. If it belongs to one life of the node, it names that life.
pub(crate) enum NodeEvent {
    Request { from: NodeId, call: CallId, request: Request, sender: Option<Box<Sender>> },
    Reply { from: NodeId, call: CallId, reply: Reply },
    Broken { call: CallId },
    SnapshotGone { of: u64, to: NodeId, sent: Sent },
    Load { of: u64, to: NodeId, span: EntrySpan },
    CallsExpire(u64),
    Deadline(u64),
    Synced(u64),
    Saved(u64),
    Apply(u64),
    Idle(u64),
    CheckSpace(u64),
    Stop(u64),
    Client(crate::client::OperationId),
}

impl Cluster {
    /// A cluster whose nodes start now, with empty disks.
    ///
    /// # Errors
    /// If that breaks a rule.
    pub fn new(plan: Plan) -> Result<Self, Violation> {
        Self::with_trace(plan, Trace::brief())
    }

    pub(crate) fn with_trace(plan: Plan, trace: Trace) -> Result<Self, Violation> {
        let mut random = fastrand::Rng::with_seed(plan.seed);
        let drift = plan.host.clock_drift;
        let lies = Lies { files: plan.has(HostBug::DiskIgnoresSync), names: plan.has(HostBug::DiskIgnoresNameSync) };
        let node = |id| {
            let rate = random.u64(1_000_000 - drift..=1_000_000 + drift);
            let clock = Clock::new(random.u64(0..1_000_000), rate);
            Node::new(id, clock, FaultyDisk::new(lies, random.u64(..)))
        };
        let nodes = plan.node_ids().map(node).collect();
        let mut cluster = Self {
            now: 0,
            queue: Queue::new(),
            random,
            nodes,
            network: Network::new(plan.nodes, plan.profile),
            clients: Clients::new(plan.load, plan.nodes),
            invariants: Invariants::new(plan.nodes, plan.changes.is_some()),
            trace,
            counts: Counts::default(),
            window: (0, 0),
            calm: false,
            operators: None,
            plan,
        };
        if let Some(changes) = cluster.plan.changes {
            cluster.prepare_clusters(&changes);
        }
        for id in cluster.plan.node_ids() {
            cluster.start(id)?;
        }
        if let Some(changes) = cluster.plan.changes {
            cluster.found_clusters(&changes)?;
        }
        for client in 0..cluster.clients.count() {
            let after_us = cluster.clients.think_us(&mut cluster.random);
            cluster.add(after_us, Event::Client(ClientEvent::Begins(client)));
        }
        if !cluster.plan.faults.is_empty() {
            cluster.add_next_fault();
        }
        Ok(cluster)
    }

    /// Lets time pass.
    ///
    /// # Errors
    /// If a rule is broken, at the first event that breaks it.
    pub fn run_for(&mut self, us: u64) -> Result<(), Violation> {
        let until = self.now + us;
        while let Some((at, event)) = self.queue.next_until(until) {
            self.now = at;
            self.handle(event)?;
        }
        self.now = until;
        Ok(())
    }

    pub(crate) fn add(&mut self, after_us: u64, event: Event) {
        self.queue.add(self.now + after_us, event);
    }

    pub(crate) fn add_for(&mut self, id: NodeId, after_us: u64, event: NodeEvent) {
        self.add(after_us, Event::Node(id, event));
    }

    pub(crate) fn node(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[at(id)]
    }

    /// What a node that is up loses when it stops.
    pub(crate) fn life(&mut self, id: NodeId) -> Option<&mut Life> {
        self.nodes[at(id)].life.as_deref_mut()
    }

    /// Ends runs in which messages cause more and more messages.
    fn check_storm(&mut self) -> Result<(), Violation> {
        let (since, events) = self.window;
        if self.now >= since + STORM_WINDOW_US {
            self.window = (self.now, self.counts.events);
        }
        let count = self.counts.events - events;
        ensure(count < STORM_EVENTS, Rule::NoStorm, || format!("{count} events since {since} us"))
    }

    fn handle(&mut self, event: Event) -> Result<(), Violation> {
        self.counts.events += 1;
        self.check_storm()?;
        self.trace.note(&[self.now, event.kind()]);
        match event {
            Event::Node(id, event) => match &mut self.node(id).paused {
                Some(held) => {
                    held.push(event);
                    Ok(())
                }
                None => self.at_node(id, event),
            },
            Event::Client(event) => self.at_client(event),
            Event::Resume(id) => {
                for event in self.node(id).paused.take().unwrap_or_default() {
                    self.at_node(id, event)?;
                }
                Ok(())
            }
            Event::Start(id) if self.node(id).down_until > self.now => Ok(()),
            Event::Start(id) => self.start(id),
            Event::Fault if self.calm => Ok(()),
            Event::Fault => {
                self.add_next_fault();
                let fault = self.plan.faults[self.random.usize(0..self.plan.faults.len())];
                self.inflict(fault)
            }
            Event::Undo(undo) => {
                self.undo(undo);
                Ok(())
            }
            Event::Operator(cluster) => self.operate(cluster),
            Event::Rejoin(id) => self.rejoin(id),
        }
    }

    fn at_node(&mut self, id: NodeId, event: NodeEvent) -> Result<(), Violation> {
        match event {
            NodeEvent::Request { from, call, request, sender } => {
                return self.at_request(id, (from, call), request, sender.as_deref());
            }
            NodeEvent::Client(operation) => return self.serve(id, operation),
            NodeEvent::Reply { .. }
            | NodeEvent::Broken { .. }
            | NodeEvent::SnapshotGone { .. }
            | NodeEvent::Load { .. }
            | NodeEvent::CallsExpire(_)
            | NodeEvent::Deadline(_)
            | NodeEvent::Synced(_)
            | NodeEvent::Saved(_)
            | NodeEvent::Apply(_)
            | NodeEvent::Idle(_)
            | NodeEvent::CheckSpace(_)
            | NodeEvent::Stop(_) => {}
        }
        let Some(life) = self.life(id) else { return Ok(()) };
        let number = life.number;
        match event {
            NodeEvent::Reply { from, call, reply } => self.at_reply(id, from, call, reply),
            NodeEvent::Broken { call } => match life.end_call(call) {
                Some(call) => self.step(id, Input::Failed { to: call.to, sent: call.sent }).map(drop),
                None => Ok(()),
            },
            NodeEvent::SnapshotGone { of, to, sent } if of == number => {
                self.step(id, Input::SnapshotGone { to, sent }).map(drop)
            }
            NodeEvent::Load { of, to, span } if of == number => self.load_for(id, to, span),
            NodeEvent::CallsExpire(of) if of == number => self.expire_calls(id),
            NodeEvent::Deadline(of) if of == number => self.at_deadline(id),
            NodeEvent::Synced(of) if of == number => self.at_synced(id),
            NodeEvent::Saved(of) if of == number => self.at_saved(id),
            NodeEvent::Apply(of) if of == number => self.apply(id),
            NodeEvent::Idle(of) if of == number => self.at_idle(id),
            NodeEvent::CheckSpace(of) if of == number => self.check_space(id),
            NodeEvent::Stop(of) if of == number => self.stop(id),
            NodeEvent::SnapshotGone { .. }
            | NodeEvent::Load { .. }
            | NodeEvent::CallsExpire(_)
            | NodeEvent::Deadline(_)
            | NodeEvent::Synced(_)
            | NodeEvent::Saved(_)
            | NodeEvent::Apply(_)
            | NodeEvent::Idle(_)
            | NodeEvent::CheckSpace(_)
            | NodeEvent::Stop(_) => Ok(()),
            NodeEvent::Request { .. } | NodeEvent::Client(_) => Ok(()),
        }
    }

    /// A node that is down starts with what is on its disk.
    pub(crate) fn start(&mut self, id: NodeId) -> Result<(), Violation> {
        if self.node(id).life.is_some() {
            return Ok(());
        }
        let settings = self.plan.host;
        let node = self.node(id);
        node.lives += 1;
        let number = node.lives;
        let opened = match node.open(&settings) {
            Ok(opened) => opened,
            // The node waits until there is space.
            Err(error) if is_full(&error) => {
                self.node(id).disk.kill();
                self.add(100_000, Event::Start(id));
                return Ok(());
            }
            Err(_) if self.node(id).disk_may_fail => {
                let node = self.node(id);
                node.disk_may_fail = node.disk.is_full();
                node.disk.kill();
                self.add(100_000, Event::Start(id));
                return Ok(());
            }
            Err(error) => {
                return Err(Violation::new(Rule::Storage, format!("node {id} cannot start: {error}")));
            }
        };
        self.invariants.on_restart(id, &evicted::whole_log(id, &opened)?)?;
        let mut restored = opened.restored;
        if self.plan.has(HostBug::RestartWithoutVote) {
            restored.voted_for = None;
        }
        if self.plan.has(HostBug::RestartWithoutTerm) {
            (restored.term, restored.voted_for) = (restored.last_term(), None);
        }
        let seed = mix(mix(self.plan.seed, id), number);
        let config = self.core_config_of(id, seed);
        self.misread_membership(id, &mut restored);
        let now = Time(self.nodes[at(id)].clock.read(self.now));
        let life = Life::begin(number, opened.storage, restored, |restored| Core::new(config, restored, now));
        self.trace.line(self.now, || {
            let core = &life.core;
            format!("n{id} starts: term {}, log {}..={}", core.term(), core.base_index(), core.last_index())
        });
        self.node(id).life = Some(Box::new(life));
        self.follow_contacts(id);
        self.set_timer(id);
        self.apply_soon(id);
        if self.plan.changes.is_some() { self.found_again(id) } else { Ok(()) }
    }

    pub(crate) fn add_next_fault(&mut self) {
        let after_us = self.plan.fault_gap_us.draw(&mut self.random);
        self.add(after_us, Event::Fault);
    }

    /// Whether something happens whose chance is this many thousandths.
    pub(crate) fn chance(&mut self, chance: u32) -> bool {
        draw(&mut self.random, chance)
    }

    /// Adds a fault to the trace.
    pub(crate) fn note_fault(&mut self, fault: Fault) {
        self.trace.note(&[self.now, 0xFA]);
        self.trace.line(self.now, || format!("-- {fault:?}"));
    }
}

/// Whether the error is only that the disk has no space.
pub(crate) fn is_full(error: &traitwire_raft_core::storage::StorageError) -> bool {
    use traitwire_raft_core::storage::StorageError;
    matches!(error, StorageError::Io { error, .. } if error.kind() == std::io::ErrorKind::StorageFull)
}
