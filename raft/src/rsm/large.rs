//! Answers that are slow to encode as JSON, such as values of several megabytes. Encoding them on the node's thread
//! would delay everything else, so another thread does it.
//!
//! The size of an answer is known only once it is encoded. So the node remembers the queries whose last answers were
//! large, and expects the same of their next ones. After a huge answer, it briefly suspects the whole method, since its
//! callers may never ask with the same arguments twice.

use std::collections::BTreeMap;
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
const PERMIT_WAIT_MAX: Duration = Duration::from_millis(500);
/// After that wait, it looks this often whether the spare permit is free.
const SPARE_INTERVAL: Duration = Duration::from_millis(50);
/// An answer in the making counts toward no budget, and takes about three times its size. So a node that is short of
/// memory makes none with the spare permit, unless it is at most this large.
pub(super) const SPARE_BYTES_WHILE_SHORT: usize = 4 << 20;
/// From this size on, an answer can take a good part of the election timeout.
pub(super) const HUGE_BYTES: usize = 4 << 20;
/// How long after such an answer all queries of its method go to the other thread.
const SUSPICION_TIME: Duration = Duration::from_secs(2);
/// How many queries with large answers are remembered. A query replaces another whose hash selects the same slot.
const SLOTS: usize = 256;
/// The lowest six bits of a slot hold the size of the answer as an exponent: 22 for 3 MB, which is below 2^22 bytes.
const SIZE_MASK: u64 = 0b11_1111;
/// The other bits are those of the query's hash.
const HASH_MASK: u64 = !SIZE_MASK;

/// The queries whose last answers were large.
pub(crate) struct LargeAnswers {
    /// The hash of each query, in the slot that the hash selects, with the size of the answer in its lowest bits.
    queries: [AtomicU64; SLOTS],
    /// When each suspected method last gave a huge answer.
    suspects: Mutex<BTreeMap<Box<str>, Instant>>,
    /// Whether any answer was large yet. Until then, no query needs to be hashed.
    has_any: AtomicBool,
    /// Held while such an answer is written, so that few are in memory, and a core is left to the rest of the node.
    permits: Arc<Semaphore>,
    /// One more. Nobody queues for it, so it never goes to a call that is not being polled.
    spare: Arc<Semaphore>,
}

impl Default for LargeAnswers {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
        // Each permit lets one thread encode an answer. One core is left to the rest of the node.
        let permits = (cores - 1).max(1);
        Self {
            queries: [const { AtomicU64::new(0) }; SLOTS],
            suspects: Mutex::default(),
            has_any: AtomicBool::new(false),
            permits: Arc::new(Semaphore::new(permits)),
            spare: Arc::new(Semaphore::new(1)),
        }
    }
}

impl LargeAnswers {
    /// The slot of the query with this hash. Only the bits in [`HASH_MASK`] select it.
    fn slot(&self, hash: u64) -> &AtomicU64 {
        let hash_bits = hash >> SIZE_MASK.count_ones();
        &self.queries[hash_bits as usize % SLOTS]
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
        let hash = hash_of(query);
        // A slot holds the high bits of one query's hash, and in its low bits the size as an exponent of two.
        let remembered = self.slot(hash).load(Ordering::Relaxed);
        if remembered & HASH_MASK != hash & HASH_MASK {
            return None;
        }
        let size_exponent = remembered & SIZE_MASK;
        Some(1 << size_exponent)
    }

