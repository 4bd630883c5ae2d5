//! What the nodes report about themselves, and waits for the states that tests need.

use std::time::Duration;

use tokio::time::Instant;
use traitwire::{CallOptions, RpcClient};
use traitwire_raft::services::rsm::{NodeRole, Rsm, RsmStub, StatusReply};

use super::{Machines, PATIENCE, POLL_INTERVAL};
use crate::common::http_client;
use crate::common::wait::{promised, until};

/// How long a node may take to report its status. A stopped node never does, and must not hold up a poll of all nodes.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

impl Machines {
    /// The status of a node that must be running, however busy it is.
    pub(crate) async fn status_of(&self, id: u64) -> StatusReply {
        required_status(id, RpcClient::new(self.url(id), 0)).await
    }

    /// Asks a node for its status once. `None` if it is stopped, or too busy to answer in time.
    pub(crate) async fn status(&self, id: u64) -> Option<StatusReply> {
        let stub = RsmStub::new(RpcClient::new(self.url(id), 0));
        let answer = tokio::time::timeout(STATUS_TIMEOUT, stub.status()).await.ok()?;
        answer.ok()
    }

    /// Waits until `is_expected` accepts the status of a node, and returns it. `what` completes the message of a
    /// failure, "node 1 is not ...".
    pub(crate) async fn status_when(
        &self,
        id: u64,
        what: &str,
        is_expected: impl Fn(&StatusReply) -> bool,
    ) -> StatusReply {
        // This does not use `until`, so that a failure can show the last status.
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status = self.status(id).await;
            if let Some(status) = &status
                && is_expected(status)
            {
                return status.clone();
            }
            promised!(Instant::now() < deadline, "node {id} is not {what}: {status:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a node reports a problem that contains all of these parts.
    pub(crate) async fn problem(&self, id: u64, parts: &[&str]) -> StatusReply {
        let has_problem = |status: &StatusReply| match &status.problem {
            Some(problem) => parts.iter().all(|part| problem.contains(part)),
            None => false,
        };
        self.status_when(id, &format!("one with the problem {parts:?}"), has_problem).await
    }

    /// Waits until one of the running nodes leads, and returns its id.
    pub(crate) async fn leader(&self) -> u64 {
        self.leader_of(&self.ids_running()).await
    }

    /// Waits until one of these nodes leads, and returns its id.
    pub(crate) async fn leader_of(&self, ids: &[u64]) -> u64 {
        until(PATIENCE, format!("a leader among {ids:?}"), async || {
            for id in ids {
                if self.status(*id).await.is_some_and(|status| status.role == NodeRole::Leader) {
                    return Some(*id);
                }
            }
            None
        })
        .await
    }

    /// Waits until all running nodes have applied the same entries, and nothing keeps them from taking part.
    pub(crate) async fn settled(&self) -> Vec<StatusReply> {
        until(PATIENCE, format!("nodes that agree and have no problems: {:?}", self.running.keys()), async || {
            let mut statuses = Vec::new();
            for id in self.running.keys() {
                statuses.push(self.status(*id).await?);
            }
            let first = statuses.first()?;
            let are_settled = statuses.iter().all(|status| is_settled(status, first));
            if are_settled { Some(statuses) } else { None }
        })
        .await
    }

    /// The HTTP status and the body of `/readyz`.
    pub(crate) async fn readiness(&self, id: u64) -> (u16, String) {
        let client = http_client();
        let response = client.get(format!("{}/readyz?verbose", self.url(id))).send().await.unwrap();
        let status = response.status().as_u16();
        let body = response.text().await.unwrap();
        (status, body)
    }
}

/// Whether a node takes part in the same cluster as `first`, and has applied what that one knows to be committed.
fn is_settled(status: &StatusReply, first: &StatusReply) -> bool {
    let takes_part = status.role != NodeRole::Learner && status.problem.is_none();
    let has_same_leader = status.leader.is_some() && status.leader == first.leader;
    let is_in_same_cluster = status.cluster_id == first.cluster_id;
    let has_caught_up = status.applied_index == first.commit_index;
    // A node that returns votes before its change has ended. Until then, a quorum needs all the others.
    let has_nothing_pending = status.last_log_index == status.applied_index;
    takes_part && has_same_leader && is_in_same_cluster && has_caught_up && has_nothing_pending
}

/// The status of the node that `client` calls. Panics if it gives none.
pub(crate) async fn required_status(id: u64, client: RpcClient) -> StatusReply {
    let stub = RsmStub::new(client.with(CallOptions::new().timeout(PATIENCE)));
    stub.status().await.unwrap_or_else(|error| panic!("node {id} does not report its status: {error}"))
}
