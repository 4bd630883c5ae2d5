//! Asks all members for their reports, again and again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use traitwire::{RpcError, RpcResult};

use crate::RaftHandle;
use crate::rsm::status::reporter::Reporter;
use crate::services::raft::{NodeId, NodeReport};

/// How long a member may take to answer.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(5);

/// The pause before each call to a member doubles from the first to the longest. The first one leaves time to apply the
/// entry that the leader has just applied.
const PAUSE_FIRST: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A member, and the result of a call to it.
type MemberAnswer = (NodeId, RpcResult<NodeReport>);

/// The calls end when this is dropped.
pub(super) struct ReportPoll<'a> {
    own_id: NodeId,
    reporter: &'a Reporter,
    answers: mpsc::Receiver<MemberAnswer>,
    reports: BTreeMap<NodeId, NodeReport>,
    /// The members whose first call has not ended.
    awaited: BTreeSet<NodeId>,
    /// The members whose last call has failed.
    failed: BTreeSet<NodeId>,
    _calls: JoinSet<()>,
}

impl<'a> ReportPoll<'a> {
    /// Spawns a task for each other member, which keeps asking it for its report until the poll is dropped.
    pub(super) fn begin(raft: &Arc<RaftHandle>, reporter: &'a Reporter) -> Self {
        let mut others = BTreeSet::from_iter(raft.membership().borrow().membership.nodes());
        others.remove(&raft.id());
        let (sender, answers) = mpsc::channel(others.len().max(1));
        let mut calls = JoinSet::new();
        for node in &others {
            // The task runs on the Raft node's runtime, which may not be the caller's: a WebSocket to a peer serves
            // only the runtime that has opened it.
            calls.spawn_on(keep_asking(raft.clone(), *node, sender.clone()), raft.runtime());
        }
        Self {
            own_id: raft.id(),
            reporter,
            answers,
            reports: BTreeMap::new(),
            awaited: others,
            failed: BTreeSet::new(),
            _calls: calls,
        }
    }

    /// Waits until the next call to any member has ended, and records its report or its failure. Never returns if this
    /// node is alone.
    pub(super) async fn next(&mut self) {
        let Some((node, answer)) = self.answers.recv().await else { return std::future::pending().await };
        self.awaited.remove(&node);
        match answer {
            Ok(report) => {
                self.failed.remove(&node);
                self.reports.insert(node, report);
            }
            Err(_) => {
                self.failed.insert(node);
            }
        }
    }

    /// Waits until a call to each member has ended, with a report or without.
    pub(super) async fn wait_for_all(&mut self) {
        while !self.awaited.is_empty() {
            self.next().await;
        }
    }

    /// Waits until a call to each member has ended, but for no longer than `time`. Slower members have no report then.
    pub(super) async fn wait_for_all_within(&mut self, time: Duration) {
        let _ = timeout(time, self.wait_for_all()).await;
    }

    /// The latest report of each member that has sent one, and a fresh one of this node.
    pub(super) fn reports(&mut self) -> &BTreeMap<NodeId, NodeReport> {
        self.reports.insert(self.own_id, self.reporter.report());
        &self.reports
    }

    /// Whether the last call to a member has failed.
    pub(super) fn has_failed(&self, node: NodeId) -> bool {
        self.failed.contains(&node)
    }
}

/// Calls one member until the task is aborted.
async fn keep_asking(raft: Arc<RaftHandle>, node: NodeId, answers: mpsc::Sender<MemberAnswer>) {
    let mut pause = PAUSE_FIRST;
    loop {
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
        let report = match timeout(ANSWER_TIME, raft.report_of(node)).await {
            Ok(report) => report,
            Err(_) => Err(RpcError::deadline_exceeded("no answer in time")),
        };
        // This fails only if the poll was dropped, which also aborts this task.
        let _ = answers.send((node, report)).await;
    }
}
