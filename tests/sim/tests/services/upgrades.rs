//! A simulated upgrade passes for each safe change of the example `seats`, and says what to do about each unsafe one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use traitwire_raft::replicated::Replicated;
use traitwire_sim::{Simulation, simulate};

use crate::seats::{first, fourth, mistakes, reworded, second, third};

type First = first::SeatsCalls<first::Hall>;
type Reworded = reworded::SeatsCalls<reworded::Hall>;
type Second = second::SeatsCalls<reworded::Hall>;
type Third = third::SeatsCalls<third::Hall>;
type Fourth = fourth::SeatsCalls<fourth::Hall>;

fn upgrade<Old: Replicated<State: Default>, New: Replicated<State: Default>>() -> Simulation<New> {
    let simulation = simulate::<New>(Default::default, async |client, mut random| {
        let seats = first::SeatsStub::new(client);
        let name = ["ada", "bob", "cy"][random.usize(..3)];
        match random.u8(..8) {
            0..5 => drop(seats.book(name.to_owned(), random.u32(1..13)).await),
            5 => drop(seats.divide(name.to_owned(), 2).await),
            _ => drop(seats.booked(name).await),
        }
    });
    simulation.upgraded_from::<Old>(Default::default)
}

#[test]
fn safe_changes_pass() {
    upgrade::<First, Reworded>().seeds(0..6);
    upgrade::<Reworded, Second>().seeds(0..6);
    upgrade::<First, Third>().seeds(0..6);
    upgrade::<Third, Fourth>().seeds(0..6);
}

fn assert_fails<R: Replicated>(simulation: Simulation<R>, parts: &[&str]) {
    let message = simulation.try_seeds(0..50).expect_err("the mistake is found").to_string();
    assert!(parts.iter().all(|part| message.contains(part)), "{parts:?} are not in: {message}");
}

#[test]
fn a_command_that_changes_without_a_version_fails() {
    assert_fails(upgrade::<First, reworded::SeatsCalls<mistakes::Lowered>>(), &["seats.book", "raise `version`"]);
    let stored = ["stored something else in `state/booked/{}`", "raise `version`"];
    assert_fails(upgrade::<First, reworded::SeatsCalls<mistakes::Replacing>>(), &stored);
}

#[test]
fn a_program_without_the_rules_of_the_log_fails() {
    assert_fails(upgrade::<Second, Reworded>(), &["version 2 of `seats`, and this binary has version 1"]);
    assert_fails(upgrade::<Second, Fourth>(), &["version 2 of `seats`", "before version 3 (`oldest`)"]);
}

#[test]
fn a_field_of_the_state_without_a_default_fails() {
    #[derive(Default, Serialize, Deserialize)]
    struct Rows {
        #[serde(flatten)]
        hall: first::Hall,
        rows: BTreeMap<String, u8>,
    }
    impl first::Seats for Rows {
        fn book(&mut self, name: String, seats: u32) -> Result<first::Booking, first::BookError> {
            self.hall.book(name, seats)
        }

        fn divide(&mut self, name: String, parts: u32) {
            self.hall.divide(name, parts);
        }

        fn booked(&self, name: &str) -> u32 {
            self.hall.booked(name)
        }
    }
    assert_fails(upgrade::<First, first::SeatsCalls<Rows>>(), &["missing field `rows`", "`#[serde(default)]`"]);
}
