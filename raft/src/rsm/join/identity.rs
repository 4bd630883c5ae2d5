//! Decides which node a data folder belongs to when it is opened, from its content and from how the node is started.

use std::sync::Arc;

use crate::core::Restored;
use crate::rsm::config::NodeConfig;
use crate::rsm::error::OpenError;
use crate::services::raft::{Incarnation, Membership, NodeId};
use crate::storage::{Disk, IdentityFile, NodeIdentity, Standing};

/// Reads the owner of a folder, before anything in it is changed.
pub(in crate::rsm) fn read(disk: &dyn Disk, config: &NodeConfig) -> Result<Option<NodeIdentity>, OpenError> {
    let found = IdentityFile::read(disk)?;
    if let Some(found) = &found
        && (found.node != config.id || found.cluster != config.cluster)
    {
        let what = format!(
            "belongs to node {} of cluster `{}`, and this is node {} of cluster `{}`",
            found.node, found.cluster, config.id, config.cluster
        );
        return Err(IdentityFile::foreign(disk, what).into());
    }
    Ok(found)
}

/// Decides the identity of the node, now that its log is known and the folder is locked, and saves it.
pub(in crate::rsm) fn settle(
    disk: Arc<dyn Disk>,
    config: &NodeConfig,
    found: Option<NodeIdentity>,
    restored: &Restored,
) -> Result<IdentityFile, OpenError> {
    let id = config.id;
    let had_file = found.is_some();
    let mut identity = found.unwrap_or_else(|| NodeIdentity::new(id, config.cluster.clone()));
    match (is_empty(restored), had_file) {
        (true, _) => begin(&mut identity, config),
        (false, true) => identity.standing = Standing::Member,
        (false, false) => {
            identity.static_members = members_of_earlier_version(config, restored)?;
            identity.standing = Standing::Member;
            let (incarnation, members) = (identity.incarnation, names(identity.static_members.keys()));
            tracing::info!(
                id,
                %incarnation,
                members,
                "added an identity to this data directory from an earlier version"
            );
        }
    }
    if config.bootstrap && !is_empty(restored) {
        tracing::warn!(id, "ignored --bootstrap: the node has data, so its cluster was bootstrapped before");
    }
    // The identity is written again, because the last sync may have failed.
    Ok(IdentityFile::create(disk, identity)?)
}

/// Decides what an empty log means for a node.
fn begin(identity: &mut NodeIdentity, config: &NodeConfig) {
    let id = config.id;
    match identity.standing {
        // The node was admitted to a cluster, but has promised nothing yet.
        Standing::New => identity.cluster_id = None,
        Standing::Joining | Standing::LogLost => {}
        Standing::Member => {
            let (before, cluster_id) = (identity.incarnation, identity.cluster_id.map(|it| it.to_string()));
            identity.incarnation = Incarnation::random();
            identity.standing = Standing::LogLost;
            identity.static_members.clear();
            tracing::error!(
                id, %before, cluster_id,
                "the log of this directory is gone: the node does not vote until it has rejoined its cluster and \
                 caught up"
            );
        }
    }
    if let Some(cluster_id) = config.join
        && identity.standing == Standing::New
    {
        identity.cluster_id = Some(cluster_id);
        identity.standing = Standing::Joining;
    }
}

/// Whether a node has no term, entries or snapshot: it has promised nothing, or has lost its promises.
pub(in crate::rsm) fn is_empty(restored: &Restored) -> bool {
    restored.term == 0 && restored.voted_for.is_none() && restored.snapshot.is_none() && restored.last_index() == 0
}

/// The newest membership in a log or its snapshot.
pub(in crate::rsm) fn membership(restored: &Restored) -> Option<&Membership> {
    let in_log = restored.memberships().next_back().map(|(_, membership)| membership);
    in_log.or_else(|| restored.snapshot.as_ref().map(|snapshot| &*snapshot.membership))
}

/// The members of a cluster of an earlier version, whose log does not name them.
fn members_of_earlier_version(
    config: &NodeConfig,
    restored: &Restored,
) -> Result<std::collections::BTreeMap<NodeId, String>, OpenError> {
    if !config.peers.is_empty() {
        return Ok(config.peers.clone());
    }
    let other = restored.voted_for.filter(|node| *node != config.id);
    let named = membership(restored).into_iter().flat_map(Membership::nodes).find(|node| *node != config.id);
    match other.or(named) {
        // Alone it would become the leader with the log of another cluster.
        Some(other) => Err(OpenError::NeedsPeers { path: config.data.clone(), id: config.id, other }),
        None => Ok([(config.id, config.url.clone().unwrap_or_default())].into()),
    }
}

/// Warns if the nodes of the command line differ from the membership, which is decisive.
pub(in crate::rsm) fn warn_of_peers(config: &NodeConfig, membership: &Membership) {
    let (listed, members): (Vec<_>, _) = (config.peers.keys().copied().collect(), membership.nodes());
    if !listed.is_empty() && !members.is_empty() && listed != members {
        let (peers, members) = (names(&listed), names(&members));
        tracing::warn!(
            id = config.id,
            peers,
            members,
            "--peers does not list the members of the cluster: it only says where they are, and members without a URL \
             there are reached at the one that they had"
        );
    }
}

fn names<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    super::bootstrap::ids(ids)
}
