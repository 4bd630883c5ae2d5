//! Version 2 changes a rule: a booking has at most 4 seats.

use traitwire_raft::rsm::ApplyContext;

use super::names::check_name;
use super::reworded::{self, BookError, Booking, Hall};

/// The seats of a hall.
#[traitwire::service(prefix = "seats", replicated, state = Hall, version = 2)]
pub(crate) trait Seats {
    /// Books more seats for a guest.
    fn book(
        &mut self,
        cx: &ApplyContext,
        #[rpc(check = check_name)] name: String,
        seats: u32,
    ) -> Result<Booking, BookError>;

    /// Leaves a guest one of several equal parts of the seats.
    fn divide(&mut self, #[rpc(check = check_name)] name: String, parts: u32);

    /// The seats of a guest.
    fn booked(&self, name: &str) -> u32;

    /// The number of guests.
    fn guests(&self) -> usize;
}

impl Seats for Hall {
    fn book(&mut self, cx: &ApplyContext, name: String, seats: u32) -> Result<Booking, BookError> {
        let limit = if cx.version() >= 2 { 4 } else { 10 };
        self.book_up_to(limit, name, seats)
    }

    fn divide(&mut self, name: String, parts: u32) {
        reworded::Seats::divide(self, name, parts);
    }

    fn booked(&self, name: &str) -> u32 {
        reworded::Seats::booked(self, name)
    }

    fn guests(&self) -> usize {
        reworded::Seats::guests(self)
    }
}
