//! Repairs a folder that is too damaged to open, from the other nodes.
//!
//! The node gives up its data and its incarnation, and returns as one whose folder was wiped: it votes for nobody until
//! it has caught up. It does so only after a leader has committed a new entry without this node. A quorum of the
//! others then has everything that was ever committed. Heartbeats would not show that: a follower may be far behind.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use traitwire::RpcClient;

use crate::outbound::node_client;
use crate::rows::Backend;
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

/// Empties the folder, and returns the URLs of the members. Any error but damage is returned as it is.
///
/// # Errors
/// `damage`, if the other nodes cannot make up for it. The folder is unchanged then.
#[cfg_attr(not(feature = "bugs"), expect(unreachable_pub, reason = "simulators call it"))]
pub async fn start_over(
    disk: &Arc<dyn Disk>,
    config: &NodeConfig,
    mut damage: StorageError,
) -> Result<Urls, StorageError> {
    if !damage.is_damage() {
        return Err(damage);
    }
    let _lock = lock(&**disk)?;
    let identity = IdentityFile::read(&**disk).ok().flatten();
    let Remains { owner, membership } = remains(&**disk);
    let is_own = identity.is_some() || owner.is_none_or(|it| it.node == config.id && it.cluster == config.cluster);
    let cluster_id =
        identity.as_ref().and_then(|it| it.cluster_id).or(membership.as_ref().and_then(|it| it.cluster_id));
    let mut urls: Urls = membership.into_iter().flat_map(|it| it.members).map(|it| (it.id, it.url)).collect();
    urls.extend(config.peers.clone());
    if !is_own || urls.keys().all(|id| *id == config.id) {
        return Err(damage);
    }
    tracing::error!(id = config.id, "the data directory is damaged, so the node asks the others for theirs: {damage}");
    let Ok((cluster_id, urls)) = timeout(SEARCH_TIME, search(config, cluster_id, urls)).await else {
        if let StorageError::Damaged { what, .. } = &mut damage {
            *what += ", and the other nodes have no leader that can commit without this one";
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
    let _left_to_the_next_snapshot = Backend::new(Some(disk.clone()), 0).remove_bases();
    tracing::warn!(id = config.id, "removed the damaged data: the node fetches it, and votes again once it has it");
    Ok(urls)
}

/// The caller may be on a thread of a runtime, which cannot wait for a future.
pub(in crate::rsm) fn block_on<T: Send>(work: impl Future<Output = T> + Send) -> io::Result<T> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let result = runtime.block_on(work);
        runtime.shutdown_background();
        Ok(result)
    };
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, run)?.join().unwrap_or_else(|it| resume_unwind(it))
    })
}

/// Waits until a leader of the cluster has committed an entry. Returns its cluster and the URLs of the members.
async fn search(config: &NodeConfig, cluster_id: Option<ClusterId>, mut urls: Urls) -> (ClusterId, Urls) {
    loop {
        let others = urls.iter().filter(|(id, _)| **id != config.id);
        let clients = others.map(|(_, url)| node_client(config.http.as_ref(), config.id, url).build());
        let answers = join_all(clients.map(|client| ask(client, config, cluster_id))).await;
        for (members, leads) in answers.into_iter().flatten() {
            urls.extend(members.into_iter().filter(|(id, _)| !config.peers.contains_key(id)));
            if let Some(cluster_id) = leads {
                return (cluster_id, urls);
            }
        }
        sleep(SEARCH_PAUSE).await;
    }
}

/// The members that a node of the cluster knows, and the id of the cluster if that node has just committed an entry.
///
/// A folder that no longer names its cluster is like an empty one: a cluster of the right name must know this node.
async fn ask(client: RpcClient, own: &NodeConfig, cluster_id: Option<ClusterId>) -> Option<(Urls, Option<ClusterId>)> {
    let list = MembersStub::new(client.clone()).list().await.ok().filter(|list| list.node != own.id)?;
    let knows_this_node = list.cluster == own.cluster && list.members.iter().any(|member| member.id == own.id);
    let found = list.cluster_id.filter(|found| cluster_id.or(own.join).map_or(knows_this_node, |it| it == *found))?;
    let urls = list.members.into_iter().filter_map(|member| Some((member.id, member.url?))).collect();
    // Every release writes an entry for a session.
    Some((urls, RsmStub::new(client).open_session().await.is_ok().then_some(found)))
}
