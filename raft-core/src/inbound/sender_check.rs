//! Decides which messages of other nodes may reach the core, and writes down what must be durable before they are
//! answered.
//!
//! The id of a cluster is on a node's disk before the node answers one of its messages, and messages of other clusters
//! never reach the core. A cluster from the first release has no id, and so lacks this check until all its nodes are
//! upgraded.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;
use traitwire::log::LogThrottle;
use traitwire::sync::Mutex;
use traitwire::{Code, RpcError, RpcResult};

use crate::core::{Admission, Receiver, Reply, SenderRefusal};
use crate::outbound::protocol::{Protocols, REFUSED_SENDER};
use crate::services::raft::{AppendOutcome, ClusterId, NodeId, Sender, SnapshotProgress};
use crate::storage::{IdentityFile, NodeIdentity, SnapshotAccess, Standing};
use crate::{Caller, KnownMembership, Profile, Status};

/// The greatest number of refused senders that are remembered, so that each is logged once.
const REFUSED_MAX: usize = 1_024;

/// A refusal is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Checks the senders of messages.
pub(super) struct SenderCheck {
    id: NodeId,
    profile: Arc<Profile>,
    membership: watch::Receiver<Arc<KnownMembership>>,
    status: watch::Receiver<Status>,
    /// Runs the blocking writes of the identity file.
    disk: SnapshotAccess,
    /// Whether the identity file already says that this node has promised something.
    is_member: AtomicBool,
    /// The senders and kinds of refusal that have occurred.
    refused: Mutex<BTreeSet<(NodeId, &'static str)>>,
    refused_log: LogThrottle,
    claim: Mutex<Option<Claim>>,
}

/// A message from another cluster, whose sender takes this node for a member of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub at: Instant,
    pub from: NodeId,
    /// The id that the sender takes this node to have.
    pub meant: NodeId,
    /// The id of the sender's cluster.
    pub cluster_id: Option<ClusterId>,
}

impl SenderCheck {
    pub(crate) fn new(
        id: NodeId,
        profile: Arc<Profile>,
        membership: watch::Receiver<Arc<KnownMembership>>,
        status: watch::Receiver<Status>,
        disk: SnapshotAccess,
    ) -> Self {
        // Without an identity file, there is nowhere to record a promise.
        let is_member = profile.identity.as_ref().is_none_or(|file| file.standing() == Standing::Member);
        Self {
            id,
            profile,
            membership,
            status,
            disk,
            is_member: AtomicBool::new(is_member),
            refused: Mutex::default(),
            refused_log: LogThrottle::new(LOG_INTERVAL),
            claim: Mutex::default(),
        }
    }

    /// The last message from another cluster.
    pub(crate) fn claim(&self) -> Option<Claim> {
        self.claim.lock().clone()
    }

    /// Checks whether a message of this sender may reach the core. A node that has no cluster id yet may take that of
    /// the sender, which *adopts* it. The id is then on the disk when this returns.
    ///
    /// # Errors
    /// Why the message must not reach the core.
    pub(crate) async fn admit(&self, sender: &Sender) -> RpcResult<()> {
        self.check_certificate(sender.from)?;
        match self.decide(sender) {
            Admission::Accepted => Ok(()),
            Admission::Refused(refusal) => Err(self.refuse(sender, &refusal)),
            Admission::Adopt(cluster_id) => {
                self.adopt(sender.from, cluster_id).await?;
                // Another cluster may have adopted the node first.
                match self.decide(sender) {
                    Admission::Refused(refusal) => Err(self.refuse(sender, &refusal)),
                    Admission::Accepted | Admission::Adopt(_) => Ok(()),
                }
            }
        }
    }

