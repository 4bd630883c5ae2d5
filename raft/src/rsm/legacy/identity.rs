//! Adopts a data directory of the first release, which has a log but no identity file.
//!
//! That log does not name the members, so the identity file lists them until a leader has given the cluster an id.

use crate::rsm::config::NodeConfig;
use crate::rsm::error::OpenError;
use crate::services::raft::{Membership, NodeId};
use crate::storage::{NodeIdentity, Standing};

/// Makes a new identity that of a member. The members are those of `--peers`, or else this node alone. `voted_for` and
/// `membership` are what the directory holds.
///
/// # Errors
/// If `--peers` is missing although the directory shows another node.
pub(in crate::rsm) fn adopt(
    identity: &mut NodeIdentity,
    config: &NodeConfig,
    voted_for: Option<NodeId>,
    membership: Option<&Membership>,
) -> Result<(), OpenError> {
    let id = config.id;
    let mut members = config.peers.clone();
    if members.is_empty() {
        let mut known_nodes = voted_for.into_iter().chain(membership.into_iter().flat_map(Membership::nodes));
        // Alone, it would become the leader with the log of a larger cluster.
        if let Some(other) = known_nodes.find(|node| *node != id) {
            return Err(OpenError::NeedsPeers { path: config.data.clone(), id, other });
        }
        members.insert(id, config.url.clone().unwrap_or_default());
    }
    let incarnation = identity.incarnation;
    let message = "added an identity to this data directory from an earlier version";
    tracing::info!(id, %incarnation, members = ?members.keys(), "{message}");
    identity.static_members = members;
    identity.standing = Standing::Member;
    Ok(())
}
