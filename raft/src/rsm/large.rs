//! Answers that are slow to encode as JSON, such as values of several megabytes. Encoding them on the node's thread
//! would delay everything else, so another thread does it.

use std::hash::Hash;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use traitwire::codegen::Unwritten;
use traitwire::{RpcError, RpcResult};

use super::{ApplyContext, RawStateMachine, RsmHandle, hash_of, stopping};
use crate::services::rsm::ReplyErr;

/// From this size on, an answer or a batch of entries is large.
pub(super) const LARGE_BYTES: usize = 256 << 10;
/// How long a large answer waits for another thread.
const TURN_WAIT_MAX: Duration = Duration::from_millis(500);
/// How many queries with large answers are remembered.
const REMEMBERED: usize = 256;
/// The bits of a remembered query that say how large its answer was: the number of bits of its size.
const SIZE_BITS: u64 = 63;

/// The queries whose last answers were large.
pub(crate) struct LargeAnswers {
    /// The hash of each query, in the slot that the hash selects, with the size of the answer in its lowest bits.
    queries: [AtomicU64; REMEMBERED],
    has_any: AtomicBool,
    /// Held while such an answer is written, so that few are in memory, and a core is left to the rest of the node.
    turns: Arc<Semaphore>,
}

impl Default for LargeAnswers {
    fn default() -> Self {
        let turns = std::thread::available_parallelism().map_or(1, |cores| cores.get().saturating_sub(1).max(1));
        Self {
            queries: [const { AtomicU64::new(0) }; REMEMBERED],
            has_any: AtomicBool::new(false),
            turns: Arc::new(Semaphore::new(turns)),
        }
    }
}

impl LargeAnswers {
    fn place(&self, query: u64) -> &AtomicU64 {
        &self.queries[(query >> SIZE_BITS.count_ones()) as usize % REMEMBERED]
    }

    /// Whether the last answer to this query was large.
    pub(crate) fn expects(&self, query: &impl Hash) -> bool {
        self.expected_bytes(query).is_some()
    }

    /// An upper bound on the size of the last answer to this query, if it was large.
    fn expected_bytes(&self, query: &impl Hash) -> Option<usize> {
        if !self.has_any.load(Ordering::Relaxed) {
            return None;
        }
        let query = hash_of(query);
        let found = self.place(query).load(Ordering::Relaxed);
        (found & !SIZE_BITS == query & !SIZE_BITS).then(|| 1 << (found & SIZE_BITS))
    }

    /// Waits for a turn, but not for long. Without one, the thread of the node does the work.
    async fn turn(&self) -> Option<OwnedSemaphorePermit> {
        timeout(TURN_WAIT_MAX, self.turns.clone().acquire_owned()).await.ok()?.ok()
    }

    /// Notes the size of an answer.
    pub(crate) fn note(&self, query: &impl Hash, bytes: usize) {
        if bytes >= LARGE_BYTES {
            let query = hash_of(query);
            let size = u64::from(usize::BITS - bytes.leading_zeros());
            self.place(query).store(query & !SIZE_BITS | size, Ordering::Relaxed);
            self.has_any.store(true, Ordering::Relaxed);
        } else if self.expects(query) {
            self.place(hash_of(query)).store(0, Ordering::Relaxed);
        }
    }
}

/// Encodes an answer. A panic during encoding is returned as the answer, because retrying would not help.
fn written(write: &mut Unwritten, buffer: String) -> RpcResult<String> {
    let written = catch_unwind(AssertUnwindSafe(|| write(buffer)));
    written.unwrap_or_else(|_| Err(RpcError::internal("the answer cannot be written: its serializer panicked")))
}

impl<M: RawStateMachine> RsmHandle<M> {
    /// Answers `query` by calling `look` on the state of this node.
    pub(crate) async fn answer<E>(
        &self,
        query: &impl Hash,
        look: impl FnOnce(&ApplyContext, &M) -> Result<RpcResult<Unwritten>, E>,
    ) -> Result<Result<RpcResult<String>, E>, ReplyErr> {
        let large = match self.large.expected_bytes(query) {
            Some(bytes) => self.large.turn().await.map(|turn| (turn, bytes)),
            None => None,
        };
        let mut write = match self.peek_at(look) {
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_with_large_answers_are_remembered() {
        let large = LargeAnswers::default();
        large.note(&"small", LARGE_BYTES - 1);
        for bytes in [LARGE_BYTES, LARGE_BYTES + 1, 3_000_000, usize::MAX >> 1] {
            large.note(&("get", bytes), bytes);
            let expected = large.expected_bytes(&("get", bytes)).unwrap();
            assert!((bytes..=bytes.saturating_mul(2)).contains(&expected), "{bytes}: {expected}");
        }
        assert!(!large.expects(&"small") && !large.expects(&("get", 7)));
        // The value has become smaller.
        large.note(&("get", 3_000_000), 10);
        assert!(!large.expects(&("get", 3_000_000)) && large.expects(&("get", LARGE_BYTES)));
    }
}
