//! Changes that need no new version: the words of an error, a query, an optional field in a reply, and a field with a
//! default in the state.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};

use super::names::check_name;

/// The seats of a hall.
#[traitwire::service(prefix = "seats", replicated, state = Hall)]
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

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Booking {
    pub(crate) seats: u32,
    /// What to pay, in cents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) price: Option<u32>,
}

impl Booking {
    pub(crate) fn new(seats: u32) -> Self {
        Self { seats, price: seats.checked_mul(1_250) }
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum BookError {
    /// Too many seats for one booking.
    #[rpc(code = "failed_precondition", not_executed)]
    TooMany,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Hall {
    pub(crate) booked: BTreeMap<String, u32>,
    #[serde(default)]
    is_closed: bool,
}

impl Hall {
    pub(crate) fn book_up_to(&mut self, limit: u32, name: String, seats: u32) -> Result<Booking, BookError> {
        if seats > limit {
            return Err(BookError::TooMany);
        }
        let booked = self.booked.entry(name).or_default();
        *booked = booked.saturating_add(seats);
        Ok(Booking::new(seats))
    }
}

impl Seats for Hall {
    fn book(&mut self, name: String, seats: u32) -> Result<Booking, BookError> {
        self.book_up_to(10, name, seats)
    }

    fn divide(&mut self, name: String, parts: u32) {
        let seats = self.booked.remove(&name).unwrap_or_default();
        self.booked.insert(name, seats / parts);
    }

    fn booked(&self, name: &str) -> u32 {
        self.booked.get(name).copied().unwrap_or_default()
    }

    fn guests(&self) -> usize {
        self.booked.len()
    }
}
