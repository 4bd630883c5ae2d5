//! Our nodes as a program uses them: `Raft` handles, with storages in memory. Messages go to the services of the other
//! nodes directly, without a network and without JSON.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use tokio::sync::oneshot;
use traitwire::{RpcError, RpcResult};
use traitwire_kv::kv_raft::raft::core::{Committed, ProposalResult, RaftRole, Reply, Request};
use traitwire_kv::kv_raft::raft::storage::Memory;
use traitwire_kv::kv_raft::raft::{ApplyStream, PROTOCOL, PeerTransport, RaftHandle, RaftService};
use traitwire_kv::services::raft::{Entry, Index, NodeId, Raft as _, Sender, Term};

use super::NODES;
use super::clients::{Cluster, Leader};
use super::ours_core::{command, config};

/// The name of the cluster.
const CLUSTER: &str = "bench";

/// The services of all nodes, once they are started.
type Services = Arc<OnceLock<BTreeMap<NodeId, Arc<RaftService>>>>;

/// Calls the other nodes' services.
struct Direct {
    from: NodeId,
    services: Services,
}

#[traitwire::async_trait]
impl PeerTransport for Direct {
    async fn send(&self, to: NodeId, request: Request) -> RpcResult<Reply> {
        let service = self.services.get().and_then(|services| services.get(&to));
        let service = service.ok_or_else(|| RpcError::unavailable("the node is not there yet"))?;
        let cluster = CLUSTER.to_owned();
        let sender = Sender { cluster, protocol: PROTOCOL, from: self.from, to, ..Sender::default() };
        Ok(match request {
            Request::PreVote(args) => Reply::PreVote(service.pre_vote(sender, args).await?),
            Request::Vote(args) => Reply::Vote(service.request_vote(sender, args).await?),
            Request::Append(args) => Reply::Append(service.append_entries(sender, args).await?),
            Request::Snapshot(args) => Reply::Snapshot(service.install_snapshot(sender, args).await?),
            Request::TimeoutNow(args) => Reply::TimeoutNow(service.timeout_now(sender, args).await?),
        })
    }
}

/// The state machine of the leader, which only answers the clients that wait. They are in the order of their entries.
#[derive(Default)]
struct Waiters(Mutex<VecDeque<Waiter>>);

struct Waiter {
    index: Index,
    term: Term,
    applied: oneshot::Sender<()>,
}

impl Waiters {
    fn add(&self, waiter: Waiter) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push_back(waiter);
    }

    fn apply(&self, first: Index, entries: &[Entry]) {
        for (index, entry) in (first..).zip(entries) {
            // A client that is woken may run at once, and add its next command.
            let waiter = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop_front_if(|it| it.index == index);
            if let Some(waiter) = waiter.filter(|waiter| waiter.term == entry.term) {
                // A client that is stopped at the end of a run does not wait.
                let _stopped = waiter.applied.send(());
            }
        }
    }
}

/// Three nodes.
pub struct Rafts {
    rafts: Vec<Arc<RaftHandle>>,
    leader: Handle,
}

/// The node that leads.
#[derive(Clone)]
pub struct Handle {
    raft: Arc<RaftHandle>,
    waiters: Arc<Waiters>,
}

impl Cluster for Rafts {
    type Leader = Handle;

    async fn start() -> Self {
        let services = Services::default();
        let mut nodes = Vec::new();
        for id in 1..=NODES {
            let transport = Arc::new(Direct { from: id, services: services.clone() });
            let (raft, apply_stream) = RaftHandle::start(CLUSTER, config(id), Memory::default().open(), transport)
                .expect("the system gives a thread");
            let waiters = Arc::new(Waiters::default());
            tokio::spawn(apply_all(apply_stream, waiters.clone()));
            nodes.push(Handle { raft, waiters });
        }
        let by_id = (1..=NODES).zip(nodes.iter().map(|node| node.raft.service())).collect();
        assert!(services.set(by_id).is_ok(), "the services are set once");
        let leads = nodes[0].raft.watch().wait_for(|status| status.leader.is_some()).await.map(|status| status.leader);
        let leader = leads.ok().flatten().expect("node 1 runs, and follows somebody");
        let place = usize::try_from(leader - 1).expect("there are few nodes");
        let mut status = nodes[place].raft.watch();
        status.wait_for(|status| status.role == RaftRole::Leader).await.expect("the node runs");
        let leader = nodes[place].clone();
        Self { rafts: nodes.into_iter().map(|node| node.raft).collect(), leader }
    }

    fn leader(&self) -> Handle {
        self.leader.clone()
    }

    async fn stop(self) {
        for raft in self.rafts {
            raft.stop().await;
        }
    }
}

async fn apply_all(mut apply_stream: ApplyStream, waiters: Arc<Waiters>) {
    while let Some(committed) = apply_stream.next().await {
        if let Committed::Entries { first, entries } = committed {
            waiters.apply(first, &entries);
        }
    }
}

impl Leader for Handle {
    async fn commit(&self) {
        let (waiters, (applied, answered)) = (self.waiters.clone(), oneshot::channel());
        let register = move |proposed| {
            if let ProposalResult::Accepted { first, term } = proposed {
                waiters.add(Waiter { index: first, term, applied });
            }
        };
        self.raft.propose_then(vec![command()], register).await.expect("the node runs");
        answered.await.expect("the node leads and takes commands");
    }
}
