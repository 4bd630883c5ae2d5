//! What a node tells the thread that writes its log, apart from the stream of operations.

use std::sync::atomic::AtomicBool;

#[derive(Debug, Default)]
pub(crate) struct Signals {
    /// The active segment may be damaged, so the next frame should begin another one. The log clears this when it has.
    pub(crate) ends_segment: AtomicBool,
    /// Space is short, so the log should keep no segments for recycling.
    pub(crate) is_short: AtomicBool,
    /// The folder may have a reserve, which the log takes if the disk is full.
    pub(crate) keeps_reserve: bool,
}
