//! The rules by which a client numbers its commands.
//!
//! They stand apart from the logic so that tests can break them one at a time, with the bugs of [`crate::bugs`].
//! Without the feature `bugs`, every rule is exactly what its documentation says.

use crate::bugs::RsmBug;
use crate::services::rsm::Ticket;

/// Each command gets a new number. Otherwise it would count as a copy of the previous one.
pub(crate) fn number_after(number: u64) -> u64 {
    if RsmBug::TicketUsedAgain.is_seeded() { number } else { number + 1 }
}

/// All copies of a command have the request id of the first, which is how nodes recognize them.
pub(crate) fn request_id_of_copy(first: Ticket, new: impl FnOnce() -> Option<Ticket>) -> Ticket {
    if RsmBug::TicketPerTry.is_seeded() { new().unwrap_or(first) } else { first }
}
