//! Decides which node a data directory belongs to when it is opened, from its content and from how the node is started.

use std::sync::Arc;

use super::bootstrap::ids;
use crate::core::Restored;
use crate::rsm::config::NodeConfig;
use crate::rsm::error::OpenError;
use crate::rsm::legacy;
use crate::services::raft::{Incarnation, Membership};
use crate::storage::{Disk, IdentityFile, NodeIdentity, Standing};

/// Reads the identity file of a directory, before anything in it is changed. `None` if there is no such file.
///
/// # Errors
/// If the directory belongs to another node or cluster than `config` names.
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

/// Decides the identity of the node, now that its log is known and the directory is locked, and saves it. `found` is
/// the content of the identity file, if there was one, and `restored` is what the log holds.
///
/// Fails if the file cannot be written, or if the directory is from an earlier version and needs `--peers`.
pub(in crate::rsm) fn settle(
    disk: Arc<dyn Disk>,
    config: &NodeConfig,
    found: Option<NodeIdentity>,
    restored: &Restored,
) -> Result<IdentityFile, OpenError> {
    let id = config.id;
    let had_file = found.is_some();
    let mut identity = found.unwrap_or_else(|| NodeIdentity::new(id, config.cluster.clone()));
    if is_empty(restored) {
        settle_without_log(&mut identity, config);
    } else if had_file {
        // `Member` records that the node may have voted or acknowledged entries. If a later start finds the log empty,
        // it was lost.
        identity.standing = Standing::Member;
    } else {
        legacy::identity::adopt(&mut identity, config, restored.voted_for, membership(restored))?;
    }
    if config.bootstrap && !is_empty(restored) {
        tracing::warn!(id, "ignored --bootstrap: the node has data, so its cluster was bootstrapped before");
    }
    // The identity is written again, because the last sync may have failed.
    Ok(IdentityFile::create(disk, identity)?)
}

/// Updates the identity of a node whose log is empty. A member has lost its log, and gets a new incarnation (the random
/// id of its data directory). A new node takes the cluster id from `--join`, or else has none.
fn settle_without_log(identity: &mut NodeIdentity, config: &NodeConfig) {
    let id = config.id;
    match identity.standing {
        // A cluster may have admitted the node, but it has neither voted nor acknowledged entries, and so is free
        // again.
        Standing::New => identity.cluster_id = None,
        // An earlier start has recorded that the node waits for its cluster, and it still does.
        Standing::Joining | Standing::LogLost => {}
        Standing::Member => {
            let before = identity.incarnation;
            let cluster_id = identity.cluster_id.map(|cluster_id| cluster_id.to_string());
            // The node has lost its votes and entries with its log, so it must not pass for the one that had them.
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

/// Whether a node has no term, vote, entries or snapshot: it is new, or has lost its log.
pub(in crate::rsm) fn is_empty(restored: &Restored) -> bool {
    let has_term_or_vote = restored.term > 0 || restored.voted_for.is_some();
    let has_log = restored.snapshot.is_some() || restored.last_index() > 0;
    !has_term_or_vote && !has_log
}

/// The newest membership in a log or its snapshot.
pub(in crate::rsm) fn membership(restored: &Restored) -> Option<&Membership> {
    let in_log = restored.memberships().next_back().map(|(_, membership)| membership);
    in_log.or_else(|| restored.snapshot.as_ref().map(|snapshot| &*snapshot.membership))
}

/// Warns if the nodes of the command line differ from the membership, which is decisive.
pub(in crate::rsm) fn warn_of_peers(config: &NodeConfig, membership: &Membership) {
    let listed: Vec<_> = config.peers.keys().copied().collect();
    let members = membership.nodes();
    if !listed.is_empty() && !members.is_empty() && listed != members {
        let peers = ids(&listed);
        let members = ids(&members);
        tracing::warn!(
            id = config.id,
            peers,
            members,
            "--peers does not list the members of the cluster: it only says where they are, and members without a URL \
             there are reached at the one that they had"
        );
    }
}
