//! Describes this node or another member, and finds the members that this node cannot reach.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use traitwire::{Code, RpcError, RpcResult};

use super::backup_notes::since_1970;
use super::others::check_id;
use super::service::{NodeService, status};
use crate::core::MEMBERS_MAX;
use crate::services::raft::{Member, NodeId};
use crate::services::rsm::{KeySpace, OverviewArgs, OverviewReply, Rsm as _, UnreachablePeer};
use crate::shared::contacts::reason;

/// The longest wait for the answer to a probe.
const PROBE_TIME_MAX: Duration = Duration::from_secs(5);

impl NodeService {
    /// Describes the member `id`, or by default this node. With `probe_ms`, that node also calls its peers, and lists
    /// those that do not answer within this time.
    pub(super) async fn overview_of(
        &self,
        OverviewArgs { id, probe_ms, .. }: OverviewArgs,
    ) -> RpcResult<OverviewReply> {
        if let Some(id) = id
            && id != self.rsm.raft().id()
        {
            return self.relay(id, probe_ms).await;
        }
        let unreachable = match probe_ms {
            Some(probe_ms) => self.probe_peers(Duration::from_millis(probe_ms.into()).min(PROBE_TIME_MAX)).await,
            None => Vec::new(),
        };
        let usage = self.rsm.key_usage();
        Ok(OverviewReply {
            status: status(&self.rsm),
            versions: self.rsm.versions(),
            space: self.rsm.space(),
            unreachable,
            // The progress of a snapshot that the node is loading, unless its state has passed that one.
            snapshot: self.rsm.raft().loading.beyond(self.rsm.applied_index()),
            idempotency_keys: KeySpace::new(usage.count, usage.bytes, self.rsm.key_bytes_max()),
            is_ready: self.freshness.is_ready(&self.rsm),
            waits_to_stop: self.freshness.waits_to_stop(),
            copied_bytes: self.rsm.copied_bytes(),
            binary: self.rsm.binary_status(),
            backups: self.noted.backups.lock().status(since_1970()),
        })
    }

    /// Calls all peers at once, and returns those that have not answered within `time`.
    async fn probe_peers(&self, time: Duration) -> Vec<UnreachablePeer> {
        let probes = self.others.urls().into_iter().filter_map(|(id, url)| {
            let probe = self.others.probe(id)?;
            Some(failure(id, url, time, probe))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Asks another member for its overview, for an operator who reaches only this node.
    async fn relay(&self, id: NodeId, probe_ms: Option<u32>) -> RpcResult<OverviewReply> {
        let own = self.rsm.raft().id();
        // An unbound stub names no cluster, so the operator also sees a node that is in the wrong one.
        let Some(stub) = self.others.unbound(id) else {
            return Err(RpcError::unavailable(format!("node {own} knows no node {id}")));
        };
        let cannot_reach = |error: RpcError| {
            RpcError::new(Code::FailedPrecondition, format!("node {own} cannot reach node {id}: {}", cause(&error)))
        };
        let overview = stub.overview(OverviewArgs::new(None, probe_ms)).await.map_err(cannot_reach)?;
        check_id(id, &overview.status).map_err(cannot_reach)?;
        Ok(overview)
    }

    /// Calls the members of the cluster that is about to add this node, and returns those that do not answer. Refuses
    /// if this node has a log, because only a new node needs this check.
    pub(super) async fn probe_members(&self, members: Vec<Member>) -> RpcResult<Vec<UnreachablePeer>> {
        if self.rsm.raft().status().last_index > 0 {
            return Err(RpcError::new(Code::FailedPrecondition, "this node belongs to a cluster already"));
        }
        if members.len() > MEMBERS_MAX {
            return Err(RpcError::invalid_argument(format!("a cluster has at most {MEMBERS_MAX} members")));
        }
        let mut own_urls = self.others.urls();
        let probes = members.into_iter().map(|Member { id, url, .. }| {
            // A URL that this node was started with takes precedence, as it will once the node is a member.
            let url = own_urls.remove(&id).unwrap_or(url);
            let probe = self.others.probe_at(id, &url);
            failure(id, url, PROBE_TIME_MAX, probe)
        });
        Ok(join_all(probes).await.into_iter().flatten().collect())
    }
}

/// The message of an error, without the layers of the HTTP client that it has passed.
fn cause(error: &RpcError) -> &str {
    reason(error.message()).trim_start_matches("client error (Connect): ").trim_start_matches("tcp connect error: ")
}

/// Awaits the probe of the peer `id` for at most `time`. Returns the peer with the reason if the probe has failed.
async fn failure(
    id: NodeId,
    url: String,
    time: Duration,
    probe: impl Future<Output = RpcResult<()>>,
) -> Option<UnreachablePeer> {
    let reason = match timeout(time, probe).await {
        Ok(Ok(())) => return None,
        Ok(Err(error)) => cause(&error).to_owned(),
        Err(_) => format!("no answer within {time:?}"),
    };
    Some(UnreachablePeer::new(id, url, reason))
}
