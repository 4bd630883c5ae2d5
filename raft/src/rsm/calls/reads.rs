//! Reads of the state, which do not pass through the log.
//!
//! A linearizable read first *confirms*: it asks a quorum whether this node still leads, and waits until the node has
//! applied all that was committed by then (Raft dissertation, 6.4).

use std::sync::MutexGuard;
use std::time::Duration;

use serde_json::value::{RawValue, to_raw_value};
use std::sync::Arc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use traitwire::codegen::{Unwritten, Verbatim};
use traitwire::{Code, RpcResult};

use super::rows::{Query, QueryTurn};
use crate::rsm::large::{HUGE_BYTES, LargeAnswers, SPARE_BYTES_WHILE_SHORT, encode_answer, may_take_spare};
use crate::rsm::memory::is_short_of_memory;
use crate::rsm::state::AppliedState;
use crate::rsm::{ApplyContext, DynMachine, DynRsm, deadline, not_submitted, refused, stopping, undecodable};
use crate::rules;
use crate::services::raft::Index;
use crate::services::rsm::{BATCH_REPLY_BYTES, BatchOutcome, ReplyErr};

/// How long a follower tries to reach the state of the leader before it lets the leader answer.
const CATCH_UP_TIME: Duration = Duration::from_millis(200);

/// How long the queries of a batch may occupy the node's thread: a tenth of the default election timeout.
const BATCH_TIME: Duration = Duration::from_millis(20);

/// How often a read looks whether the state has been rebuilt.
const REBUILD_PAUSE: Duration = Duration::from_millis(10);

/// Answering queries.
impl DynRsm {
    /// Answers a query in JSON from a state that has every command acknowledged before this call. Fails unless this
    /// node leads.
    pub(crate) async fn query_raw(&self, query: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        self.confirm_read().await?;
        self.answer_raw(query.get(), None).await
    }

