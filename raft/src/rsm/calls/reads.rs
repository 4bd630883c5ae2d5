//! Reads of the state, which do not pass through the log.

use std::hash::Hash;
use std::sync::MutexGuard;
use std::time::Duration;

use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;
use traitwire::RpcResult;
use traitwire::codegen::{Unwritten, Verbatim};

use crate::bugs::RsmBug;
use crate::rsm::large::{LargeAnswers, written};
use crate::rsm::state::AppliedState;
use crate::rsm::{ApplyContext, DynMachine, DynRsm, deadline, refused, stopping, undecodable};
use crate::services::raft::Index;
use crate::services::rsm::{BATCH_REPLY_BYTES, BatchOutcome, ReplyErr};

/// How long a follower tries to reach the state of the leader before it lets the leader answer.
const CATCH_UP_TIME: Duration = Duration::from_millis(200);

/// How long the queries of a batch may occupy the node's thread: a tenth of the default election timeout.
const BATCH_TIME: Duration = Duration::from_millis(20);

/// How often a read looks whether the state has been rebuilt.
const REBUILD_PAUSE: Duration = Duration::from_millis(10);

impl DynRsm {
    pub(crate) async fn query_raw(&self, query: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        self.confirm_read().await?;
        self.answer_raw(query.get()).await
    }

