//! Budgets for bytes that a server holds for its callers, and reservations that return what they took.

use std::iter::successors;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::error::RpcError;

/// A reservation of up to this many bytes may use the whole budget. Larger ones must leave a quarter of it free, so
/// that a few large messages never lock out many small ones.
const SMALL_BYTES: usize = 64 << 10;

/// While the process is short of memory, a large reservation finds room only if all others together take at most this
/// part of the budget. So one message of any size still passes, and can free memory.
const SHORTAGE_PART: usize = 8;

/// The same for a small reservation. Thousands of connections can make one each.
const SHORTAGE_PART_FOR_SMALL: usize = 4;

/// A shortage does not affect reservations of up to this size, so that ordinary calls go on.
const TINY_BYTES: usize = 4 << 10;

/// Says whether the process is short of memory. It may take some microseconds.
pub(crate) type Shortage = fn() -> bool;

/// Messages of up to this size are not counted: a connection takes more memory than that anyway.
pub(crate) const UNCOUNTED_BYTES: usize = 1 << 10;

/// Shrinks the buffer of a message if much of it is unused. A message is counted by its length, so it must not hold
/// much more memory than that.
pub(crate) fn without_spare_room(mut message: Vec<u8>) -> Vec<u8> {
    // Shrinking may copy, which does not pay for a little room.
    if message.capacity() > message.len() + message.len() / 8 + UNCOUNTED_BYTES {
        message.shrink_to_fit();
    }
    message
}

/// The same for bytes, unless others share their buffer.
pub(crate) fn bytes_without_spare_room(message: Bytes) -> Bytes {
    if message.is_unique() { without_spare_room(message.into()).into() } else { message }
}

/// What a budget is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holding {
    Bodies,
    Batches,
    DecodedArguments,
    Streams,
    Replies,
    Pages,
    Connections,
    #[cfg(feature = "grpc")]
    Http2Requests,
}

/// The budget that has refused a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NoRoom {
    holding: Holding,
    pub(crate) limit: usize,
    /// Whether it is the share of one address, and not the budget of the whole server.
    pub(crate) is_share: bool,
}

impl From<NoRoom> for RpcError {
    fn from(NoRoom { holding, limit, is_share }: NoRoom) -> Self {
        let what = match holding {
            Holding::Bodies => "request bodies",
            Holding::Batches => "the calls of batches",
            Holding::DecodedArguments => "decoded arguments",
            Holding::Streams => "arguments and items of open streams",
            Holding::Replies => "unread replies",
            Holding::Pages => "unread pages, such as the metrics",
            Holding::Connections => "the buffers of connections",
            #[cfg(feature = "grpc")]
            Holding::Http2Requests => "open requests of HTTP/2",
        };
        let problem = if is_share {
            format!("callers at this address have reached their share of the {what} of this server, {limit} bytes")
        } else {
            format!("the requests under way fill the {limit} bytes that this server holds for {what}")
        };
        Self::resource_exhausted(format!("{problem}: try again later"))
    }
}

/// A limit on the bytes of all reservations together.
#[derive(Debug)]
pub(crate) struct Budget {
    holding: Holding,
    limit: usize,
    /// Only a count: no other memory is published through it, so relaxed ordering is enough.
    used: AtomicUsize,
    /// The budget that this one is a share of. What is reserved here is reserved there, too.
    whole: Option<Arc<Self>>,
    shortage: Option<Shortage>,
}