    /// Refuses a message whose sender is not the owner of the certificate with which it came.
    fn check_certificate(&self, from: NodeId) -> RpcResult<()> {
        let Profile { cluster, http, .. } = &*self.profile;
        let expected = Caller::Node(from);
        // `http` is set only in a cluster that uses certificates.
        if http.is_none() || Caller::is_current_node(cluster, from) {
            return Ok(());
        }
        let message = format!("a message of {expected} needs a certificate for {}", expected.uri(cluster));
        if let Some(suppressed) = self.refused_log.permit() {
            tracing::warn!(id = self.id, from, suppressed, "refused a message: {message}");
        }
        Err(RpcError::new(Code::PermissionDenied, message).not_executed())
    }

    /// Applies the core's rules for senders to what this node knows now.
    fn decide(&self, sender: &Sender) -> Admission {
        let (incarnation, cluster_id) = self.profile.ids();
        let log_is_empty = self.status.borrow().last_index == 0;
        let known = self.membership.borrow();
        let receiver = Receiver {
            cluster: &self.profile.cluster,
            // This equals the sender's version if this node speaks that one.
            protocol: Protocols::OWN.nearest(sender.protocol),
            id: self.id,
            incarnation,
            cluster_id,
            membership: &known.membership,
            membership_index: known.index,
            committed: &known.committed,
            log_is_empty,
        };
        receiver.admit(sender)
    }

    /// Records durably that this node belongs to a cluster, unless it belongs to one already. `from` is only logged.
    async fn adopt(&self, from: NodeId, cluster_id: ClusterId) -> RpcResult<()> {
        let Some(file) = &self.profile.identity else { return Ok(()) };
        let adopt = move |identity: &mut NodeIdentity| {
            identity.cluster_id.get_or_insert(cluster_id);
        };
        self.write(file, adopt).await?;
        let (_, adopted_by) = file.ids();
        if adopted_by == Some(cluster_id) {
            tracing::info!(id = self.id, from, %cluster_id, "this node belongs to a cluster now");
        }
        Ok(())
    }

    /// Marks this node as a member in its identity file, before it sends its first *promise*: a reply that grants a
    /// vote or confirms entries. If the log is later found empty, the mark shows that the log was lost.
    ///
    /// # Errors
    /// If that fails. The reply must not be sent then.
    pub(super) async fn note_promise(&self, reply: &Reply) -> RpcResult<()> {
        if self.is_member.load(Ordering::Relaxed) || !is_promise(reply) {
            return Ok(());
        }
        if let Some(file) = &self.profile.identity {
            self.write(file, |identity| identity.standing = Standing::Member).await?;
        }
        self.is_member.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Changes the identity file, and waits until the change is durable.
    async fn write(
        &self,
        file: &Arc<IdentityFile>,
        change: impl FnOnce(&mut NodeIdentity) + Send + 'static,
    ) -> RpcResult<()> {
        let file = file.clone();
        // The inner error is that of the write. The outer one says that it has no result.
        match self.disk.run(move |_| file.update(change)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => {
                if let Some(suppressed) = self.refused_log.permit() {
                    tracing::error!(id = self.id, suppressed, "cannot write the identity of this node: {error}");
                }
                Err(RpcError::unavailable("this node cannot write its identity").not_executed())
            }
            Err(_) => Err(RpcError::unavailable("this node is stopping")),
        }
    }

    /// Returns the error for a refused sender, and logs it the first time. Remembers a [`Claim`] if this node has no
    /// cluster id yet, or the sender's cluster has the same name and another id. The claim lets the node tell its
    /// operator that another cluster takes it for a member.
    fn refuse(&self, sender: &Sender, refusal: &SenderRefusal) -> RpcError {
        let from = sender.from;
        let kind = refusal.kind();
        let (_, own_cluster_id) = self.profile.ids();
        let has_other_id = sender.cluster_id.is_some() && sender.cluster_id != own_cluster_id;
        let has_same_name = sender.cluster == self.profile.cluster;
        if own_cluster_id.is_none() || (has_other_id && has_same_name) {
            let claim = Claim { at: Instant::now(), from, meant: sender.to, cluster_id: sender.cluster_id };
            *self.claim.lock() = Some(claim);
        }
        let mut refused = self.refused.lock();
        let is_first = if refused.len() < REFUSED_MAX { refused.insert((from, kind)) } else { false };
        if is_first && let Some(suppressed) = self.refused_log.permit() {
            tracing::warn!(id = self.id, from, suppressed, "refused a message: {refusal}");
        }
        drop(refused);
        let error = RpcError::new(Code::FailedPrecondition, refusal.to_string()).not_executed();
        let error = error.with_detail(json!({ REFUSED_SENDER: kind }));
        // A sender with the wrong protocol learns this node's versions, so that it can choose a common one.
        if matches!(refusal, SenderRefusal::Protocol { .. }) { Protocols::OWN.name_in(error) } else { error }
    }
}

/// Whether a reply contains a promise that must survive: a vote, or entries on the disk of this node.
fn is_promise(reply: &Reply) -> bool {
    match reply {
        Reply::Vote(reply) => reply.granted,
        Reply::Append(reply) => matches!(reply.outcome, AppendOutcome::Matched(_)),
        Reply::Snapshot(reply) => reply.progress == SnapshotProgress::Installed,
        Reply::PreVote(_) | Reply::TimeoutNow(_) => false,
    }
}

/// Why a peer refuses the messages of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenderRejection {
    /// The sender is no longer a member, or another node has replaced it.
    Expelled,
    /// The sender belongs to another cluster.
    OtherCluster,
}

