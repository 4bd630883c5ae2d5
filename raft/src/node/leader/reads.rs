//! Concurrent queries at a follower share one request for the read index, and are answered from its own state.
//!
//! Invariant: a query uses only an index that was requested after it began. An earlier one may lack a command that was
//! acknowledged in between.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;
use traitwire::sync::Mutex;

use super::{DynLeaderClient, Route};
use crate::client::batch::Counted;
use crate::rsm::deadline;
use crate::services::raft::Index;
use crate::shared::batched_oneshot::Answer;

/// With fewer queries under way, it is as quick to let the leader answer.
const CONCURRENT_QUERIES_MIN: usize = 4;

/// How long queries wait for this node to apply the index. Then the leader answers them.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(10);

/// The most queries that wait for the next request.
const WAITING_MAX: usize = 16_384;

/// The queries of a follower that need the leader.
#[derive(Default)]
pub(super) struct SharedReads {
    /// How many are under way.
    queries: AtomicUsize,
    /// The queries for the next request. `None` while no task makes requests.
    waiting: Mutex<Option<Vec<Answer<bool>>>>,
}

impl DynLeaderClient {
    /// Counts a query that needs another node, until the result is dropped.
    pub(crate) fn count_query(&self) -> Counted<'_> {
        Counted::new(&self.reads.queries)
    }

    /// Waits, together with other queries, until the state of this node contains every command acknowledged before this
    /// call. Returns `false` if that has failed, if too few queries are under way to gain from sharing, or if too many
    /// wait already. The caller then asks the leader itself.
    pub(crate) async fn catch_up_by_shared_read(&self) -> bool {
        if self.reads.queries.load(Ordering::Relaxed) < CONCURRENT_QUERIES_MIN {
            return false;
        }
        let (answer, is_current) = oneshot::channel();
        match &mut *self.reads.waiting.lock() {
            Some(waiting) if waiting.len() >= WAITING_MAX => return false,
            Some(waiting) => waiting.push(Answer::new(answer)),
            // No task makes requests at the moment, so this query starts one.
            idle => {
                *idle = Some(vec![Answer::new(answer)]);
                self.rsm.raft().runtime().spawn(self.clone().request_indices());
            }
        }
        is_current.await.unwrap_or(false)
    }

    /// Asks the leader for a read index on behalf of all waiting queries, again and again until none waits. Each query
    /// learns whether this node has applied its index in time.
    async fn request_indices(self) {
        while let Some(queries) = self.reads.take() {
            // Without an index, the queries are dropped here, which they take for `false`.
            let Some(index) = self.request_index().await else { continue };
            let rsm = self.rsm.clone();
            // In a task, so that the next request need not wait until this index is applied.
            tokio::spawn(async move {
                let is_current = rsm.catches_up_within(APPLY_WAIT_MAX, index).await;
                Answer::send_all(queries.into_iter().map(|query| (query, is_current)));
            });
        }
    }

    /// Asks the leader for its read index. `None` if that fails, or if no other node leads.
    async fn request_index(&self) -> Option<Index> {
        let term = self.rsm.raft().status().term;
        let Route::Remote(stub) = self.route()? else { return None };
        // `deadline(0)` is the usual time limit, without extra time for the bytes of a command.
        self.while_leader_lasts(term, deadline(0), self.read_index_from(&stub)).await.ok()
    }
}

impl SharedReads {
    /// Takes the queries for the next request. After `None`, the task must end: the next query starts a new one.
    fn take(&self) -> Option<Vec<Answer<bool>>> {
        let mut waiting = self.waiting.lock();
        let queries = std::mem::take(waiting.as_mut()?);
        if queries.is_empty() {
            *waiting = None;
            return None;
        }
        Some(queries)
    }
}
