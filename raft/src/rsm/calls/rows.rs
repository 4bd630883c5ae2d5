//! Queries on a slow disk: they wait for their rows side by side before they run.
//!
//! A query whose rows cannot be predicted still blocks its thread. So queries also pause, to leave the node some time.
//!
//! Invariant: a waiting query holds nothing that others need, because its caller may stop polling it.

use std::hash::Hash;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout_at};
use traitwire::Bytes;
use traitwire::sync::Mutex;

use super::method_pace::{Pace, SlowMethods};
use crate::access::caller_name;
use crate::rows::read_ahead::{Call, Plan, Priority, ROWS_MAX, ReadAhead};
use crate::rsm::{DynRsm, WAIT_MAX, deadline, not_submitted};
use crate::services::rsm::ReplyErr;

/// A query in one of the forms in which it arrives. Its hash identifies it.
pub(crate) trait Query: Hash + Sync {
    /// `None` if it has no method and arguments that can be told apart.
    fn as_call<'a>(&'a self, caller: Option<&'a str>) -> Option<Call<'a>>;

    fn method(&self) -> Option<&str> {
        self.as_call(None).map(|call| call.method)
    }
}

/// In the form of the log.
impl Query for &str {
    fn as_call<'a>(&'a self, caller: Option<&'a str>) -> Option<Call<'a>> {
        Call::from_json(self, caller)
    }
}

/// A method and its arguments.
impl Query for (&str, &Bytes) {
    fn as_call<'a>(&'a self, caller: Option<&'a str>) -> Option<Call<'a>> {
        let (method, arguments) = *self;
        Some(Call { method, arguments: str::from_utf8(arguments).ok()?, caller })
    }
}

/// What the queries of a node share while they or their reads are slow.
pub(in crate::rsm) struct SlowQueries {
    /// Bounds the rows that are read ahead for them.
    room: Arc<Semaphore>,
    pace: Mutex<Pace>,
    pub(super) methods: SlowMethods,
    /// The methods whose arguments are slow to check. Commands are among them.
    pub(super) checks: SlowMethods,
}

impl Default for SlowQueries {
    fn default() -> Self {
        Self {
            room: Arc::new(Semaphore::new(ROWS_MAX)),
            pace: Mutex::default(),
            methods: SlowMethods::default(),
            checks: SlowMethods::default(),
        }
    }
}

/// Says that a query, or a batch, may run now.
pub(crate) struct QueryTurn {
    /// For how many of the first queries of a batch the rows were read.
    pub(super) query_count: usize,
    caller: Option<String>,
}

impl DynRsm {
    pub(crate) fn read_ahead(&self) -> &ReadAhead {
        &self.handles.tables.store.read_ahead
    }

    /// Reads the rows of some queries ahead, and waits until queries do not pause. Fails at the time limit of the call.
    pub(super) async fn wait_for_turn(&self, queries: &[impl Query]) -> Result<QueryTurn, ReplyErr> {
        let store = &self.handles.tables.store;
        let end = deadline(0);
        let caller = caller_name::current(self.raft.cluster());
        let new_plan = || store.plan_reads(queries.iter().map(|query| query.as_call(caller.as_deref())));

        let first_plan = new_plan();
        let basis = first_plan.basis;
        let mut query_count = self.read_rows(first_plan, end).await?;
        let mut has_planned_again = false;
        loop {
            // The queries before these have taught a rule, or a compaction has replaced the files.
            if !has_planned_again && !store.is_current(basis) {
                has_planned_again = true;
                query_count = self.read_rows(new_plan(), end).await?;
            }
            let paused_until = self.slow_queries.pace.lock().paused_until(Instant::now());
            match paused_until {
                None => return Ok(QueryTurn { query_count, caller }),
                Some(pause_end) if pause_end > end => return Err(disk_is_slow()),
                Some(pause_end) => sleep_until(pause_end).await,
            }
        }
    }

    /// Returns how many queries the plan covers.
    async fn read_rows(&self, plan: Plan, end: Instant) -> Result<usize, ReplyErr> {
        let query_count = plan.call_count;
        if plan.is_empty() {
            return Ok(query_count);
        }
        let _waiting = self.read_ahead().count_wait(&plan);
        let store = self.handles.tables.store.clone();
        let room = self.slow_queries.room.clone().acquire_many_owned(plan.weight() as u32);
        // In a task, so that room which it is given is used and freed whether or not the query is polled.
        let reading = tokio::spawn(timeout_at(end, async move {
            let room = room.await;
            store.read_ahead.read(plan, Priority::Queries, room).await;
        }));
        let has_rows = matches!(reading.await, Ok(Ok(())));
        if has_rows { Ok(query_count) } else { Err(disk_is_slow()) }
    }

    /// Runs a query whose turn it is, and learns which rows it reads.
    pub(super) fn run_in_turn<T>(&self, turn: &QueryTurn, query: &impl Query, run: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let watch = self.read_ahead().begin_watch();
        let result = run();
        if let Some(watch) = watch {
            watch.learn(query.as_call(turn.caller.as_deref()));
        }
        self.slow_queries.pace.lock().note_run(began, Instant::now());
        result
    }
}

fn disk_is_slow() -> ReplyErr {
    not_submitted(format!("the disk is too slow for so many queries, and each waits at most {WAIT_MAX:?}"))
}
