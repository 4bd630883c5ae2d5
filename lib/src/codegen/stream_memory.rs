//! The memory that a stream keeps while it is open.

use crate::call::CallContext;
use crate::error::RpcResult;
use crate::memory::Reservation;

/// What a stream may keep without a charge. The limit on the number of streams bounds that.
const FREE_BYTES: usize = 4 << 10;

/// A stream may keep its arguments and a copy of them, as a watcher does in the index of all watchers.
const ARGUMENT_COPIES: usize = 2;

/// Room for something that a stream keeps, in the budget that its server has for streams. Outside a server, there is
/// no limit.
#[derive(Debug, Default)]
pub struct StreamMemory(Option<Reservation>);

impl StreamMemory {
    /// Empty room that is charged to the caller of the current call.
    pub fn of_caller() -> Self {
        Self(CallContext::current_memory().map(|memory| memory.streams.empty_reservation()))
    }

    /// Empty room for what the streams of several callers share. It is not charged to the address of any of them.
    pub fn shared() -> Self {
        Self(CallContext::current_memory().map(|memory| memory.streams.whole().empty_reservation()))
    }

    /// Room for the arguments of the current call, which have `text_bytes` as JSON, and take `decoded_bytes` more.
    ///
    /// # Errors
    /// `resource_exhausted`, if the open streams have used up their budget.
    pub fn for_arguments(text_bytes: usize, decoded_bytes: usize) -> RpcResult<Self> {
        let mut memory = Self::of_caller();
        memory.resize(ARGUMENT_COPIES * text_bytes + decoded_bytes)?;
        Ok(memory)
    }

    /// More room in the same budget, which is empty.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self(self.0.as_ref().map(|reservation| reservation.budget().empty_reservation()))
    }

    /// The size of the largest thing that the budget could hold.
    pub fn bytes_max(&self) -> usize {
        self.0.as_ref().map_or(usize::MAX, |reservation| reservation.budget().limit_for_large())
    }

    /// Makes this the room for `bytes`, in place of what it held before.
    ///
    /// # Errors
    /// `resource_exhausted`, if the open streams have used up their budget. The room is empty then.
    pub fn resize(&mut self, bytes: usize) -> RpcResult<()> {
        self.release();
        if let Some(reservation) = &mut self.0
            && bytes > FREE_BYTES
        {
            reservation.grow(reservation.budget().counted_size(bytes))?;
        }
        Ok(())
    }

    /// Empties the room.
    pub fn release(&mut self) {
        if let Some(reservation) = &mut self.0 {
            reservation.release();
        }
    }
}
