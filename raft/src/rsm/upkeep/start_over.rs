//! Repairs a folder that is too damaged to open, from the other nodes.
//!
//! The node gives up its data and its incarnation, and returns as one whose folder was wiped: it votes for nobody until
//! it has caught up. It does so only after a leader has shown that it has a majority without this node. Such a leader
//! has everything that was ever committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use traitwire::RpcClient;

use crate::outbound::node_client;
use crate::rsm::config::NodeConfig;
use crate::services::member::{Members as _, MembersStub};
use crate::services::raft::{ClusterId, NodeId};
use crate::services::rsm::{Rsm as _, RsmStub};
use crate::storage::folder::remove_data;
use crate::storage::wal::{Remains, remains};
use crate::storage::{Disk, IdentityFile, NodeIdentity, Standing, StorageError, lock};

/// How long a node looks for such a leader, and how often.
const SEARCH_TIME: Duration = Duration::from_secs(10);
const SEARCH_PAUSE: Duration = Duration::from_millis(200);

type Urls = BTreeMap<NodeId, String>;

/// Empties the folder, and returns the URLs of the members. This blocks.
///
/// # Errors
/// `damage`, if the other nodes cannot make up for it. The folder is unchanged then.
pub(in crate::rsm) fn start_over(
    disk: &Arc<dyn Disk>,
    config: &NodeConfig,
    mut damage: StorageError,
) -> Result<Urls, StorageError> {
    let _lock = lock(&**disk)?;
    let identity = IdentityFile::read(&**disk).ok().flatten();
    let Remains { owner, membership } = remains(&**disk);
    let is_own = identity.is_some() || owner.is_some_and(|it| it.node == config.id && it.cluster == config.cluster);
    let cluster_id =
        identity.as_ref().and_then(|it| it.cluster_id).or(membership.as_ref().and_then(|it| it.cluster_id));
    let mut urls: Urls = membership.into_iter().flat_map(|it| it.members).map(|it| (it.id, it.url)).collect();
    urls.extend(config.peers.clone());
    let Some(cluster_id) = cluster_id.filter(|_| is_own && urls.keys().any(|id| *id != config.id)) else {
        return Err(damage);
    };
    tracing::error!(id = config.id, "the data folder is damaged, so the node asks the others for theirs: {damage}");
    let Some(urls) = on_other_thread(search(config, cluster_id, urls)) else {
        if let StorageError::Damaged { what, .. } = &mut damage {
            *what += ", and the other nodes have no leader from which this one could fetch the data";
        }
        return Err(damage);
    };
    let new = NodeIdentity {
        cluster_id: Some(cluster_id),
        standing: Standing::LogLost,
        skipped: identity.map(|it| it.skipped).unwrap_or_default(),
        ..NodeIdentity::new(config.id, config.cluster.clone())
    };
    // First, so that no part of the old log is ever taken for all that the old incarnation has promised.
    IdentityFile::create(disk.clone(), new)?;
    remove_data(&**disk)?;
    tracing::warn!(id = config.id, "removed the damaged data: the node fetches it, and votes again once it has it");
    Ok(urls)
}

/// The caller may be on a thread of a runtime, which cannot wait for a future.
fn on_other_thread(search: impl Future<Output = Urls> + Send) -> Option<Urls> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        let found = runtime.block_on(async { timeout(SEARCH_TIME, search).await.ok() });
        runtime.shutdown_background();
        found
    };
    std::thread::scope(|scope| std::thread::Builder::new().spawn_scoped(scope, run).ok()?.join().ok()?)
}

/// Waits until a leader of the cluster has confirmed its majority. Returns the URLs of the members.
async fn search(config: &NodeConfig, cluster_id: ClusterId, mut urls: Urls) -> Urls {
    loop {
        let others = urls.iter().filter(|(id, _)| **id != config.id);
        let clients = others.map(|(_, url)| node_client(config.http.as_ref(), config.id, url).build());
        let answers = join_all(clients.map(|client| ask(client, config.id, cluster_id))).await;
        let mut has_leader = false;
        for (members, leads) in answers.into_iter().flatten() {
            has_leader |= leads;
            urls.extend(members.into_iter().filter(|(id, _)| !config.peers.contains_key(id)));
        }
        if has_leader {
            return urls;
        }
        sleep(SEARCH_PAUSE).await;
    }
}

/// The members that a node of the cluster knows, and whether it leads a majority right now.
async fn ask(client: RpcClient, own: NodeId, cluster_id: ClusterId) -> Option<(Urls, bool)> {
    let rsm = RsmStub::new(client.clone());
    rsm.status().await.ok().filter(|status| status.cluster_id == Some(cluster_id) && status.id != own)?;
    let members = MembersStub::new(client).list().await.ok()?.members;
    let urls = members.into_iter().filter_map(|member| Some((member.id, member.url?))).collect();
    Some((urls, rsm.read_index().await.is_ok()))
}
