//! What a node of the store has beyond that of any service: watches, permissions for keys, and its part of the console.

use std::sync::{Arc, OnceLock};

use traitwire::{Bytes, Call, HttpServer, RpcError, RpcResult};
use traitwire_kv::index::SERVICES;
use traitwire_kv::kv_raft::rsm::{NodeConfig, OpenError};
use traitwire_kv::kv_raft::server::{self, NodeState};
use traitwire_kv::kv_single::server::{SingleKvServer, services_of};
use traitwire_kv::rights::Rights;
use traitwire_kv::state::KvState;
use traitwire_kv::watch::ReadState;
use traitwire_raft::cli::extras::{Console, Extras, KeyPermissions, Started};

use super::arguments::ETCD;

/// The state of the node in this process. It knows the owners of leases.
static STATE: OnceLock<Arc<dyn ReadState>> = OnceLock::new();

/// What the store adds to the command line that all replicated services share.
pub(super) fn extras() -> Extras {
    Extras {
        start: Some(start),
        services: Some(SERVICES.to_vec()),
        count_keys: Some(KvState::count_keys),
        key_permissions: Some(|read, write| Box::new(Prefixes(Rights { read, write }))),
        // The call that shows whether a server without a status serves. The key need not exist.
        probe: Some(("get", r#"{"key":"status"}"#)),
        // Some commands also accept the URLs of etcd in `--endpoints`.
        foreign: Some(ETCD),
        console: Some(Console {
            html: concat!(include_str!("node/keys.html"), include_str!("node/dialogs.html")),
            script: include_str!("node/keys.js"),
        }),
        // Environment variables that belong to no option. `lock` sets this one for its command.
        variables: &["LOCK_TOKEN"],
        // What `cluster --secure` shows: a command, the path and the arguments of a call, and the options of a token.
        examples: Some(["kv put colour blue", "range", "{}", "--write orders/"]),
    }
}

/// Starts a node, or a server in memory if there is no `config`. Also sets `STATE`, where permission checks look up
/// leases, and starts the task that returns free memory to the system.
fn start(config: Option<&NodeConfig>) -> Result<Started, OpenError> {
    tokio::spawn(crate::allocator::keep_purging());
    let Some(config) = config else {
        let kv = Arc::new(SingleKvServer::new());
        STATE.get_or_init(|| kv.clone());
        return Ok(Started::memory(HttpServer::new(services_of(kv))));
    };
    let node = server::start(config)?;
    STATE.get_or_init(|| Arc::new(NodeState::new(&node)));
    Ok(Started::node(node.node(), server::http(&node)))
}

/// The permissions of one bearer token.
struct Prefixes(Rights);

#[traitwire::async_trait]
impl KeyPermissions for Prefixes {
    async fn check(&self, caller: &str, call: &Call) -> RpcResult<Bytes> {
        let state = STATE.get().ok_or_else(|| RpcError::unavailable("the node is starting").not_executed())?;
        self.0.check(caller, call, &**state).await
    }
}
