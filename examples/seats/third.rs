//! Version 3 changes the state: a guest is a record, which also counts the bookings.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire_raft::rsm::ApplyContext;

use super::names::check_name;
use super::reworded::{BookError, Booking};

/// The seats of a hall.
#[traitwire::service(prefix = "seats", replicated, state = Hall, version = 3)]
pub(crate) trait Seats {
    /// Books more seats for a guest.
    fn book(
        &mut self,
        cx: &ApplyContext,
        #[rpc(check = check_name)] name: String,
        seats: u32,
    ) -> Result<Booking, BookError>;

    /// Leaves a guest one of several equal parts of the seats.
    fn divide(&mut self, cx: &ApplyContext, #[rpc(check = check_name)] name: String, parts: u32);

    /// The seats of a guest.
    fn booked(&self, name: &str) -> u32;

    /// The number of guests.
    fn guests(&self) -> usize;

    #[rpc(upgrade)]
    fn upgrade(&mut self, to: u32);
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Hall {
    /// Up to version 2.
    #[serde(default)]
    booked: BTreeMap<String, u32>,
    /// From version 3 on.
    #[serde(default)]
    guests: BTreeMap<String, Guest>,
    #[serde(default)]
    is_closed: bool,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Guest {
    pub(crate) seats: u32,
    pub(crate) bookings: u64,
}

impl Guest {
    pub(crate) fn book(&mut self, seats: u32) {
        self.seats = self.seats.saturating_add(seats);
        self.bookings += 1;
    }
}

impl Seats for Hall {
    fn book(&mut self, cx: &ApplyContext, name: String, seats: u32) -> Result<Booking, BookError> {
        let limit = if cx.version() >= 2 { 4 } else { 10 };
        if seats > limit {
            return Err(BookError::TooMany);
        }
        if cx.version() >= 3 {
            self.guests.entry(name).or_default().book(seats);
        } else {
            let booked = self.booked.entry(name).or_default();
            *booked = booked.saturating_add(seats);
        }
        Ok(Booking::new(seats))
    }

    fn divide(&mut self, cx: &ApplyContext, name: String, parts: u32) {
        if cx.version() >= 3 {
            self.guests.entry(name).or_default().seats /= parts;
        } else {
            *self.booked.entry(name).or_default() /= parts;
        }
    }

    fn booked(&self, name: &str) -> u32 {
        match self.guests.get(name) {
            Some(guest) => guest.seats,
            None => self.booked.get(name).copied().unwrap_or_default(),
        }
    }

    fn guests(&self) -> usize {
        self.booked.len() + self.guests.len()
    }

    fn upgrade(&mut self, to: u32) {
        if to == 3 {
            let booked = std::mem::take(&mut self.booked);
            self.guests = booked.into_iter().map(|(name, seats)| (name, Guest { seats, bookings: 1 })).collect();
        }
    }
}