    /// Answers queries after a single confirmation. It omits those whose last answer was large or whose method
    /// pauses, and all that remain once the reply is full, the time is over, or a slow disk would have to read more.
    /// The client asks for those again, each alone.
    pub(crate) async fn query_batch(&self, queries: &[Box<RawValue>]) -> Result<Vec<BatchOutcome>, ReplyErr> {
        self.raft.metrics().batched_queries.inc_by(queries.len() as u64);
        self.confirm_read().await?;
        let queries: Vec<_> = queries.iter().map(|query| query.get()).collect();
        let mut turn = None;
        if self.read_ahead().is_needed() {
            turn = Some(Box::pin(self.wait_for_turn(&queries)).await?);
        }
        let ready_count = turn.as_ref().map_or(queries.len(), |turn| turn.query_count);
        // Each query takes a unit of tokio's cooperative budget, so this task yields now if it must, and not between
        // the answers. Answers that it held while other tasks ran would not count in any limit of the server.
        for _ in &queries {
            tokio::task::coop::consume_budget().await;
        }
        // This is only a hint, by which the state machine may load the data of all queries into the CPU's cache.
        self.try_peek(|_, machine| machine.prefetch(&mut queries.iter().copied()));

        let began = Instant::now();
        let mut outcomes = Vec::with_capacity(queries.len());
        let mut bytes = 0;
        for query in queries {
            let is_batch_over =
                outcomes.len() >= ready_count || bytes >= BATCH_REPLY_BYTES || began.elapsed() >= BATCH_TIME;
            // `expects` says whether the last answer to this query was large.
            let must_wait = self.large.expects(&query) || self.slow_queries.methods.paused(|| query.method()).is_some();
            let outcome = if is_batch_over || must_wait {
                BatchOutcome::Omitted
            } else {
                self.answer_raw(query, turn.as_ref()).await.into()
            };
            bytes += outcome.bytes();
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    /// Answers a query in JSON from this node's state as it is. The caller must have confirmed the read.
    async fn answer_raw(&self, query: &str, turn: Option<&QueryTurn>) -> Result<Box<RawValue>, ReplyErr> {
        // The `?` takes the errors of the node. Of the two that remain, the outer one says that the query is invalid,
        // and the inner one is that of its method.
        let answer = match self.answer(&query, turn, |cx, machine| machine.query_raw(cx, query)).await? {
            Ok(Ok(answer)) => answer,
            Ok(Err(failure)) => return Err(ReplyErr::Failed(failure)),
            Err(invalid_query) => return Err(invalid_query.into()),
        };
        // What a serializer has written is JSON, and need not be parsed to prove it.
        let raw = if (self.machine_type.serializes_answers)() {
            to_raw_value(&Verbatim(&answer))
        } else {
            RawValue::from_string(answer)
        };
        // `false` says that no command was submitted.
        raw.map_err(|error| undecodable(&error, false))
    }

    /// Calls `read` on the state of this node, and encodes its value without the lock. `query` is what `read` runs:
    /// if its last answer was large, another thread encodes this one. On a slow disk, it waits for its rows and its
    /// turn, unless its batch has done so.
    ///
    /// From the outside in, the errors are those of the node, of `read` (such as an invalid query), and of the method.
    pub(crate) async fn answer<E>(
        &self,
        query: &impl Query,
        turn_of_batch: Option<&QueryTurn>,
        read: impl FnOnce(&ApplyContext, &dyn DynMachine) -> Result<RpcResult<Unwritten>, E>,
    ) -> Result<Result<RpcResult<String>, E>, ReplyErr> {
        let method = || query.method();
        let mut first_in_queue = None;
        if let Some(paused) = self.slow_queries.methods.paused(method) {
            first_in_queue = Box::pin(paused.wait_for_turn()).await?;
        }
        // A size is expected only if the last answer was large. The permit comes before the read, so that only a few
        // large values are in memory at a time.
        let expected_bytes = self.large.expected_bytes(query).or_else(|| self.large.suspects(method).then_some(0));
        let mut large = None;
        if let Some(expected_bytes) = expected_bytes {
            let Some(permit) = self.large.permit(|| may_take_spare(expected_bytes, is_short_of_memory)).await else {
                return Err(ReplyErr::Exhausted(format!(
                    "this node is short of memory, so it encodes answers of more than {SPARE_BYTES_WHILE_SHORT} bytes \
                     one after the other: try again later"
                )));
            };
            large = Some((permit, expected_bytes));
        }
        let mut own_turn = None;
        if turn_of_batch.is_none() && self.read_ahead().is_needed() {
            own_turn = Some(Box::pin(self.wait_for_turn(std::slice::from_ref(query))).await?);
        }
        let run = |state: &AppliedState| {
            let read = || read(&state.query_context(), &*state.machine);
            let began = Instant::now();
            let result = match turn_of_batch.or(own_turn.as_ref()) {
                Some(turn) => self.run_in_turn(turn, query, read),
                None => read(),
            };
            self.slow_queries.methods.note_query(&self.slow_queries.checks, method, began, Instant::now());
            drop(first_in_queue);
            result
        };
        let mut value = match self.with_state(run).await? {
            Ok(Ok(value)) => value,
            Ok(Err(error)) => return Ok(Ok(Err(error))),
            Err(error) => return Ok(Err(error)),
        };
        let answer = match large {
            None => encode_answer(&mut value, String::new()),
            Some((permit, expected_bytes)) => {
                // The other thread gets the buffer and returns the value: an allocator reuses memory sooner if the
                // thread that has allocated it frees it. The permit stays with the work, whether or not the caller
                // still waits.
                let buffer = String::with_capacity(expected_bytes);
                let encoding = self.raft.on_blocking_thread(move || (encode_answer(&mut value, buffer), value, permit));
                let (answer, _value, _permit) = encoding.await.map_err(|_| stopping())?;
                answer
            }
        };
        // The size decides where the next answer to this query is encoded.
        let bytes = match &answer {
            Ok(json) => json.len(),
            // The encoder has stopped at its limit, and the next attempt will take as long.
            Err(error) if error.code() == Code::ResourceExhausted => HUGE_BYTES,
            Err(_) => 0,
        };
        self.large.note(query, bytes);
        if bytes >= HUGE_BYTES
            && let Some(method) = method()
        {
            self.large.suspect(method);
        }
        Ok(Ok(answer))
    }

    /// What is known of large answers.
    pub(crate) fn large(&self) -> &LargeAnswers {
        &self.large
    }
}

/// Reaching the state.
impl DynRsm {
    /// Calls `read` on a state that has every command acknowledged before this call. Fails unless this node leads.
    pub(crate) async fn read_at<T>(
        &self,
        read: impl FnOnce(&ApplyContext, &dyn DynMachine) -> T,
    ) -> Result<T, ReplyErr> {
        self.confirm_read().await?;
        self.with_state(|state| read(&state.query_context(), &*state.machine)).await
    }

    /// Reads the state of this node. If that is being rebuilt, waits for it until the caller's deadline.
    pub(in crate::rsm) async fn with_state<T>(&self, read: impl FnOnce(&AppliedState) -> T) -> Result<T, ReplyErr> {
        // Computing the deadline reads the clock, which the usual case need not do.
        let mut give_up_at = None;
        loop {
            if let Some(state) = self.state_if_consistent() {
                return Ok(read(&state));
            }
            let give_up_at = *give_up_at.get_or_insert_with(|| deadline(0));
            if Instant::now() + REBUILD_PAUSE >= give_up_at {
                return Err(not_submitted("the node is rebuilding its state"));
            }
            Box::pin(sleep(REBUILD_PAUSE)).await;
        }
    }

    /// Locks the state. `None` while it is half changed by a panic, or being rebuilt.
    pub(in crate::rsm) fn state_if_consistent(&self) -> Option<MutexGuard<'_, AppliedState>> {
        self.state.lock_for_query(|| !self.status.is_rebuilding())
    }

    /// Calls `read` on this node's state, which may be behind. `None` while that is half changed or being rebuilt.
    pub(crate) fn try_peek<T>(&self, read: impl FnOnce(&ApplyContext, &dyn DynMachine) -> T) -> Option<T> {
        let state = self.state_if_consistent()?;
        Some(read(&state.query_context(), &*state.machine))
    }

    /// The same on behalf of a caller whose call this task does not serve.
    pub(crate) fn try_peek_for<T>(
        &self,
        caller: Option<Arc<str>>,
        read: impl FnOnce(&ApplyContext, &dyn DynMachine) -> T,
    ) -> Option<T> {
        let state = self.state_if_consistent()?;
        Some(read(&state.query_context().asked_by(caller), &*state.machine))
    }

    /// Calls `read` on this node's state, which may be behind. Unlike `try_peek`, it blocks the thread during a
    /// restore, and may see a state that a panic has half changed.
    pub(crate) fn peek_at<T>(&self, read: impl FnOnce(&ApplyContext, &dyn DynMachine) -> T) -> T {
        let state = self.state.lock();
        read(&state.query_context(), &*state.machine)
    }
}

/// Confirming.
impl DynRsm {
    /// The commit index, once a quorum has confirmed that this node leads. A follower waits for it before it reads.
    pub(crate) async fn read_index(&self) -> Result<Index, ReplyErr> {
        match timeout_at(deadline(0), self.raft.read_index()).await {
            Ok(index) => index.map_err(refused),
            Err(_) => Err(not_submitted("no quorum has answered in time")),
        }
    }

