//! Clients, which put and get keys, follow the leader, and record the replies.

use std::collections::BTreeMap;

use traitwire_checker::{CallId, History, Input, Outcome};
use traitwire_raft_core::services::raft::NodeId;

use crate::machine::PutResult;
use crate::plan::{Load, pick};

/// Identifies an operation of a client, however many requests it takes.
pub(crate) type OperationId = u64;

/// The operation of commands that no client has requested.
pub(crate) const NOBODY: OperationId = 0;

/// What happens to clients.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ClientEvent {
    /// A client begins an operation.
    Begins(usize),
    /// It sends a request, perhaps not the first one of this operation.
    Asks(OperationId),
    /// It receives a reply.
    Answered(OperationId, Answer),
    /// It gives up.
    GivesUp(OperationId),
}

/// The reply to a client.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Answer {
    /// The result of a put.
    Put(PutResult),
    /// The value and version of a key.
    Got(Option<(u64, u64)>),
    /// The operation was not executed, and never will be. Another node may be able to execute it.
    NotHere(Option<NodeId>),
}

/// An operation of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) client: usize,
    pub(crate) key: u64,
    /// The version in a put; `None` for a get.
    pub(crate) put_at: Option<u64>,
    /// The value of a put.
    pub(crate) value: u64,
    call: CallId,
}

/// All clients.
pub(crate) struct Clients {
    load: Load,
    nodes: u64,
    clients: Vec<Client>,
    operations: BTreeMap<OperationId, Operation>,
    history: History,
    /// Counts the events of the history.
    moment: u64,
    named: u64,
    /// How many operations have succeeded.
    pub(crate) done: u64,
}

struct Client {
    /// The leader, as far as the client knows.
    leader: NodeId,
    /// The versions of the keys, as far as the client knows.
    versions: Vec<u64>,
    done: u64,
}

impl Clients {
    pub(crate) fn new(load: Load, nodes: u64) -> Self {
        let client = |_| Client { leader: 1, versions: vec![0; load.keys as usize], done: 0 };
        Self {
            load,
            nodes,
            clients: (0..load.clients).map(client).collect(),
            operations: BTreeMap::new(),
            history: History::new(),
            moment: 0,
            named: 0,
            done: 0,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// How many operations of a client have succeeded.
    pub(crate) fn done_by(&self, client: usize) -> u64 {
        self.clients[client].done
    }

    pub(crate) fn patience_us(&self) -> u64 {
        self.load.patience_us
    }

    pub(crate) fn think_us(&self, random: &mut fastrand::Rng) -> u64 {
        self.load.think_us.draw(random)
    }

    /// A new unique id.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.named += 1;
        self.named
    }

    fn moment(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }

    /// A client begins an operation.
    pub(crate) fn begin(&mut self, client: usize, random: &mut fastrand::Rng) -> OperationId {
        let key = random.u64(0..self.load.keys);
        let known = self.clients[client].versions[key as usize];
        let is_get = random.u32(0..1_000) < self.load.reads;
        let put_at = (!is_get).then(|| if random.u8(0..10) == 0 { random.u64(0..known + 2) } else { known });
        let value = self.next_id();
        let input = match put_at {
            Some(version) => Input::Put { value: value.to_string(), version },
            None => Input::Get,
        };
        let moment = self.moment();
        let call = self.history.invoke(client as u64, &key.to_string(), input, moment);
        self.operations.insert(value, Operation { client, key, put_at, value, call });
        value
    }

    /// The operation, if the client still waits for it, and the node that it asks.
    pub(crate) fn ask(&self, id: OperationId) -> Option<(Operation, NodeId)> {
        let operation = self.operations.get(&id)?;
        Some((*operation, self.clients[operation.client].leader))
    }

    pub(crate) fn operation(&self, id: OperationId) -> Option<&Operation> {
        self.operations.get(&id)
    }

    /// A client receives a reply. Returns whether that ends the operation, or `None` if the client no longer waits for
    /// it.
    pub(crate) fn on_answer(&mut self, id: OperationId, answer: Answer, random: &mut fastrand::Rng) -> Option<bool> {
        let operation = *self.operations.get(&id)?;
        let moment = self.moment();
        let client = &mut self.clients[operation.client];
        let version = &mut client.versions[operation.key as usize];
        let outcome = match answer {
            Answer::NotHere(leader) => {
                client.leader = leader.unwrap_or_else(|| random.u64(1..=self.nodes));
                return Some(false);
            }
            Answer::Put(PutResult::Ok) => {
                *version = operation.put_at.map_or(*version, |at| at + 1);
                Outcome::Ok
            }
            Answer::Put(PutResult::NoKey) => {
                *version = 0;
                Outcome::NoKey
            }
            Answer::Put(PutResult::Version) => {
                *version += pick(random, &[0, 1, 1, 2, 5]);
                Outcome::Version
            }
            Answer::Got(None) => {
                *version = 0;
                Outcome::NoKey
            }
            Answer::Got(Some((value, found))) => {
                *version = found;
                Outcome::Value { value: value.to_string(), version: found }
            }
        };
        client.done += 1;
        self.done += 1;
        self.history.complete(operation.call, outcome, moment);
        self.operations.remove(&id);
        Some(true)
    }

    /// A client gives up: its operation may or may not take effect. Returns the client, if it was still waiting.
    pub(crate) fn give_up(&mut self, id: OperationId, random: &mut fastrand::Rng) -> Option<usize> {
        let operation = self.operations.remove(&id)?;
        self.clients[operation.client].leader = random.u64(1..=self.nodes);
        Some(operation.client)
    }
}
