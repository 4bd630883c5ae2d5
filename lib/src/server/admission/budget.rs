//! Budgets for bytes that a server holds for its callers, and reservations that return what they took.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// A reservation of up to this many bytes may use the whole budget. Larger ones must leave a quarter of it free, so
/// that a few large messages never lock out many small ones.
const SMALL_BYTES: usize = 64 << 10;

/// Replies of up to this size are not counted: a connection takes more memory than that anyway.
pub(in crate::server) const UNCOUNTED_BYTES: usize = 1 << 10;

/// Shrinks the buffer of a reply if it is mostly unused. An unread reply is counted by its length, so it must not hold
/// much more memory than that.
pub(in crate::server) fn without_spare_room(mut reply: Vec<u8>) -> Vec<u8> {
    if reply.capacity() > 2 * reply.len() + UNCOUNTED_BYTES {
        reply.shrink_to_fit();
    }
    reply
}

/// A limit on the bytes of all reservations together.
#[derive(Debug)]
pub(in crate::server) struct Budget {
    limit: usize,
    /// Only a count: no other memory is published through it, so relaxed ordering is enough.
    used: AtomicUsize,
    /// The budget that this one is a part of. What is reserved here is reserved there, too.
    whole: Option<Arc<Self>>,
}

/// Bytes taken from a budget. They are returned when this is dropped.
#[derive(Debug)]
pub(in crate::server) struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budget {
    pub(in crate::server) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0), whole: None })
    }

    /// A budget of `limit` bytes within this one.
    pub(in crate::server) fn part(self: &Arc<Self>, limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0), whole: Some(Arc::clone(self)) })
    }

    /// The size of the budget.
    pub(in crate::server) fn limit(&self) -> usize {
        self.limit
    }

    /// How many bytes are reserved.
    pub(in crate::server) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Whether the part that large reservations may use is used up, here or in the whole.
    pub(in crate::server) fn is_full(&self) -> bool {
        self.used() >= self.limit_for_large() || self.whole.as_ref().is_some_and(|whole| whole.is_full())
    }

    /// What large reservations may use: 48 MiB of a budget of 64 MiB. See [`SMALL_BYTES`].
    fn limit_for_large(&self) -> usize {
        self.limit - self.limit / 4
    }

    /// Reserves `bytes`, if there is room for them.
    pub(in crate::server) fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let mut reservation = Reservation { budget: Arc::clone(self), bytes: 0 };
        let has_room = reservation.grow(bytes);
        has_room.then_some(reservation)
    }

    /// What a message of this size counts as. One that could never fit counts as half of the budget, so that a small
    /// budget still takes it, but never two at once.
    pub(in crate::server) fn counted_size(&self, bytes: usize) -> usize {
        if bytes > self.limit_for_large() { self.limit / 2 } else { bytes }
    }

    /// Reserves `bytes` even if that exceeds the limit. This is for replies that must not be withheld, such as errors,
    /// and for those that have passed another check, such as [`Budget::is_full`].
    pub(in crate::server) fn reserve_unchecked(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.take_unchecked(bytes);
        Reservation { budget: Arc::clone(self), bytes }
    }

    fn take_unchecked(&self, bytes: usize) {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        if let Some(whole) = &self.whole {
            whole.take_unchecked(bytes);
        }
    }

    /// Takes `bytes` for a reservation that then has `total_bytes`. Returns `false`, and takes nothing, unless there is
    /// room both in this budget and in the one that it is a part of.
    fn take(&self, bytes: usize, total_bytes: usize) -> bool {
        // Large reservations must leave a quarter of the budget free, so that they never lock out small ones.
        let room = if total_bytes <= SMALL_BYTES { self.limit } else { self.limit_for_large() };
        let add = |used: usize| used.checked_add(bytes).filter(|used| *used <= room);
        if self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            return false;
        }
        let has_room = self.whole.as_ref().is_none_or(|whole| whole.take(bytes, total_bytes));
        // No reservation will own these bytes, so nothing else would return them.
        if !has_room {
            self.used.fetch_sub(bytes, Ordering::Relaxed);
        }
        has_room
    }

    fn give_back(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(whole) = &self.whole {
            whole.give_back(bytes);
        }
    }
}

impl Reservation {
    /// Reserves `more` bytes. Returns `false`, and changes nothing, if there is no room for them.
    pub(in crate::server) fn grow(&mut self, more: usize) -> bool {
        // A quarter of the budget is kept for small reservations. The total size decides whether this one is small, or
        // a large message could take that quarter in small steps.
        let has_room = self.budget.take(more, self.bytes.saturating_add(more));
        if has_room {
            self.bytes += more;
        }
        has_room
    }

    /// Takes over the bytes of another reservation in the same budget.
    pub(in crate::server) fn merge(&mut self, mut other: Self) {
        // `other` must be empty when it is dropped, or its bytes would be returned twice.
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// How many bytes are reserved.
    pub(in crate::server) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Ties the reservation to `bytes`: it ends when their last part is dropped, wherever that happens.
    pub(in crate::server) fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { bytes, _reservation: self })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.give_back(self.bytes);
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_part_leaves_the_rest_to_others() {
        let whole = Budget::new(1_000);
        let part = whole.part(600);
        let taken = part.reserve(500).unwrap();
        assert!(part.reserve(200).is_none(), "the part is full");
        let others = whole.reserve(450).unwrap();
        assert!(part.reserve(60).is_none(), "the whole is full");
        assert_eq!((part.used(), whole.used()), (500, 950), "what was refused is not counted");
        drop((taken, others));
        assert_eq!((part.used(), whole.used()), (0, 0));
    }

    #[test]
    fn large_reservations_leave_a_quarter_to_small_ones() {
        let budget = Budget::new(1 << 20);
        let large = budget.reserve(3 << 18).unwrap();
        assert!(budget.reserve(SMALL_BYTES + 1).is_none(), "the last quarter is for small reservations");
        let mut small = budget.reserve(SMALL_BYTES).unwrap();
        assert!(!small.grow(1), "it would no longer be small");
        let rest: Vec<_> = std::iter::from_fn(|| budget.reserve(SMALL_BYTES)).collect();
        assert_eq!((rest.len(), budget.used()), (3, 1 << 20));
        drop((large, rest));
        assert_eq!(budget.used(), SMALL_BYTES);
        assert!(small.grow(1));
    }

    #[test]
    fn messages_that_could_never_fit_are_taken_one_at_a_time() {
        let budget = Budget::new(1 << 20);
        assert_eq!(budget.counted_size(3 << 18), 3 << 18);
        let _small = budget.reserve(SMALL_BYTES).unwrap();
        let counted = budget.counted_size(50 << 20);
        let first = budget.reserve(counted).unwrap();
        assert!(budget.reserve(counted).is_none() && budget.reserve(SMALL_BYTES).is_some());
        drop(first);
        assert!(budget.reserve(counted).is_some());
    }

    #[test]
    fn bytes_count_until_their_last_part_is_dropped() {
        let budget = Budget::new(100);
        let bytes = budget.reserve(10).unwrap().attach_to(Bytes::from_static(b"0123456789"));
        let part = bytes.slice(3..4);
        drop(bytes);
        assert_eq!(budget.used(), 10);
        drop(part);
        assert_eq!(budget.used(), 0);
        let mut one = budget.reserve(40).unwrap();
        one.merge(budget.reserve_unchecked(80));
        assert_eq!((one.bytes(), budget.used()), (120, 120));
        assert!(budget.reserve(usize::MAX).is_none() && !one.grow(usize::MAX));
        drop(one);
        assert_eq!(budget.used(), 0);
    }
}
