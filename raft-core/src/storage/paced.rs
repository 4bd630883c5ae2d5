//! Slows down the thread that saves a snapshot.
//!
//! The thread rests for three quarters of the time, which leaves the disk to the log. It does not rest while the log
//! has grown by over `LOG_LEAD_BYTES_MAX` more than the snapshot has.

use std::io::{self, Read};
use std::time::{Duration, Instant};

/// The number of bytes between two rests.
const BYTES_BETWEEN_RESTS: u64 = 256 << 10;

/// The length of a rest, as a multiple of the work before it. A snapshot thus takes a quarter of a core and of the
/// disk.
const REST_PER_WORK: u32 = 3;

/// The longest rest.
const REST_MAX: Duration = Duration::from_millis(100);

/// The snapshot stops resting while the log's growth exceeds the bytes saved by this much. The log cannot be compacted
/// before the snapshot is complete, and would fill the disk.
const LOG_LEAD_BYTES_MAX: u64 = 128 << 20;

/// A reader that rests now and then. It blocks its thread.
pub(super) struct Paced<R, G> {
    inner: R,
    /// Returns the bytes that the log has gained since the snapshot began.
    log_growth: G,
    bytes: u64,
    /// The end of the last rest, and the bytes that were read before it.
    rested_at: Instant,
    rested_bytes: u64,
}

impl<R, G: Fn() -> u64> Paced<R, G> {
    pub(super) fn new(inner: R, log_growth: G) -> Self {
        Self { inner, log_growth, bytes: 0, rested_at: Instant::now(), rested_bytes: 0 }
    }

    /// How long to sleep after working for `work`. Zero while the snapshot is too far behind the growth of the log.
    fn rest(&self, work: Duration) -> Duration {
        let is_behind = (self.log_growth)() > self.bytes + LOG_LEAD_BYTES_MAX;
        if is_behind { Duration::ZERO } else { (work * REST_PER_WORK).min(REST_MAX) }
    }
}

impl<R: Read, G: Fn() -> u64> Read for Paced<R, G> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.bytes - self.rested_bytes >= BYTES_BETWEEN_RESTS {
            // All the time since the last rest was work, and decides the length of this one.
            std::thread::sleep(self.rest(self.rested_at.elapsed()));
            self.rested_at = Instant::now();
            self.rested_bytes = self.bytes;
        }
        let count = self.inner.read(buffer)?;
        self.bytes += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn nothing_is_left_out() {
        let bytes: Vec<u8> = (0..3 * BYTES_BETWEEN_RESTS + 7).map(|place| place.to_le_bytes()[0]).collect();
        let mut read = Vec::new();
        Paced::new(io::Cursor::new(&bytes), || 0).read_to_end(&mut read).unwrap();
        assert!(read == bytes);
    }

    #[test]
    fn a_snapshot_does_not_rest_until_it_has_caught_up_with_the_log() {
        let mut paced = Paced::new(io::repeat(0), || LOG_LEAD_BYTES_MAX + 1_000);
        let work = Duration::from_millis(1);
        paced.read_exact(&mut [0; 999]).unwrap();
        assert_eq!(paced.rest(work), Duration::ZERO);
        paced.read_exact(&mut [0]).unwrap();
        assert_eq!((paced.rest(work), paced.rest(1_000 * work)), (3 * work, REST_MAX));
    }
}
