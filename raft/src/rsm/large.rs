//! Answers that are slow to encode as JSON, such as values of several megabytes. Encoding them on the node's thread
//! would delay everything else, so another thread does it.

use std::hash::Hash;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use traitwire::codegen::Unwritten;
use traitwire::sync::Mutex;
use traitwire::{RpcError, RpcResult};

use super::hash_of;

/// From this size on, an answer or a batch of entries is large.
pub(super) const LARGE_BYTES: usize = 256 << 10;
/// How long a large answer waits for another thread.
const TURN_WAIT_MAX: Duration = Duration::from_millis(500);
/// After that wait, the thread of the node writes one such answer in this time. If it wrote all of them at once, an
/// overload would delay its heartbeats.
const INLINE_INTERVAL: Duration = Duration::from_millis(50);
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
    /// When the thread of the node last took a large answer.
    last_inline: Mutex<Option<Instant>>,
}

impl Default for LargeAnswers {
    fn default() -> Self {
        let turns = std::thread::available_parallelism().map_or(1, |cores| cores.get().saturating_sub(1).max(1));
        Self {
            queries: [const { AtomicU64::new(0) }; REMEMBERED],
            has_any: AtomicBool::new(false),
            turns: Arc::new(Semaphore::new(turns)),
            last_inline: Mutex::default(),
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
    pub(super) fn expected_bytes(&self, query: &impl Hash) -> Option<usize> {
        if !self.has_any.load(Ordering::Relaxed) {
            return None;
        }
        let query = hash_of(query);
        let found = self.place(query).load(Ordering::Relaxed);
        (found & !SIZE_BITS == query & !SIZE_BITS).then(|| 1 << (found & SIZE_BITS))
    }

    /// Waits for a turn. Without one, the thread of the node does the work: the next turn may belong to a call that
    /// nobody polls at the moment.
    pub(super) async fn turn(&self) -> Option<OwnedSemaphorePermit> {
        let mut turn = Box::pin(self.turns.clone().acquire_owned());
        let mut wait = TURN_WAIT_MAX;
        loop {
            if let Ok(turn) = timeout(wait, &mut turn).await {
                return turn.ok();
            }
            let mut last = self.last_inline.lock();
            if last.is_none_or(|last| last.elapsed() >= INLINE_INTERVAL) {
                *last = Some(Instant::now());
                return None;
            }
            wait = INLINE_INTERVAL;
        }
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
pub(super) fn written(write: &mut Unwritten, buffer: String) -> RpcResult<String> {
    let written = catch_unwind(AssertUnwindSafe(|| write(buffer)));
    written.unwrap_or_else(|_| Err(RpcError::internal("the answer cannot be written: its serializer panicked")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answers_without_a_turn_are_not_all_written_at_once() {
        let (large, began) = (LargeAnswers::default(), Instant::now());
        large.turns.forget_permits(usize::MAX);
        let waited = async || {
            assert!(large.turn().await.is_none());
            began.elapsed()
        };
        let mut times = <[_; 3]>::from(tokio::join!(waited(), waited(), waited()));
        times.sort();
        assert_eq!(times, [0, 1, 2].map(|before| TURN_WAIT_MAX + before * INLINE_INTERVAL));
    }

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
