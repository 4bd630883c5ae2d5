//! Clients and the nodes that serve them.

use traitwire_raft_core::core::{ClientRefusal, Input, ProposalResult, ReadResult, Token};
use traitwire_raft_core::services::raft::{Index, NodeId, Term};

use super::{Cluster, Event, NodeEvent};
use crate::client::{Answer, ClientEvent, OperationId};
use crate::host_bug::HostBug;
use crate::machine::{Put, PutResult};
use crate::violation::Violation;

/// The chance, in thousandths, that commands without effect are proposed together with one that has an effect.
const FILLED: u32 = 50;

impl Cluster {
    pub(super) fn at_client(&mut self, event: ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::Begins(_) if self.calm => {}
            ClientEvent::Begins(client) => {
                let id = self.clients.begin(client, &mut self.random);
                let patience_us = self.clients.patience_us();
                self.add(patience_us, Event::Client(ClientEvent::GivesUp(id)));
                self.add(0, Event::Client(ClientEvent::Asks(id)));
            }
            ClientEvent::Asks(id) => {
                if let Some((_, node)) = self.clients.ask(id) {
                    let after_us = self.network.profile.delay_us.draw(&mut self.random);
                    self.add_for(node, after_us, NodeEvent::Client(id));
                }
            }
            ClientEvent::Answered(id, answer) => {
                let Some(client) = self.clients.operation(id).map(|operation| operation.client) else {
                    return Ok(());
                };
                match self.clients.on_answer(id, answer, &mut self.random) {
                    Some(true) => self.begin_next(client),
                    Some(false) => {
                        let after_us = self.random.u64(1_000..30_000);
                        self.add(after_us, Event::Client(ClientEvent::Asks(id)));
                    }
                    None => {}
                }
            }
            ClientEvent::GivesUp(id) => {
                if let Some(client) = self.clients.give_up(id, &mut self.random) {
                    self.begin_next(client);
                }
            }
        }
        Ok(())
    }

    fn begin_next(&mut self, client: usize) {
        let after_us = self.clients.think_us(&mut self.random);
        self.add(after_us, Event::Client(ClientEvent::Begins(client)));
    }

    fn answer_client(&mut self, id: OperationId, answer: Answer) {
        let after_us = self.network.profile.delay_us.draw(&mut self.random);
        self.add(after_us, Event::Client(ClientEvent::Answered(id, answer)));
    }

    /// A client's call has reached a node.
    pub(super) fn serve(&mut self, id: NodeId, operation: OperationId) -> Result<(), Violation> {
        let Some(wanted) = self.clients.operation(operation).copied() else { return Ok(()) };
        let name = self.clients.next_id();
        if self.life(id).is_none() {
            self.answer_client(operation, Answer::NotHere(None));
            return Ok(());
        }
        if self.invariants.cluster(id) != 0 {
            self.answer_client(operation, Answer::NotHere(None));
            return Ok(());
        }
        let Some(life) = self.life(id) else { return Ok(()) };
        let Some(version) = wanted.put_at else {
            life.reads.insert(name, operation);
            self.invariants.on_read(name);
            return self.step(id, Input::Read(name)).map(drop);
        };
        let put = Put { id: name, key: wanted.key, version, value: wanted.value };
        let mut commands = vec![put.command()];
        if self.chance(FILLED) {
            for _ in 0..self.random.u64(1..30) {
                let id = self.clients.next_id();
                commands.push(Put { id, key: wanted.key, version: u64::MAX, value: 0 }.command());
            }
        }
        match self.step(id, Input::Propose(commands))? {
            Some(ProposalResult::Accepted { first, term }) => {
                self.counts.proposals += 1;
                if let Some(life) = self.life(id) {
                    life.waiters.entry((first, term)).or_default().push((name, operation));
                }
            }
            Some(ProposalResult::Refused(refusal)) => {
                self.invariants.on_rejected(name)?;
                let other = self.other_place(id, refusal);
                self.answer_client(operation, Answer::NotHere(other));
            }
            // The node has crashed meanwhile.
            None => {}
        }
        Ok(())
    }

    /// The place of the node that a refusal names.
    fn other_place(&self, at: NodeId, refusal: ClientRefusal) -> Option<NodeId> {
        other_node(refusal).and_then(|id| self.place_of(at, id))
    }

    pub(super) fn read_is_decided(&mut self, id: NodeId, token: Token, outcome: ReadResult) -> Result<(), Violation> {
        let early = self.plan.has(HostBug::ReadBeforeApplied);
        let Some(life) = self.life(id) else { return Ok(()) };
        let Some(operation) = life.reads.remove(&token) else { return Ok(()) };
        match outcome {
            ReadResult::Ready(index) => {
                life.ready_reads.push((if early { 0 } else { index }, operation));
                self.serve_ready_reads(id);
            }
            ReadResult::Refused(refusal) => {
                let other = self.other_place(id, refusal);
                self.answer_client(operation, Answer::NotHere(other));
            }
        }
        Ok(())
    }

    /// Serves the reads for which the state is recent enough.
    pub(super) fn serve_ready_reads(&mut self, id: NodeId) {
        let Some(life) = self.life(id) else { return };
        let applied = life.applied;
        let ready: Vec<_> = life.ready_reads.extract_if(.., |(index, _)| *index <= applied).collect();
        for (_, operation) in ready {
            let Some(key) = self.clients.operation(operation).map(|operation| operation.key) else {
                continue;
            };
            let Some(life) = self.life(id) else { return };
            let held = life.machine.get(key);
            self.answer_client(operation, Answer::Got(held));
        }
    }

    /// An entry was applied. Clients that wait for it receive its result, and clients that wait for another entry at
    /// its index are rejected.
    pub(super) fn resolve_waiters(
        &mut self,
        id: NodeId,
        index: Index,
        term: Term,
        result: Option<(Put, PutResult)>,
    ) -> Result<(), Violation> {
        let by_index = self.plan.has(HostBug::MatchByIndexAlone);
        let Some(life) = self.life(id) else { return Ok(()) };
        // No client of this node waits for most entries.
        if life.waiters.first_key_value().is_none_or(|((first, _), _)| *first > index) {
            return Ok(());
        }
        let later = life.waiters.split_off(&(index + 1, 0));
        let resolved = std::mem::replace(&mut life.waiters, later);
        for ((at, of), waiters) in resolved {
            for (command, operation) in waiters {
                match result {
                    Some((_, result)) if at == index && (of == term || by_index) => {
                        self.invariants.on_acknowledged(command)?;
                        self.answer_client(operation, Answer::Put(result));
                    }
                    Some(_) | None => {
                        self.invariants.on_rejected(command)?;
                        self.answer_client(operation, Answer::NotHere(None));
                    }
                }
            }
        }
        Ok(())
    }

    /// Informs clients that wait for entries from an index on, rightly or wrongly, that these are in no log.
    pub(super) fn reject_waiters(&mut self, id: NodeId, first: Index) -> Result<(), Violation> {
        let Some(life) = self.life(id) else { return Ok(()) };
        let waiters = life.waiters.split_off(&(first, 0));
        for (command, operation) in waiters.into_values().flatten() {
            self.invariants.on_rejected(command)?;
            self.answer_client(operation, Answer::NotHere(None));
        }
        Ok(())
    }
}

fn other_node(refusal: ClientRefusal) -> Option<NodeId> {
    match refusal {
        ClientRefusal::NotLeader(leader) => leader,
        ClientRefusal::Transferring | ClientRefusal::TooMuch | ClientRefusal::DiskFull => None,
    }
}
