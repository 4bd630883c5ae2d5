//! One node of the replicated store. Everything that does not depend on keys is in [`traitwire_raft::replicated`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use traitwire::http::HeaderValue;
use traitwire::{HttpServer, Reading, RpcError};
use traitwire_raft::node::LeaderClient;
use traitwire_raft::replicated::Machine;
use traitwire_schema::Catalogue;

use super::old_leases::expire_leases_until_upgraded;
use super::rsm::{NodeConfig, OpenError, RsmHandle};
use crate::index::SERVICES;
use crate::services::kv::{KvCalls, KvReplica};
use crate::services::watch::KvWatchServer;
use crate::state::KvState;
use crate::watch::{ReadState, Watching};

/// How long a node tries to reach the state of the leader before the caller had better ask another node. It takes
/// two round trips, which may be slow.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

/// The fingerprint of this binary's services. Nodes compare it, and `schema probe` shows it.
static SCHEMA: LazyLock<HeaderValue> = LazyLock::new(|| {
    let catalogue = Catalogue::new(SERVICES).expect("a test creates this catalogue");
    HeaderValue::from_str(&catalogue.fingerprint()).expect("hexadecimal digits are valid in a header")
});

/// One node of the replicated store, started by [`start`].
pub type KvNode = KvReplica<KvState>;

/// The store as the state machine that Raft replicates.
pub type KvMachine = Machine<KvCalls<KvState>>;

/// Opens the node's data directory and starts the node. Must be called within a tokio runtime.
///
/// ```
/// use std::time::Duration;
///
/// use traitwire_kv::kv_raft::client::ClusterKvClient;
/// use traitwire_kv::kv_raft::rsm::NodeConfig;
/// use traitwire_kv::kv_raft::server;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// # let data = directory.path().to_owned();
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// let url = format!("http://{}", listener.local_addr()?);
/// // With these peers, the node bootstraps a cluster of one.
/// let node = server::start(&NodeConfig::new("example", 1, data).peer(1, &url))?;
/// tokio::spawn(node.serve(listener, std::future::pending()));
///
/// let kv = ClusterKvClient::new([url], 1);
/// kv.try_put("colour", "blue", 0, Duration::from_secs(5)).await?;
/// node.stop().await;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// See [`OpenError`].
pub fn start(config: &NodeConfig) -> Result<KvNode, OpenError> {
    let machine = KvMachine::default().with_prefetch(KvState::prefetch).with_frees_space(KvState::frees_space);
    let node = KvNode::open_machine(&config.clone().schema(SCHEMA.clone()), machine)?;
    tokio::spawn(expire_leases_until_upgraded(Arc::downgrade(node.node().rsm())));
    Ok(with_watch(node))
}

/// The HTTP server of a node. Its metrics include the number of keys and leases.
pub fn http(node: &KvNode) -> HttpServer {
    let rsm = node.node().rsm();
    node.server().metrics(|registry| {
        let registry = registry.sub_registry_with_prefix("traitwire_kv");
        let mut gauge = |name: &str, help: &str, read: fn(&KvState) -> u64| {
            // During a restore, a gauge keeps its last value.
            let last = AtomicU64::new(0);
            let rsm = rsm.clone();
            #[expect(clippy::cast_precision_loss, reason = "there are fewer than 2^53")]
            let sample = move || {
                rsm.try_peek(|_, machine| last.store(read(machine.state()), Ordering::Relaxed));
                last.load(Ordering::Relaxed) as f64
            };
            registry.register(name, help, Reading::gauge(sample));
        };
        gauge("keys", "Keys in the store", |state| state.store().len() as u64);
        gauge("size_bytes", "Bytes of all keys and values", |state| state.store().bytes());
        gauge("leases", "Leases that have not ended", |state| state.lease_count() as u64);
    })
}

/// Adds the service that reports changes to a node.
pub fn with_watch(node: KvNode) -> KvNode {
    let watching = Watching::new(Arc::new(NodeState::new(&node)));
    node.beside(KvWatchServer::new(watching))
}

/// The state of one node, for calls that bypass the log.
#[derive(Debug)]
pub struct NodeState {
    rsm: Arc<RsmHandle<KvMachine>>,
    leader: LeaderClient<KvMachine>,
}

impl NodeState {
    /// The state of this node.
    pub fn new(node: &KvNode) -> Self {
        Self { rsm: node.node().rsm().clone(), leader: node.node().leader() }
    }
}

#[traitwire::async_trait]
impl ReadState for NodeState {
    fn read(&self, look: &mut dyn FnMut(u64, &KvState)) {
        self.rsm.peek_at(|cx, machine| look(cx.revision(), machine.state()));
    }

    fn try_read(&self, look: &mut dyn FnMut(u64, &KvState)) {
        self.rsm.try_peek(|cx, machine| look(cx.revision(), machine.state()));
    }

    async fn catch_up(&self) -> bool {
        matches!(tokio::time::timeout(CATCH_UP_TIME, self.leader.catch_up()).await, Ok(Ok(())))
    }

    async fn outdated(&self) -> RpcError {
        self.leader.outdated().await
    }
}
