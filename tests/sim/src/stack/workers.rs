//! The clients of a service that a user has written.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use traitwire::http::{HeaderName, HeaderValue};
use traitwire::{CallOptions, InProcessTransport, Retry, RpcClient, RpcClientBuilder, RpcResult};
use traitwire_raft::Caller;
use traitwire_raft::client::ClusterTransport;
use traitwire_raft::replicated::{Leading, Replica, Replicated};

use super::effects::Subscriber;
use super::keyed::KeyedCaller;
use super::witness::{WatchedClient, Witness, caller_name};
use super::world::World;
use crate::network::Span;

/// How long a client waits for an answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// The header in which nodes pass on the name of a caller.
static CLAIM: HeaderName = HeaderName::from_static("x-traitwire-caller");

/// How long the subscribers of each stream stay away between two connections.
const PAUSES: [Duration; 2] = [Duration::ZERO, Duration::from_millis(500)];

/// A task of leaders.
pub(super) type Task = Arc<dyn Fn(Leading) -> traitwire::codegen::BoxFuture<'static, RpcResult<()>> + Send + Sync>;

/// Lets a node run a task whenever it leads, and records its calls.
pub(super) fn add_task<R: Replicated>(replica: &Replica<R>, task: Task, witness: Arc<Witness>) {
    let node = replica.node().rsm().raft().id();
    let transport = Arc::new(InProcessTransport::new(Arc::new(replica.services())));
    let client = RpcClient::with_transport(transport).layer(WatchedClient { client: node, witness: witness.clone() });
    let client = client.build();
    replica.while_leading(move |leading| {
        if let Err(violation) = witness.tokens.note(node, leading.term(), leading.token()) {
            witness.log.broken(violation);
        }
        task(leading.with_client(client.clone()))
    });
}

/// Lets subscribers follow each stream, until the returned tasks are dropped.
pub(super) fn subscribe(world: &World, streams: &[&'static str]) -> (Vec<Subscriber>, JoinSet<()>) {
    let mut subscribers = Vec::new();
    let mut following = JoinSet::new();
    for (stream, pause) in streams.iter().flat_map(|stream| PAUSES.map(|pause| (*stream, pause))) {
        let subscriber = Subscriber::new(stream);
        let client = cluster_client(world, world.plan.nodes + 1).build();
        following.spawn_local(subscriber.clone().follow(client, pause, world.log.clone()));
        subscribers.push(subscriber);
    }
    (subscribers, following)
}

fn cluster_client(world: &World, id: u64) -> RpcClientBuilder {
    patient(Arc::new(ClusterTransport::with_clients(world.net.clients(id))))
}

fn patient(transport: Arc<dyn traitwire::Transport>) -> RpcClientBuilder {
    RpcClient::with_transport(transport).retry(Retry::only_declared()).timeout(PATIENCE)
}

/// A client that works until the faults end.
pub(super) struct Worker {
    client: RpcClient,
    random: Rng,
    think_us: Span,
    end: Instant,
}

/// With `has_names`, the nodes know who each client is, and each claims to be somebody else. With the lifetime
/// of keys, they use those instead of sessions.
pub(super) fn workers(world: &World, witness: &Arc<Witness>, has_names: bool, keys: Option<Duration>) -> Vec<Worker> {
    let plan = &world.plan;
    let end = Instant::now() + Duration::from_micros(plan.busy_us);
    let mut random = Rng::with_seed(!plan.seed);
    let ids = (1..=plan.clients).map(|number| plan.nodes + number);
    ids.map(|id| {
        let client = match keys {
            Some(lifetime) => patient(Arc::new(KeyedCaller::new(world, id, lifetime))),
            None => cluster_client(world, id),
        };
        let mut client = client.layer(WatchedClient { client: id, witness: witness.clone() }).build();
        if has_names || keys.is_some() {
            let claim = CallOptions::new().header(CLAIM.clone(), HeaderValue::from_static("somebody-else"));
            client = client.with(claim.extension(Caller::Client(caller_name(id))));
        }
        Worker { client, random: random.fork(), think_us: plan.think_us, end }
    })
    .collect()
}

impl Worker {
    pub(super) async fn repeat(mut self, work: &impl AsyncFn(RpcClient, Rng)) {
        while Instant::now() < self.end {
            work(self.client.clone(), self.random.fork()).await;
            sleep(Duration::from_micros(self.think_us.draw(&mut self.random))).await;
        }
    }
}