/// Bytes taken from a budget. They are returned when this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budget {
    /// A budget that keeps its size.
    pub(crate) fn new(holding: Holding, limit: usize) -> Arc<Self> {
        Self::shrinking(holding, limit, None)
    }

    /// A budget that shrinks during a `shortage`.
    pub(crate) fn shrinking(holding: Holding, limit: usize, shortage: Option<Shortage>) -> Arc<Self> {
        Arc::new(Self { holding, limit, used: AtomicUsize::new(0), whole: None, shortage })
    }

    /// A budget of `limit` bytes within this one.
    pub(crate) fn share(self: &Arc<Self>, limit: usize) -> Arc<Self> {
        let whole = Some(Arc::clone(self));
        Arc::new(Self { holding: self.holding, limit, used: AtomicUsize::new(0), whole, shortage: None })
    }

    /// The budget that this one is a share of, or else itself.
    pub(crate) fn whole(self: &Arc<Self>) -> &Arc<Self> {
        self.whole.as_ref().unwrap_or(self)
    }

    /// The refusal of this budget.
    pub(crate) fn no_room(&self) -> NoRoom {
        NoRoom { holding: self.holding, limit: self.limit, is_share: self.whole.is_some() }
    }

    /// The size of the budget.
    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// How many bytes are reserved.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Fails if the part that large reservations may use is used up, here or in the whole.
    pub(crate) fn check_not_full(&self) -> Result<(), NoRoom> {
        self.check_uncrowded()?;
        self.check_each(|budget| budget.check_shortage(budget.used(), SHORTAGE_PART))
    }

    /// Whether less than half of the part for large reservations is used, so that room may go to what is only useful.
    pub(crate) fn is_ample(&self) -> bool {
        let check = |budget: &Self| {
            let doubled = budget.used().saturating_mul(2);
            budget.check(doubled < budget.limit_for_large())?;
            budget.check_shortage(doubled, SHORTAGE_PART)
        };
        self.check_each(check).is_ok()
    }

    /// As [`Budget::check_not_full`], but it ignores a shortage.
    pub(crate) fn check_uncrowded(&self) -> Result<(), NoRoom> {
        self.check_each(|budget| budget.check(budget.used() < budget.limit_for_large()))
    }

    /// Fails if unchecked reservations have taken more than the limit, here or in the whole.
    pub(crate) fn check_not_exceeded(&self) -> Result<(), NoRoom> {
        self.check_each(|budget| budget.check(budget.used() <= budget.limit))
    }

    /// As [`Budget::check_not_exceeded`], but during a shortage the limit is that of small reservations.
    pub(crate) fn check_room_for_unchecked(&self) -> Result<(), NoRoom> {
        self.check_not_exceeded()?;
        self.check_each(|budget| budget.check_shortage(budget.used(), SHORTAGE_PART_FOR_SMALL))
    }

    /// Checks this budget, and then those that it is a share of.
    fn check_each(&self, check: impl Fn(&Self) -> Result<(), NoRoom>) -> Result<(), NoRoom> {
        successors(Some(self), |budget| budget.whole.as_deref()).try_for_each(check)
    }

    fn check(&self, has_room: bool) -> Result<(), NoRoom> {
        if has_room { Ok(()) } else { Err(self.no_room()) }
    }

    /// Fails if a shortage leaves no room for a reservation, because the others have more than `part` of the budget.
    fn check_shortage(&self, used_bytes: usize, part: usize) -> Result<(), NoRoom> {
        let limit = self.limit / part;
        let is_short = used_bytes > limit && self.shortage.is_some_and(|is_short| is_short());
        if is_short { Err(NoRoom { limit, ..self.no_room() }) } else { Ok(()) }
    }

    /// What large reservations may use: 48 MiB of a budget of 64 MiB. See [`SMALL_BYTES`].
    pub(crate) fn limit_for_large(&self) -> usize {
        self.limit - self.limit / 4
    }

    /// A reservation without any bytes yet.
    pub(crate) fn empty_reservation(self: &Arc<Self>) -> Reservation {
        Reservation { budget: Arc::clone(self), bytes: 0 }
    }

    /// Reserves `bytes`, if there is room for them.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Result<Reservation, NoRoom> {
        let mut reservation = self.empty_reservation();
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// What a message of this size counts as. One that could never fit counts as half of the budget, so that a small
    /// budget still takes it, but never two at once.
    pub(crate) fn counted_size(&self, bytes: usize) -> usize {
        if bytes > self.limit_for_large() { self.limit / 2 } else { bytes }
    }

    /// Reserves `bytes` even if that exceeds the limit. This is for replies that must not be withheld, such as errors,
    /// and for those that have passed another check, such as [`Budget::check_not_full`].
    pub(crate) fn reserve_unchecked(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.take_unchecked(bytes);
        Reservation { budget: Arc::clone(self), bytes }
    }

    fn take_unchecked(&self, bytes: usize) {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        if let Some(whole) = &self.whole {
            whole.take_unchecked(bytes);
        }
    }

    /// Takes `bytes` for a reservation that then has `total_bytes`. Takes nothing unless there is room both in this
    /// budget and in the one that it is a share of.
    fn take(&self, bytes: usize, total_bytes: usize) -> Result<(), NoRoom> {
        let part = if total_bytes <= SMALL_BYTES { SHORTAGE_PART_FOR_SMALL } else { SHORTAGE_PART };
        if total_bytes > TINY_BYTES {
            self.check_shortage(self.used().saturating_sub(total_bytes - bytes), part)?;
        }
        // Large reservations must leave a quarter of the budget free, so that they never lock out small ones.
        let room = if total_bytes <= SMALL_BYTES { self.limit } else { self.limit_for_large() };
        let add = |used: usize| used.checked_add(bytes).filter(|used| *used <= room);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).map_err(|_| self.no_room())?;
        let Some(whole) = &self.whole else { return Ok(()) };
        let taken = whole.take(bytes, total_bytes);
        // No reservation will own these bytes, so nothing else would return them.
        if taken.is_err() {
            self.used.fetch_sub(bytes, Ordering::Relaxed);
        }
        taken
    }

    fn give_back(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(whole) = &self.whole {
            whole.give_back(bytes);
        }
    }
}

