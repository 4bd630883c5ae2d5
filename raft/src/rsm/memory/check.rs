//! Notices that a state from the disk does not fit into memory, while the node can still say so.
//!
//! An ordinary allocation that fails aborts the process, without a word on what to do.

use std::collections::TryReserveError;

/// Each time that the state has grown by a step, it must still be possible to allocate the spare bytes.
const STEP_BYTES: u64 = 1 << 20;
const SPARE_BYTES: usize = 4 << 20;

/// Follows a state that grows.
#[derive(Default)]
pub(in crate::rsm) struct MemoryCheck {
    checked_bytes: u64,
}

impl MemoryCheck {
    /// Fails if a state of this size leaves too little memory for its next step.
    pub(in crate::rsm) fn leaves_room(&mut self, state_bytes: u64) -> Result<(), TryReserveError> {
        if state_bytes < self.checked_bytes + STEP_BYTES {
            return Ok(());
        }
        self.checked_bytes = state_bytes;
        let mut spare = Vec::<u8>::new();
        spare.try_reserve_exact(SPARE_BYTES)?;
        // The compiler may otherwise leave out an allocation that nothing uses.
        std::hint::black_box(&spare);
        Ok(())
    }
}