impl SenderRejection {
    /// The reason in an error from a peer. `None` for any other error, including a refusal for another reason, such as
    /// the version of the protocol.
    pub fn from_error(error: &RpcError) -> Option<Self> {
        let kind = error.details().iter().find_map(|detail| detail.get(REFUSED_SENDER))?;
        match kind.as_str()? {
            "not_member" | "replaced" => Some(Self::Expelled),
            "cluster" | "cluster_id" => Some(Self::OtherCluster),
            _ => None,
        }
    }

    /// An error in which [`Self::from_error`] finds [`Self::OtherCluster`].
    #[doc(hidden)]
    pub fn other_cluster(message: String) -> RpcError {
        RpcError::new(Code::FailedPrecondition, message).with_detail(json!({ REFUSED_SENDER: "cluster_id" }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::{AppendEntriesReply, InstallSnapshotReply, VoteReply};

    #[test]
    fn what_a_crash_must_not_take_back_is_a_promise() {
        let vote = |granted| VoteReply { term: 1, granted };
        let append = |outcome| Reply::Append(AppendEntriesReply { term: 1, round: 1, outcome });
        let snapshot = |progress| Reply::Snapshot(InstallSnapshotReply { term: 1, round: 1, last_index: 3, progress });
        for (reply, expected) in [
            (Reply::Vote(vote(true)), true),
            (Reply::Vote(vote(false)), false),
            (Reply::PreVote(vote(true)), false),
            (append(AppendOutcome::Matched(3)), true),
            (append(AppendOutcome::OldTerm), false),
            (snapshot(SnapshotProgress::Installed), true),
            (snapshot(SnapshotProgress::Next(9)), false),
        ] {
            assert_eq!(is_promise(&reply), expected, "{reply:?}");
        }
    }

    #[test]
    fn a_refusal_says_what_it_means_for_the_sender() {
        let error = |kind: &str| RpcError::unavailable("no").with_detail(json!({ REFUSED_SENDER: kind }));
        assert_eq!(SenderRejection::from_error(&error("replaced")), Some(SenderRejection::Expelled));
        assert_eq!(SenderRejection::from_error(&error("not_member")), Some(SenderRejection::Expelled));
        assert_eq!(SenderRejection::from_error(&error("cluster_id")), Some(SenderRejection::OtherCluster));
        assert_eq!(SenderRejection::from_error(&error("incarnation")), None);
        assert_eq!(SenderRejection::from_error(&RpcError::unavailable("no")), None);
    }
}
