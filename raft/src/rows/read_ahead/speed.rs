//! Whether reads of the base are slow enough to be worth other threads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// From this mean on, reads are slow. Handing a row to a thread costs about a quarter of it.
const SLOW_FROM_NS: u64 = 80_000;

/// They stay slow down to this mean. A row that was read ahead is read again from the cache, and its call counts as a
/// read that took no time. That leaves a third of the mean.
const FAST_BELOW_NS: u64 = 25_000;

/// The mean covers about this many reads. One of 6 ms makes them slow at once, and one that a busy machine has
/// interrupted is soon forgotten.
const MEAN_READS: u64 = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Mean {
    read_ns: u64,
    is_slow: bool,
}

impl Mean {
    fn after_read(self, took_ns: u64) -> Self {
        let read_ns = self.read_ns - self.read_ns / MEAN_READS + took_ns / MEAN_READS;
        let slow_from_ns = if self.is_slow { FAST_BELOW_NS } else { SLOW_FROM_NS };
        Self { read_ns, is_slow: read_ns >= slow_from_ns }
    }
}

/// A [`Mean`] that all threads share. Two may overwrite each other's read, which an estimate can afford.
#[derive(Default)]
pub(super) struct ReadSpeed {
    read_ns: AtomicU64,
    is_slow: AtomicBool,
}

impl ReadSpeed {
    pub(super) fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    pub(super) fn mean(&self) -> Duration {
        Duration::from_nanos(self.read_ns.load(Ordering::Relaxed))
    }

    /// Runs a read, and returns its result with the time that it took.
    pub(super) fn time<T>(&self, read: impl FnOnce() -> T) -> (T, Duration) {
        let began = Instant::now();
        let result = read();
        let took = began.elapsed();
        self.note_read(took);
        (result, took)
    }

    pub(super) fn note_read(&self, took: Duration) {
        let before = Mean { read_ns: self.read_ns.load(Ordering::Relaxed), is_slow: self.is_slow() };
        let after = before.after_read(took.as_nanos() as u64);
        self.read_ns.store(after.read_ns, Ordering::Relaxed);
        self.is_slow.store(after.is_slow, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_slow_while_the_disk_takes_most_of_their_time() {
        /// How often some reads are repeated, and their times in microseconds.
        type Phase = (usize, &'static [u64]);
        let cases: [(&[Phase], bool); 8] = [
            (&[(1_000, &[2, 20])], false),
            (&[(1_000, &[2]), (1, &[3_000])], false),
            (&[(1_000, &[2]), (1, &[20_000])], true),
            (&[(6, &[1_000])], true),
            (&[(1_000, &[60])], false),
            // A local SSD, whose rows are read ahead, and then from the cache.
            (&[(200, &[100]), (1_000, &[100, 2, 0])], true),
            (&[(1_000, &[1_000]), (300, &[2])], false),
            // The process was suspended for a minute.
            (&[(1, &[60_000_000]), (700, &[2])], false),
        ];
        for (phases, is_slow) in cases {
            let reads_us = phases.iter().flat_map(|(times, reads)| reads.repeat(*times));
            let mean = reads_us.fold(Mean::default(), |mean, took_us| mean.after_read(took_us * 1_000));
            assert_eq!(mean.is_slow, is_slow, "{phases:?}");
        }
    }
}