    /// Answers queries after a single confirmation. It omits those whose last answer was large, and all that remain
    /// once the reply is full or the time is over.
    pub(crate) async fn query_batch(&self, queries: &[Box<RawValue>]) -> Result<Vec<BatchOutcome>, ReplyErr> {
        self.raft.metrics().batched_queries.inc_by(queries.len() as u64);
        self.confirm_read().await?;
        // Other tasks get their turn first. Answers that waited here would not count in any limit of the server.
        for _ in queries {
            tokio::task::coop::consume_budget().await;
        }
        self.try_peek(|_, machine| machine.prefetch(&mut queries.iter().map(|query| query.get())));
        let (mut outcomes, mut bytes, began) = (Vec::with_capacity(queries.len()), 0, Instant::now());
        for query in queries.iter().map(|query| query.get()) {
            let omits = bytes >= BATCH_REPLY_BYTES || began.elapsed() >= BATCH_TIME || self.large.expects(&query);
            let outcome = if omits { BatchOutcome::Omitted } else { self.answer_raw(query).await.into() };
            bytes += outcome.bytes();
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    async fn answer_raw(&self, query: &str) -> Result<Box<RawValue>, ReplyErr> {
        let answer = self.answer(&query, |cx, machine| machine.query_raw(cx, query)).await??;
        let answer = answer.map_err(ReplyErr::Failed)?;
        let raw = if (self.machine_type.serializes_answers)() {
            to_raw_value(&Verbatim(&answer))
        } else {
            RawValue::from_string(answer)
        };
        raw.map_err(|error| undecodable(&error, false))
    }

    /// Answers `query` by calling `look` on the state of this node.
    pub(crate) async fn answer<E>(
        &self,
        query: &impl Hash,
        look: impl FnOnce(&ApplyContext, &dyn DynMachine) -> Result<RpcResult<Unwritten>, E>,
    ) -> Result<Result<RpcResult<String>, E>, ReplyErr> {
        let large = match self.large.expected_bytes(query) {
            Some(bytes) => self.large.turn().await.map(|turn| (turn, bytes)),
            None => None,
        };
        let mut write = match self.look(|replica| look(&replica.context(), &*replica.machine)).await? {
            Ok(Ok(write)) => write,
            Ok(Err(error)) => return Ok(Ok(Err(error))),
            Err(error) => return Ok(Err(error)),
        };
        let answer = if let Some((turn, bytes)) = large {
            // The other thread gets the buffer and returns the value: an allocator reuses memory sooner if the thread
            // that has allocated it frees it. The turn ends with the work, whether or not the caller still waits.
            let buffer = String::with_capacity(bytes);
            let writing = self.raft.with_disk(move || (written(&mut write, buffer), write, turn));
            let (answer, _written, _turn) = writing.await.map_err(|_| stopping())?;
            answer
        } else {
            written(&mut write, String::new())
        };
        self.large.note(query, answer.as_ref().map_or(0, String::len));
        Ok(Ok(answer))
    }

    pub(crate) async fn read_at<T>(
        &self,
        look: impl FnOnce(&ApplyContext, &dyn DynMachine) -> T,
    ) -> Result<T, ReplyErr> {
        self.confirm_read().await?;
        self.look(|replica| look(&replica.context(), &*replica.machine)).await
    }

    /// Reads the state of this node once it is whole: it is not while the node rebuilds it after a panic.
    pub(in crate::rsm) async fn look<T>(&self, look: impl FnOnce(&AppliedState) -> T) -> Result<T, ReplyErr> {
        let mut end = None;
        loop {
            if let Some(replica) = self.whole() {
                return Ok(look(&replica));
            }
            if Instant::now() + REBUILD_PAUSE >= *end.get_or_insert_with(|| deadline(0)) {
                let message = "the node is rebuilding its state".into();
                return Err(ReplyErr::NoAnswer { message, submitted: false, cause: None });
            }
            Box::pin(tokio::time::sleep(REBUILD_PAUSE)).await;
        }
    }

    pub(super) fn whole(&self) -> Option<MutexGuard<'_, AppliedState>> {
        // Another thread holds the lock for as long as it restores a snapshot.
        self.replica.lock_for_query(|| !self.progress.is_rebuilding())
    }

    pub(crate) async fn read_index(&self) -> Result<Index, ReplyErr> {
        let late =
            |_| ReplyErr::NoAnswer { message: "no quorum has answered in time".into(), submitted: false, cause: None };
        tokio::time::timeout_at(deadline(0), self.raft.read_index()).await.map_err(late)?.map_err(refused)
    }

    /// Waits until this node has applied everything that was committed before this call.
    pub(crate) async fn confirm_read(&self) -> Result<(), ReplyErr> {
        self.confirm_read_by(deadline(0)).await
    }

    pub(super) async fn confirm_read_by(&self, end: Instant) -> Result<(), ReplyErr> {
        let confirmed = async {
            // A leader asks a majority before it answers a read. It may have been deposed without knowing it.
            if RsmBug::ReadWithoutAsking.is_seeded() && self.raft.is_leader() {
                return Ok(());
            }
            let index = self.raft.read_index().await.map_err(refused)?;
            // A read waits until its index is applied. The state may lack acknowledged commands before that.
            if RsmBug::ReadTooEarly.is_seeded() || self.progress.applied.reach(index).await {
                Ok(())
            } else {
                Err(ReplyErr::NoAnswer { message: "the node is stopping".into(), submitted: false, cause: None })
            }
        };
        let late =
            |_| ReplyErr::NoAnswer { message: "no quorum has answered in time".into(), submitted: false, cause: None };
        tokio::time::timeout_at(end, confirmed).await.map_err(late)?
    }

    /// Waits briefly for this node to apply the log up to `index`. Returns whether it has, and can take part.
    pub(crate) async fn catches_up(&self, index: Index) -> bool {
        self.catches_up_within(CATCH_UP_TIME, index).await
    }

    pub(crate) async fn catches_up_within(&self, time: Duration, index: Index) -> bool {
        let caught_up = tokio::time::timeout(time, self.progress.applied.reach(index)).await == Ok(true);
        caught_up && self.raft.problems().own().is_none()
    }

    pub(crate) fn try_peek<T>(&self, look: impl FnOnce(&ApplyContext, &dyn DynMachine) -> T) -> Option<T> {
        self.whole().map(|replica| look(&replica.context(), &*replica.machine))
    }

    pub(crate) fn peek_at<T>(&self, look: impl FnOnce(&ApplyContext, &dyn DynMachine) -> T) -> T {
        let replica = self.replica.lock();
        look(&replica.context(), &*replica.machine)
    }

    /// What is known of answers that take long.
    pub(crate) fn large(&self) -> &LargeAnswers {
        &self.large
    }
}
