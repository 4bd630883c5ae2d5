//! A release that keeps version 3, and drops the rules and the field of the versions before it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::names::check_name;
use super::reworded::{BookError, Booking};
use super::third::Guest;

/// The seats of a hall.
#[traitwire::service(prefix = "seats", replicated, state = Hall, version = 3, oldest = 3)]
pub(crate) trait Seats {
    /// Books more seats for a guest.
    fn book(&mut self, #[rpc(check = check_name)] name: String, seats: u32) -> Result<Booking, BookError>;

    /// Leaves a guest one of several equal parts of the seats.
    fn divide(&mut self, #[rpc(check = check_name)] name: String, parts: u32);

    /// The seats of a guest.
    fn booked(&self, name: &str) -> u32;

    /// The number of guests.
    fn guests(&self) -> usize;
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Hall {
    #[serde(default)]
    guests: BTreeMap<String, Guest>,
    #[serde(default)]
    is_closed: bool,
}

impl Seats for Hall {
    fn book(&mut self, name: String, seats: u32) -> Result<Booking, BookError> {
        if seats > 4 {
            return Err(BookError::TooMany);
        }
        self.guests.entry(name).or_default().book(seats);
        Ok(Booking::new(seats))
    }

    fn divide(&mut self, name: String, parts: u32) {
        self.guests.entry(name).or_default().seats /= parts;
    }

    fn booked(&self, name: &str) -> u32 {
        self.guests.get(name).map_or(0, |guest| guest.seats)
    }

    fn guests(&self) -> usize {
        self.guests.len()
    }
}
