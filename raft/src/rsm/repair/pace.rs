//! How fast a node reads its own files in the background.

use std::time::Duration;

/// The pause before each round doubles from the first to the longest. So damage that a start has overlooked is found
/// soon, and a node that runs for long spends little on it.
pub(super) const PAUSE_FIRST: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);

/// The pause after each megabyte. That is 4 MB a second, which leaves the disk to the log.
pub(super) const MEGABYTE_PAUSE: Duration = Duration::from_millis(250);

pub(super) fn next_pause(pause: Duration) -> Duration {
    PAUSE_MAX.min(2 * pause)
}