    /// Whether a query has lately had a huge answer, if it is of this method.
    pub(super) fn suspects<'a>(&self, method: impl FnOnce() -> Option<&'a str>) -> bool {
        if !self.has_any.load(Ordering::Relaxed) {
            return false;
        }
        let mut suspects = self.suspects.lock();
        suspects.retain(|_, since| since.elapsed() < SUSPICION_TIME);
        !suspects.is_empty() && method().is_some_and(|method| suspects.contains_key(method))
    }

    /// Notes that a query of this method has had a huge answer.
    pub(super) fn suspect(&self, method: &str) {
        self.suspects.lock().insert(method.into(), Instant::now());
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// Waits for a permit to encode a large answer on another thread.
    ///
    /// The next permit may go to a call that nobody polls at the moment. So after [`PERMIT_WAIT_MAX`], this one takes
    /// the spare permit as soon as that is free. It gives up instead, with `None`, unless it `may_take_spare`.
    pub(super) async fn permit(&self, may_take_spare: impl Fn() -> bool) -> Option<OwnedSemaphorePermit> {
        // The same future serves all rounds, so that this call keeps its position in the queue.
        let mut acquire = Box::pin(self.permits.clone().acquire_owned());
        let mut wait = PERMIT_WAIT_MAX;
        loop {
            if let Ok(permit) = timeout(wait, &mut acquire).await {
                return permit.ok();
            }
            if let Ok(spare) = self.spare.clone().try_acquire_owned() {
                return may_take_spare().then_some(spare);
            }
            wait = SPARE_INTERVAL;
        }
    }

    /// Remembers a query if its answer of `bytes` was large, and forgets it otherwise.
    pub(crate) fn note(&self, query: &impl Hash, bytes: usize) {
        if bytes >= LARGE_BYTES {
            let hash = hash_of(query);
            // The size is kept in the low bits of the hash, as the exponent of the next power of two: 22 for 3 MB.
            let size_exponent = u64::from(bytes.ilog2() + 1);
            self.slot(hash).store((hash & HASH_MASK) | size_exponent, Ordering::Relaxed);
            self.has_any.store(true, Ordering::Relaxed);
        } else if self.expects(query) {
            self.slot(hash_of(query)).store(0, Ordering::Relaxed);
        }
    }
}

/// Whether an answer may be made beside those that have the usual permits.
pub(super) fn may_take_spare(expected_bytes: usize, is_short_of_memory: impl FnOnce() -> bool) -> bool {
    expected_bytes <= SPARE_BYTES_WHILE_SHORT || !is_short_of_memory()
}

/// Calls `write`, which encodes an answer as JSON into the empty `buffer`, and returns that text. A panic during
/// encoding becomes an error for the caller, because retrying would not help.
pub(super) fn encode_answer(write: &mut Unwritten, buffer: String) -> RpcResult<String> {
    let written = catch_unwind(AssertUnwindSafe(|| write(buffer)));
    written.unwrap_or_else(|_| Err(RpcError::internal("the answer cannot be written: its serializer panicked")))
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answers_without_a_turn_are_not_all_written_at_once() {
        let large = LargeAnswers::default();
        let began = Instant::now();
        let encoding = SPARE_INTERVAL * 5 / 2;
        large.permits.forget_permits(usize::MAX);
        let waited = async || {
            let _spare = large.permit(|| true).await.unwrap();
            let waited = began.elapsed();
            sleep(encoding).await;
            waited
        };
        let mut times = <[_; 3]>::from(tokio::join!(waited(), waited(), waited()));
        times.sort();
        assert_eq!(times, [0, 1, 2].map(|before| PERMIT_WAIT_MAX + before * 3 * SPARE_INTERVAL));
        assert!(large.permit(|| false).await.is_none());
    }

    #[test]
    fn a_node_that_is_short_of_memory_gives_the_spare_permit_only_to_smaller_answers() {
        for (mib, is_short, expected) in [(4, true, true), (8, true, false), (64, false, true)] {
            assert_eq!(may_take_spare(mib << 20, || is_short), expected, "{mib} MiB, {is_short}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_method_is_suspected_for_a_while_after_a_huge_answer() {
        let large = LargeAnswers::default();
        large.suspect("list");
        assert!(large.suspects(|| Some("list")) && !large.suspects(|| Some("get")) && !large.suspects(|| None));
        sleep(SUSPICION_TIME).await;
        assert!(!large.suspects(|| Some("list")));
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
