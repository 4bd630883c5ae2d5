//! Queries on a slow disk: they wait for their rows side by side, and then run in turn.
//!
//! A query whose rows cannot be predicted still blocks its thread. The turns leave the node time between those.

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard, Semaphore};
use tokio::time::{Instant, sleep, timeout_at};
use traitwire::Bytes;

use crate::access::caller_name;
use crate::rows::read_ahead::{Basis, Call, Plan, Priority, ROWS_MAX, ReadAhead};
use crate::rsm::{DynRsm, deadline, not_submitted};
use crate::services::rsm::ReplyErr;

/// Once queries have run for this long, the next one waits for [`PAUSE`], in which heartbeats leave and arrive.
const RUN_TIME_MAX: Duration = Duration::from_millis(10);
const PAUSE: Duration = Duration::from_millis(1);

/// A query in one of the forms in which it arrives. Its hash identifies it.
pub(crate) trait Query: Hash + Sync {
    /// `None` if it has no method and arguments that can be told apart.
    fn as_call<'a>(&'a self, caller: Option<&'a str>) -> Option<Call<'a>>;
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

/// What the queries of a node share while reads are slow.
pub(in crate::rsm) struct SlowQueries {
    /// Bounds the rows that are read ahead for them.
    room: Arc<Semaphore>,
    /// For how long queries have run since the last pause. Holding this lock is a query's turn.
    run_time: Mutex<Duration>,
}

impl Default for SlowQueries {
    fn default() -> Self {
        Self { room: Arc::new(Semaphore::new(ROWS_MAX)), run_time: Mutex::default() }
    }
}

/// The right of a query, or of a batch, to run.
pub(crate) struct QueryTurn<'a> {
    /// For how many of the first queries of a batch the rows were read.
    pub(super) query_count: usize,
    run_time: MutexGuard<'a, Duration>,
    caller: Option<String>,
}

impl QueryTurn<'_> {
    /// Runs a query, and learns which rows it reads.
    pub(super) fn run<T>(&mut self, read_ahead: &ReadAhead, query: &impl Query, run: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let watch = read_ahead.begin_watch();
        let result = run();
        if let Some(watch) = watch {
            watch.learn(query.as_call(self.caller.as_deref()));
        }
        *self.run_time += began.elapsed();
        result
    }
}

impl DynRsm {
    pub(crate) fn read_ahead(&self) -> &ReadAhead {
        &self.handles.tables.store.read_ahead
    }

    /// Reads the rows of some queries ahead, and waits for their turn. Fails at the time limit of the call.
    pub(super) async fn wait_for_turn(&self, queries: &[impl Query]) -> Result<QueryTurn<'_>, ReplyErr> {
        let waiting = async {
            let (turn, basis) = self.read_rows_and_take_turn(queries).await;
            if self.handles.tables.store.is_current(basis) {
                return turn;
            }
            // The queries before these have taught a rule, or a compaction has replaced the files.
            drop(turn);
            let (turn, _basis) = self.read_rows_and_take_turn(queries).await;
            turn
        };
        timeout_at(deadline(0), waiting).await.map_err(|_| not_submitted("the disk is too slow for so many queries"))
    }

    /// Also returns what the plan for the rows was made from.
    async fn read_rows_and_take_turn(&self, queries: &[impl Query]) -> (QueryTurn<'_>, Basis) {
        let caller = caller_name::current(self.raft.cluster());
        let plan = self.handles.tables.store.plan_reads(queries.iter().map(|query| query.as_call(caller.as_deref())));
        let query_count = plan.call_count;
        let basis = plan.basis;
        if !plan.is_empty() {
            self.read_rows(plan).await;
        }
        let mut run_time = self.slow_queries.run_time.lock().await;
        if *run_time >= RUN_TIME_MAX {
            sleep(PAUSE).await;
            *run_time = Duration::ZERO;
        }
        (QueryTurn { query_count, run_time, caller }, basis)
    }

    async fn read_rows(&self, plan: Plan) {
        let query_count = plan.call_count;
        let began = Instant::now();
        let room = self.slow_queries.room.clone().acquire_many_owned(plan.weight() as u32).await;
        // The room stays taken until the rows are read, even if the caller has left.
        self.read_ahead().read(plan, Priority::Queries, room).await;
        self.read_ahead().note_wait(query_count, began.elapsed());
    }
}
