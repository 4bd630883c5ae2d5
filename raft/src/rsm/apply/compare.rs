//! Compares the states of the nodes, to find one that has gone wrong.
//!
//! Each node reports a digest of its replies with its answers to the leader, every 4,096 entries and whenever the
//! leader asks. Once a majority of the voters has reported the same digest, the leader writes it to the log. A node
//! with another digest ends when it applies that entry, even if it is the leader. If no majority agrees, no node ends,
//! because nobody knows which state is right. The leader reports that and takes no snapshots, which would spread its
//! own state. For the same reason it asks before each snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use traitwire::log::LogThrottle;

use super::tally::{Outcome, Tally};
use crate::RaftHandle;
use crate::rsm::entry::{self, Action};
use crate::services::raft::{Index, NodeId, StateDigest};
use crate::services::rsm::{Agreement, StateCheck};

/// How long a snapshot waits for the digests of the other nodes. They may be down, or run a version that reports none.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(1);

static DISPUTE_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(10));

/// Compares the digests of the nodes.
pub(super) struct Comparison {
    raft: Arc<RaftHandle>,
    tally: Tally,
    /// The index up to which this node has decided as the leader.
    settled: Index,
    /// The last index at which another node's digest differed from this node's.
    contested: Arc<AtomicU64>,
    check: watch::Sender<Option<StateCheck>>,
}

impl Comparison {
    pub(in crate::rsm) fn new(raft: Arc<RaftHandle>, check: watch::Sender<Option<StateCheck>>) -> Self {
        Self { raft, tally: Tally::default(), settled: 0, contested: Arc::default(), check }
    }

    /// Adds a digest of this node.
    pub(super) fn add_own(&mut self, digest: StateDigest) {
        if !self.raft.is_alone() {
            self.tally.add(self.raft.id(), digest);
            self.raft.digests().report(digest);
        }
    }

    /// Notes what a majority has decided about this node.
    pub(in crate::rsm) fn note(&self, index: Index, agreement: Agreement) {
        self.check.send_if_modified(|check| {
            let is_news = check.is_none_or(|check| index > check.index || agreement == Agreement::Differs);
            if is_news {
                *check = Some(StateCheck { index, agreement });
            }
            is_news
        });
    }

    /// Forgets the digests of this node, because its state was replaced.
    pub(super) fn forget(&mut self) {
        self.tally.forget(Index::MAX);
    }

    pub(super) fn is_disputed(&self) -> bool {
        self.check.borrow().is_some_and(|check| check.agreement == Agreement::Disputed)
    }

    /// Decides as the leader, as far as digests are known. `own` returns the digest of this node at an index.
    pub(super) async fn judge(&mut self, own: impl Fn(Index) -> Option<u32>) {
        let last_index = self.raft.status().last_index;
        for ((index, node), digest) in self.raft.digests().take_heard() {
            if index <= last_index {
                self.tally.add(node, StateDigest { index, digest });
            }
        }
        let indices = self.tally.indices(self.settled);
        if indices.is_empty() {
            return;
        }
        let Some(membership) = self.raft.inspect(|core| core.membership().clone()).await else { return };
        for index in indices {
            match self.tally.outcome(index, &membership) {
                Outcome::Open { differs } => {
                    if differs {
                        self.contested.fetch_max(index, Ordering::Relaxed);
                    }
                    continue;
                }
                Outcome::Agreed { digest, nodes, unanimous } => {
                    let is_own = own(index).is_none_or(|own| own == digest);
                    if !unanimous {
                        tracing::error!(
                            index,
                            ?nodes,
                            "the states of the nodes differ: these nodes form a majority, and the others stop"
                        );
                    }
                    self.note(index, if is_own { Agreement::Agreed } else { Agreement::Differs });
                    self.propose(index, digest, nodes);
                }
                Outcome::Disputed => {
                    self.note(index, Agreement::Disputed);
                    if let Some(suppressed) = DISPUTE_LOG.permit() {
                        tracing::error!(
                            index,
                            suppressed,
                            "the states of the nodes differ, and no majority has the same: nobody knows which one is \
                             right. All go on, and this node takes no snapshots. Restore the cluster from a backup"
                        );
                    }
                }
            }
            self.settled = index;
        }
        self.tally.forget(self.settled);
    }

    /// Writes a comparison to the log. If it is lost, a later one follows.
    fn propose(&self, index: Index, digest: u32, agreed: Vec<NodeId>) {
        let action = Action::Compare { index, digest, agreed };
        // The stamp 0 leaves the clock of the log where it is.
        let command = entry::encode(fastrand::u64(..), None, 0, &action);
        let raft = self.raft.clone();
        tokio::spawn(async move { raft.submit(command).await });
    }

    /// Asks the other nodes, as their leader, for digests at the index of a snapshot. The result waits for their
    /// answers, and says whether the state may be saved.
    pub(in crate::rsm) fn claim(&mut self, own: StateDigest) -> impl Future<Output = bool> + Send + use<> {
        let StateDigest { index, digest } = own;
        self.add_own(own);
        self.propose(index, digest, Vec::new());
        let mut check = self.check.subscribe();
        let contested = self.contested.clone();
        async move {
            let judged = check.wait_for(|check| check.is_some_and(|check| check.index >= index));
            match tokio::time::timeout(CLAIM_TIMEOUT, judged).await {
                Ok(Ok(check)) => check.is_some_and(|check| check.agreement == Agreement::Agreed),
                // Missing answers do not matter, but those that came must not disagree.
                Ok(Err(_)) | Err(_) => contested.load(Ordering::Relaxed) < index,
            }
        }
    }
}
