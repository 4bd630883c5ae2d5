//! Repairs a data directory that is too damaged to open, from the other nodes.
//!
//! The node gives up its data and its incarnation, and returns as one whose directory was wiped: it votes for nobody
//! until it has caught up. It does so only after a leader has committed a new entry without this node. A quorum of the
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
use crate::storage::directory::remove_data;
use crate::storage::wal::{Remains, remains};
use crate::storage::{Disk, IdentityFile, NodeIdentity, Standing, StorageError, lock};

/// How long a node looks for such a leader, and how often. That leaves time for several elections.
const SEARCH_TIME: Duration = Duration::from_secs(10);
const SEARCH_PAUSE: Duration = Duration::from_millis(200);

type Urls = BTreeMap<NodeId, String>;

/// What another node of the cluster has answered.
struct PeerAnswer {
    cluster_id: ClusterId,
    members: Urls,
    /// Whether it has just committed an entry.
    has_committed: bool,
}

/// Removes the damaged data of this node, once a leader of the other nodes has committed an entry without it. Returns
/// the URLs of the members, from which the node then fetches the data. It looks for that leader for up to 10 s.
///
/// # Errors
/// `damage` itself, if it is another kind of error or the other nodes cannot make up for it. The directory is unchanged
/// then. Also any error in locking or rewriting the directory.
#[cfg_attr(not(feature = "bugs"), expect(unreachable_pub, reason = "simulators call it"))]
pub async fn rejoin_from_peers(
    disk: &Arc<dyn Disk>,
    config: &NodeConfig,
    mut damage: StorageError,
) -> Result<Urls, StorageError> {
    if !damage.is_damage() {
        return Err(damage);
    }
    let _lock = lock(&**disk)?;
    // The identity file or the log may be the damaged part, so each says what it still can.
    let identity = IdentityFile::read(&**disk).unwrap_or(None);
    // `owner` is the node and the cluster that the log names, and `membership` the newest one that is readable.
    let Remains { owner, membership } = remains(&**disk);
    let mut cluster_id = identity.as_ref().and_then(|identity| identity.cluster_id);
    let mut urls = Urls::new();
    if let Some(membership) = membership {
        cluster_id = cluster_id.or(membership.cluster_id);
        urls.extend(membership.members.into_iter().map(|member| (member.id, member.url)));
    }
    urls.extend(config.peers.clone());

    // The start has compared an intact identity file with the settings already.
    let is_of_another_node =
        identity.is_none() && owner.is_some_and(|owner| owner.node != config.id || owner.cluster != config.cluster);
    let is_alone = urls.keys().all(|id| *id == config.id);
    if is_of_another_node || is_alone {
        return Err(damage);
    }
    tracing::error!(id = config.id, "the data directory is damaged, so the node asks the others for theirs: {damage}");
    let Ok((cluster_id, urls)) = timeout(SEARCH_TIME, find_leader(config, cluster_id, urls)).await else {
        if let StorageError::Damaged { what, .. } = &mut damage {
            *what += ", and the other nodes have no leader that can commit without this one";
        }
        return Err(damage);
    };

    // This has a new incarnation. It keeps the entries that an operator has told all nodes to skip.
    let new_identity = NodeIdentity {
        cluster_id: Some(cluster_id),
        standing: Standing::LogLost,
        skipped: identity.map(|old| old.skipped).unwrap_or_default(),
        ..NodeIdentity::new(config.id, config.cluster.clone())
    };
    // The new identity is written first. After a crash during the removal, the node must not vote under its old one
    // with only a part of the log that it has acknowledged.
    IdentityFile::create(disk.clone(), new_identity)?;
    remove_data(&**disk)?;
    // This removes the files of tables, which needs no cache (0). If it fails, restoring the leader's snapshot does it.
    let _ = Backend::new(Some(disk.clone()), 0).remove_bases(&[]);
    tracing::warn!(id = config.id, "removed the damaged data: the node fetches it, and votes again once it has it");
    Ok(urls)
}

/// Runs a future on a new thread with a runtime of its own, and blocks until it is done. The caller may be on a thread
/// of a runtime, which cannot start another one.
pub(in crate::rsm) fn block_on<T: Send>(work: impl Future<Output = T> + Send) -> io::Result<T> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let result = runtime.block_on(work);
        // A lookup of a name may still be blocking.
        runtime.shutdown_background();
        Ok(result)
    };
    thread::scope(|scope| match thread::Builder::new().spawn_scoped(scope, run)?.join() {
        Ok(result) => result,
        Err(panic) => resume_unwind(panic),
    })
}

/// Asks the others until a leader has committed an entry. Returns its cluster and the URLs of the members. Never
/// returns otherwise, so the caller sets a time limit.
async fn find_leader(config: &NodeConfig, cluster_id: Option<ClusterId>, mut urls: Urls) -> (ClusterId, Urls) {
    loop {
        let others = urls.iter().filter(|(id, _)| **id != config.id);
        let clients = others.map(|(_, url)| node_client(config.http.as_ref(), config.id, url).build());
        let answers = join_all(clients.map(|client| ask_peer(client, config, cluster_id))).await;
        for answer in answers.into_iter().flatten() {
            // The leader may be a member that the damaged log does not name. An operator's URLs take precedence.
            urls.extend(answer.members.into_iter().filter(|(id, _)| !config.peers.contains_key(id)));
            if answer.has_committed {
                return (answer.cluster_id, urls);
            }
        }
        sleep(SEARCH_PAUSE).await;
    }
}

/// Asks a node for the members, and has it commit an entry. `None` unless it is another node of this node's cluster.
async fn ask_peer(client: RpcClient, own: &NodeConfig, own_cluster_id: Option<ClusterId>) -> Option<PeerAnswer> {
    let list = MembersStub::new(client.clone()).list().await.ok()?;
    let cluster_id = list.cluster_id?;
    // `own.join` is the id of the cluster that this node was told to join, if any.
    let is_own_cluster = match own_cluster_id.or(own.join) {
        Some(expected) => expected == cluster_id,
        // A directory that no longer names its cluster is like an empty one: a cluster of that name must know this
        // node.
        None => list.cluster == own.cluster && list.members.iter().any(|member| member.id == own.id),
    };
    // `list.node` is the node that has answered.
    if !is_own_cluster || list.node == own.id {
        return None;
    }
    let members = list.members.into_iter().filter_map(|member| Some((member.id, member.url?))).collect();
    // Opening a session is the one call that commits an entry in every release and every service.
    let has_committed = RsmStub::new(client).open_session().await.is_ok();
    Some(PeerAnswer { cluster_id, members, has_committed })
}
