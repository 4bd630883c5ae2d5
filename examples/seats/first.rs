//! The first release.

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

    /// Leaves a guest one of several equal parts of the seats. It has a flaw: it panics if `parts` is 0.
    fn divide(&mut self, #[rpc(check = check_name)] name: String, parts: u32);

    /// The seats of a guest.
    fn booked(&self, name: &str) -> u32;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Booking {
    pub(crate) seats: u32,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum BookError {
    /// To many seats for one booking.
    #[rpc(code = "failed_precondition", not_executed)]
    TooMany,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Hall {
    booked: BTreeMap<String, u32>,
}

impl Seats for Hall {
    fn book(&mut self, name: String, seats: u32) -> Result<Booking, BookError> {
        if seats > 10 {
            return Err(BookError::TooMany);
        }
        let booked = self.booked.entry(name).or_default();
        *booked = booked.saturating_add(seats);
        Ok(Booking { seats })
    }

    fn divide(&mut self, name: String, parts: u32) {
        let seats = self.booked.remove(&name).unwrap_or_default();
        self.booked.insert(name, seats / parts);
    }

    fn booked(&self, name: &str) -> u32 {
        self.booked.get(name).copied().unwrap_or_default()
    }
}
