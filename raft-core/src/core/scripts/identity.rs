//! The identity of a node in a story.

use super::super::{Core, RaftConfig};
use crate::services::raft::{ClusterId, Incarnation, Membership};

/// What a node's folder says about it.
#[derive(Default)]
pub(super) struct Identity {
    pub(super) incarnation: Option<Incarnation>,
    pub(super) cluster_id: Option<ClusterId>,
    /// Whether it has learned that it is no longer a member.
    pub(super) is_expelled: bool,
}

impl Identity {
    /// The identity of a node that starts with these settings. A new node has no membership.
    pub(super) fn new(config: &mut RaftConfig, is_new: bool) -> Self {
        if is_new {
            config.membership = Membership::default();
            config.incarnation = Some(Incarnation(config.id.into()));
        }
        Self { incarnation: config.incarnation, ..Self::default() }
    }
}

/// Whether a node is a voter and a member, unless it is both.
pub(super) fn standing(core: &Core, identity: &Identity) -> String {
    let mut words = Vec::new();
    if !core.membership().has(core.id()) {
        words.push("no member");
    } else {
        words.extend((!core.is_voter()).then_some("learner"));
        words.extend((!core.is_member()).then_some("has to rejoin"));
    }
    if identity.is_expelled {
        words.push("expelled");
    }
    if words.is_empty() { String::new() } else { format!(" ({})", words.join(", ")) }
}
