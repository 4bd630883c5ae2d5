//! The rule by which a log is opened. It stands apart so that a test can break it, as those of the algorithm do.

use crate::bugs::health::HealthBug;

/// A log with a broken frame is damaged if something later on the disk proves that this frame was once synced. It must
/// not be cut then, as after a power failure: what follows that place was acknowledged.
pub(super) fn proof_of_damage<T>(found: Option<T>) -> Option<T> {
    if HealthBug::DamageCutsTheLog.is_seeded() { None } else { found }
}
