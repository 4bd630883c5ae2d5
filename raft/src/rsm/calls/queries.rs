//! Queries that a thread has ready at the same time share a confirmation: one message to the driver, and one timer.
//!
//! Before it answers a query, a leader confirms that it still leads, and waits until it has applied the read index.
//! That proves something only for queries that began earlier. So a group takes no more queries once its confirmation
//! has begun.

use std::cell::RefCell;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;
use tokio::time::Instant;
use traitwire::sync::Mutex;

use crate::rsm::{DynRsm, deadline, stopping};
use crate::services::rsm::ReplyErr;

/// A query may give up this much before its own time limit, together with its group.
const EARLY_MAX: Duration = Duration::from_millis(10);

/// Where a query receives the result of the confirmation.
type WaitingQuery = oneshot::Sender<Result<(), ReplyErr>>;

/// The queries that share a confirmation. The task that confirms owns the group. It runs after the tasks that were
/// ready before it, which leaves their queries the time to join.
struct QueryGroup {
    rsm: Arc<DynRsm>,
    runtime: Id,
    /// The deadline of the first query, and so of the group.
    end: Instant,
    /// Empty once the confirmation has begun.
    queries: Mutex<Vec<WaitingQuery>>,
}

impl QueryGroup {
    /// Whether the group suits a query for this node, on this runtime, and with the deadline `end`.
    fn suits(&self, rsm: &Arc<DynRsm>, runtime: Id, end: Instant) -> bool {
        let has_similar_deadline = (self.end..=self.end + EARLY_MAX).contains(&end);
        Arc::ptr_eq(&self.rsm, rsm) && self.runtime == runtime && has_similar_deadline
    }
}

thread_local! {
    /// The only group that the queries of this thread may still join.
    static NEWEST_GROUP: RefCell<Weak<QueryGroup>> = const { RefCell::new(Weak::new()) };
}

impl DynRsm {
    /// Confirms with a quorum that this node leads, and waits until it has applied everything that was committed before
    /// this call. Unlike `confirm_read`, it shares that work with other queries of this thread.
    pub(crate) async fn confirm_query(self: &Arc<Self>) -> Result<(), ReplyErr> {
        let (query, confirmed) = oneshot::channel();
        join_group(self, query, deadline(0));
        confirmed.await.unwrap_or_else(|_| Err(stopping()))
    }
}

/// Adds a query with the deadline `end` to the newest group of this thread, or else begins a group and its task. Either
/// way, `query` later receives the result of the group's confirmation.
fn join_group(rsm: &Arc<DynRsm>, query: WaitingQuery, end: Instant) {
    let runtime = Handle::current();
    if let Some(group) = NEWEST_GROUP.with_borrow(Weak::upgrade)
        && group.suits(rsm, runtime.id(), end)
    {
        let mut queries = group.queries.lock();
        // A group is created with one query, and its task takes all queries out before it begins the confirmation.
        let has_begun = queries.is_empty();
        if !has_begun {
            queries.push(query);
            return;
        }
    }
    let group = Arc::new(QueryGroup { rsm: rsm.clone(), runtime: runtime.id(), end, queries: Mutex::new(vec![query]) });
    NEWEST_GROUP.set(Arc::downgrade(&group));
    runtime.spawn(async move {
        let queries = std::mem::take(&mut *group.queries.lock());
        let confirmed = group.rsm.confirm_read_by(end).await;
        for query in queries {
            // Its caller may have given up.
            let _ = query.send(confirmed.clone());
        }
    });
}