impl Reservation {
    /// Reserves `more` bytes. Changes nothing if there is no room for them.
    pub(crate) fn grow(&mut self, more: usize) -> Result<(), NoRoom> {
        // A quarter of the budget is kept for small reservations. The total size decides whether this one is small, or
        // a large message could take that quarter in small steps.
        self.budget.take(more, self.bytes.saturating_add(more))?;
        self.bytes += more;
        Ok(())
    }

    /// Raises the reservation to at least `bytes`, even if that exceeds the limit.
    pub(crate) fn raise_unchecked(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.budget.take_unchecked(bytes - self.bytes);
            self.bytes = bytes;
        }
    }

    /// Returns all bytes to the budget.
    pub(crate) fn release(&mut self) {
        if self.bytes > 0 {
            self.budget.give_back(std::mem::take(&mut self.bytes));
        }
    }

    /// The budget that the bytes are taken from.
    pub(crate) fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// Takes over the bytes of another reservation in the same budget.
    pub(crate) fn merge(&mut self, mut other: Self) {
        // `other` must be empty when it is dropped, or its bytes would be returned twice.
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// How many bytes are reserved.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Ties the reservation to `bytes`: it ends when their last part is dropped, wherever that happens. They give
    /// up their spare room, which is not reserved.
    pub(crate) fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { bytes: bytes_without_spare_room(bytes), _reservation: self })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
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
        let whole = Budget::new(Holding::Bodies, 1_000);
        let part = whole.share(600);
        let taken = part.reserve(500).unwrap();
        assert!(part.reserve(200).unwrap_err().is_share, "the part is full");
        let others = whole.reserve(450).unwrap();
        assert!(!part.reserve(60).unwrap_err().is_share, "the whole is full");
        assert_eq!((part.used(), whole.used()), (500, 950), "what was refused is not counted");
        drop((taken, others));
        assert_eq!((part.used(), whole.used()), (0, 0));
    }

    #[test]
    fn large_reservations_leave_a_quarter_to_small_ones() {
        let budget = Budget::new(Holding::Bodies, 1 << 20);
        let large = budget.reserve(3 << 18).unwrap();
        assert!(budget.reserve(SMALL_BYTES + 1).is_err(), "the last quarter is for small reservations");
        let mut small = budget.reserve(SMALL_BYTES).unwrap();
        assert!(small.grow(1).is_err(), "it would no longer be small");
        let rest: Vec<_> = std::iter::from_fn(|| budget.reserve(SMALL_BYTES).ok()).collect();
        assert_eq!((rest.len(), budget.used()), (3, 1 << 20));
        drop((large, rest));
        assert_eq!(budget.used(), SMALL_BYTES);
        assert!(small.grow(1).is_ok());
    }

    #[test]
    fn a_shortage_lets_large_messages_pass_one_at_a_time() {
        for (is_short, expected_large) in [((|| false) as Shortage, 6), (|| true, 1)] {
            let budget = Budget::shrinking(Holding::Bodies, 8 << 20, Some(is_short));
            let share = budget.share(8 << 20);
            let mut first = share.reserve(1 << 20).unwrap();
            first.grow(1).expect("its own bytes do not count against it");
            let others: Vec<_> = std::iter::from_fn(|| share.reserve((1 << 20) - 1).ok()).collect();
            assert_eq!(1 + others.len(), expected_large);
            assert_eq!(share.check_not_full().is_err(), is_short());
            assert!(share.reserve(SMALL_BYTES).is_ok());
        }
    }

    #[test]
    fn a_shortage_leaves_a_quarter_to_small_messages_and_all_to_tiny_ones() {
        let budget = Budget::shrinking(Holding::Bodies, 1 << 20, Some(|| true));
        let small: Vec<_> = std::iter::from_fn(|| budget.reserve(SMALL_BYTES).ok()).collect();
        let tiny: Vec<_> = std::iter::from_fn(|| budget.reserve(TINY_BYTES).ok()).collect();
        assert_eq!((small.len(), tiny.len()), (5, 176));
    }

    #[test]
    fn a_shortage_leaves_a_quarter_to_unchecked_reservations() {
        let [short, ample]: [Shortage; 2] = [|| true, || false];
        for (shortage, used, has_room) in
            [(short, 25, true), (short, 26, false), (ample, 100, true), (ample, 101, false)]
        {
            let budget = Budget::shrinking(Holding::Replies, 100, Some(shortage));
            let _errors = budget.reserve_unchecked(used);
            assert_eq!(budget.check_room_for_unchecked().is_ok(), has_room, "{used}");
        }
    }

    #[test]
    fn messages_that_could_never_fit_are_taken_one_at_a_time() {
        let budget = Budget::new(Holding::Bodies, 1 << 20);
        assert_eq!(budget.counted_size(3 << 18), 3 << 18);
        let _small = budget.reserve(SMALL_BYTES).unwrap();
        let counted = budget.counted_size(50 << 20);
        let first = budget.reserve(counted).unwrap();
        assert!(budget.reserve(counted).is_err() && budget.reserve(SMALL_BYTES).is_ok());
        drop(first);
        assert!(budget.reserve(counted).is_ok());
    }

    #[test]
    fn bytes_count_until_their_last_part_is_dropped() {
        let budget = Budget::new(Holding::Bodies, 100);
        let bytes = budget.reserve(10).unwrap().attach_to(Bytes::from_static(b"0123456789"));
        let part = bytes.slice(3..4);
        drop(bytes);
        assert_eq!(budget.used(), 10);
        drop(part);
        assert_eq!(budget.used(), 0);
        let mut one = budget.reserve(40).unwrap();
        one.merge(budget.reserve_unchecked(80));
        assert_eq!((one.bytes(), budget.used()), (120, 120));
        assert!(budget.reserve(usize::MAX).is_err() && one.grow(usize::MAX).is_err());
        drop(one);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn a_message_keeps_little_room_beyond_its_length() {
        for (len, capacity, expected) in [(100, 1_000, 1_000), (3_900, 5_000, 5_000), (3_900, 7_800, 3_900)] {
            let mut message = Vec::with_capacity(capacity);
            message.resize(len, b'x');
            let kept = Vec::from(bytes_without_spare_room(message.into()));
            assert_eq!((kept.len(), kept.capacity()), (len, expected));
        }
    }
}
