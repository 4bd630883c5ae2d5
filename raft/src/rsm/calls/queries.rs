//! Queries that a thread has ready at the same time share a confirmation: one message to the driver, and one timer.
//!
//! Invariant: a group takes no more queries once its confirmation has begun.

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

type Waiting = oneshot::Sender<Result<(), ReplyErr>>;

/// Owned by its task, which runs after those that were ready before it.
struct Group {
    rsm: Arc<DynRsm>,
    runtime: Id,
    end: Instant,
    /// Empty once the confirmation has begun.
    queries: Mutex<Vec<Waiting>>,
}

thread_local! {
    static NEWEST: RefCell<Weak<Group>> = const { RefCell::new(Weak::new()) };
}

impl DynRsm {
    /// Like [`DynRsm::confirm_read`], and cheaper for each of many callers.
    pub(crate) async fn confirm_query(self: &Arc<Self>) -> Result<(), ReplyErr> {
        let (query, confirmed) = oneshot::channel();
        join(self, query, deadline(0));
        confirmed.await.unwrap_or_else(|_| Err(stopping()))
    }
}

fn join(rsm: &Arc<DynRsm>, query: Waiting, end: Instant) {
    let runtime = Handle::current();
    let fits = |group: &Arc<Group>| {
        Arc::ptr_eq(&group.rsm, rsm)
            && group.runtime == runtime.id()
            && (group.end..=group.end + EARLY_MAX).contains(&end)
    };
    if let Some(group) = NEWEST.with_borrow(Weak::upgrade).filter(fits) {
        let mut queries = group.queries.lock();
        if !queries.is_empty() {
            return queries.push(query);
        }
    }
    let group = Arc::new(Group { rsm: rsm.clone(), runtime: runtime.id(), end, queries: Mutex::new(vec![query]) });
    NEWEST.set(Arc::downgrade(&group));
    runtime.spawn(async move {
        let queries = std::mem::take(&mut *group.queries.lock());
        let confirmed = group.rsm.confirm_read_by(end).await;
        queries.into_iter().for_each(|query| _ = query.send(confirmed.clone()));
    });
}
