//! Two releases that change a command and declare nothing.

use serde::{Deserialize, Serialize};

use super::reworded::{BookError, Booking, Hall, Seats};

/// A hall whose `book` is this function.
macro_rules! hall {
    ($name:ident, $book:expr) => {
        #[derive(Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub(crate) struct $name(Hall);

        impl Seats for $name {
            fn book(&mut self, name: String, seats: u32) -> Result<Booking, BookError> {
                $book(&mut self.0, name, seats)
            }

            fn divide(&mut self, name: String, parts: u32) {
                self.0.divide(name, parts);
            }

            fn booked(&self, name: &str) -> u32 {
                self.0.booked(name)
            }

            fn guests(&self) -> usize {
                self.0.guests()
            }
        }
    };
}

hall!(Lowered, book_up_to_four);
hall!(Replacing, book_instead);

/// Answers otherwise.
fn book_up_to_four(hall: &mut Hall, name: String, seats: u32) -> Result<Booking, BookError> {
    hall.book_up_to(4, name, seats)
}

/// Answers the same, and stores something else.
fn book_instead(hall: &mut Hall, name: String, seats: u32) -> Result<Booking, BookError> {
    let booking = hall.book(name.clone(), seats)?;
    hall.booked.insert(name, seats);
    Ok(booking)
}