    /// Confirms with a quorum that this node leads, and waits until it has applied everything that was committed before
    /// this call. Fails if it does not lead, or at the time limit of the call.
    pub(crate) async fn confirm_read(&self) -> Result<(), ReplyErr> {
        self.confirm_read_by(deadline(0)).await
    }

    /// Confirms with a quorum that this node leads, and waits until it has applied everything that was committed before
    /// this call. Fails if it does not lead, or at `deadline`.
    pub(super) async fn confirm_read_by(&self, deadline: Instant) -> Result<(), ReplyErr> {
        let mut reason_for_timeout = "no quorum has answered in time";
        let confirmation = async {
            let index = rules::calls::read_index(&self.raft).await.map_err(refused)?;
            reason_for_timeout = "the leader is busy, and has not applied the log in time";
            if !self.status.applied.reach(index).await {
                return Err(not_submitted("the node is stopping"));
            }
            Ok(())
        };
        match timeout_at(deadline, confirmation).await {
            Ok(confirmed) => confirmed,
            Err(_) => Err(not_submitted(reason_for_timeout)),
        }
    }

    /// Waits briefly for this node to apply the log up to `index`. Returns whether it has, and has no problem that
    /// keeps it from taking part in its cluster.
    pub(crate) async fn catches_up(&self, index: Index) -> bool {
        self.catches_up_within(CATCH_UP_TIME, index).await
    }

    /// Waits up to `time` for this node to apply the log up to `index`. Returns whether it has, and has no problem that
    /// keeps it from taking part in its cluster.
    pub(crate) async fn catches_up_within(&self, time: Duration, index: Index) -> bool {
        let has_caught_up = timeout(time, self.status.applied.reach(index)).await == Ok(true);
        has_caught_up && self.raft.problems().own().is_none()
    }
}
