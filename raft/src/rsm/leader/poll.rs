//! Asks all members for their reports, again and again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use traitwire::{Code, RpcError, RpcResult};

use crate::RaftHandle;
use crate::rsm::status::Progress;
use crate::services::raft::{NodeId, NodeReport};

/// How long a member may take to answer.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(5);

/// The pause before each call to a member doubles from the first to the longest. The first one leaves time to apply the
/// entry that the leader has just applied.
const PAUSE_FIRST: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The calls end when this is dropped.
pub(super) struct Poll<'a> {
    raft: &'a RaftHandle,
    progress: &'a Progress,
    answers: mpsc::Receiver<(NodeId, RpcResult<NodeReport>)>,
    reports: BTreeMap<NodeId, NodeReport>,
    unable: BTreeSet<NodeId>,
    /// The members whose first call has not ended.
    awaited: BTreeSet<NodeId>,
    /// The members whose last call has failed.
    failed: BTreeSet<NodeId>,
    _calls: JoinSet<()>,
}

impl<'a> Poll<'a> {
    pub(super) fn begin(raft: &'a Arc<RaftHandle>, progress: &'a Progress) -> Self {
        let mut awaited = BTreeSet::from_iter(raft.membership().borrow().membership.nodes());
        awaited.remove(&raft.id());
        let (answer, answers) = mpsc::channel(awaited.len().max(1));
        let (mut calls, runtime) = (JoinSet::new(), &raft.inbox.runtime);
        for node in awaited.iter().copied() {
            let (raft, answer) = (raft.clone(), answer.clone());
            let call = async move {
                let mut pause = PAUSE_FIRST;
                loop {
                    sleep(pause).await;
                    pause = PAUSE_MAX.min(2 * pause);
                    let late = |_| Err(RpcError::deadline_exceeded("no answer in time"));
                    let report = timeout(ANSWER_TIME, raft.report_of(node)).await.unwrap_or_else(late);
                    let _dropped = answer.send((node, report)).await;
                }
            };
            // A WebSocket to a peer serves only the runtime that has opened it.
            calls.spawn_on(call, runtime);
        }
        let (reports, unable, failed) = Default::default();
        Self { raft, progress, answers, reports, unable, awaited, failed, _calls: calls }
    }

    /// Waits until a call has ended. Never returns if this node is alone.
    pub(super) async fn next(&mut self) {
        let Some((node, answer)) = self.answers.recv().await else { return std::future::pending().await };
        self.awaited.remove(&node);
        match answer {
            Ok(report) => {
                self.failed.remove(&node);
                self.reports.insert(node, report);
            }
            Err(error) => {
                self.failed.insert(node);
                if error.code() == Code::Unimplemented {
                    self.unable.insert(node);
                }
            }
        }
    }

    /// Waits until a call to each member has ended.
    pub(super) async fn until_all_have_ended(&mut self) {
        while !self.awaited.is_empty() {
            self.next().await;
        }
    }

    /// The latest report of each member that has sent one, this node included.
    pub(super) fn reports(&mut self) -> &BTreeMap<NodeId, NodeReport> {
        self.reports.insert(self.raft.id(), self.progress.report());
        &self.reports
    }

    /// The members whose program or transport has no reports.
    pub(super) fn unable(&self) -> &BTreeSet<NodeId> {
        &self.unable
    }

    pub(super) fn has_failed(&self, node: NodeId) -> bool {
        self.failed.contains(&node)
    }
}
