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
use crate::services::rsm::Rsm as _;
use crate::shared::answers::Answer;

/// With fewer queries under way, it is as quick to let the leader answer.
const CONCURRENT_QUERIES_MIN: usize = 4;

/// How long queries wait for this node to apply the index. Then the leader answers them.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(10);

/// The most queries that wait for the next request.
const WAITING_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct SharedReads {
    queries: AtomicUsize,
    /// The queries for the next request. `None` while no task makes requests.
    waiting: Mutex<Option<Vec<Answer<bool>>>>,
}

impl DynLeaderClient {
    /// Counts a query that needs another node, until the result is dropped.
    pub(crate) fn count_query(&self) -> Counted<'_> {
        Counted::new(&self.reads.queries)
    }

    /// Whether the state of this node now contains every command acknowledged before this call. If not, the caller
    /// asks the leader itself.
    pub(crate) async fn catches_up_with_others(&self) -> bool {
        if self.reads.queries.load(Ordering::Relaxed) < CONCURRENT_QUERIES_MIN {
            return false;
        }
        let (answer, is_current) = oneshot::channel();
        match &mut *self.reads.waiting.lock() {
            Some(waiting) if waiting.len() >= WAITING_MAX => return false,
            Some(waiting) => waiting.push(Answer::new(answer)),
            idle => {
                *idle = Some(vec![Answer::new(answer)]);
                self.rsm.raft().inbox.runtime.spawn(self.clone().request_indices());
            }
        }
        is_current.await.unwrap_or(false)
    }

    /// Makes one request after another, until no query waits.
    async fn request_indices(self) {
        while let Some(queries) = self.reads.take() {
            let Some(index) = self.request_index().await else { continue };
            let rsm = self.rsm.clone();
            tokio::spawn(async move {
                let is_current = rsm.catches_up_within(APPLY_WAIT_MAX, index).await;
                Answer::send_all(queries.into_iter().map(|query| (query, is_current)));
            });
        }
    }

    async fn request_index(&self) -> Option<Index> {
        let term = self.rsm.raft().status().term;
        let Route::Remote(stub) = self.route()? else { return None };
        Some(self.during(term, deadline(0), stub.read_index()).await.ok()?.index)
    }
}

impl SharedReads {
    fn take(&self) -> Option<Vec<Answer<bool>>> {
        let mut waiting = self.waiting.lock();
        waiting.take_if(|queries| queries.is_empty());
        waiting.as_mut().map(std::mem::take)
    }
}
