//! `check` tests a service from its schemas alone.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::{Deserialize, Serialize};
use traitwire_raft::replicated::check;

#[traitwire::service(prefix = "tickets", replicated)]
trait Tickets {
    fn draw(&mut self) -> u64;
}

/// The mistake: a snapshot leaves out the count, so a node that restarts hands out the same numbers again.
#[derive(Default, Serialize, Deserialize)]
struct Forgetful {
    #[serde(skip)]
    drawn: u64,
}

impl Tickets for Forgetful {
    fn draw(&mut self) -> u64 {
        self.drawn += 1;
        self.drawn
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Correct {
    drawn: u64,
}

impl Tickets for Correct {
    fn draw(&mut self) -> u64 {
        self.drawn += 1;
        self.drawn
    }
}

#[test]
fn check_finds_what_a_snapshot_loses() {
    check::<TicketsCalls<Correct>>(Correct::default).seed(1).run();

    let mistaken = check::<TicketsCalls<Forgetful>>(Forgetful::default).seed(1);
    let panic = catch_unwind(AssertUnwindSafe(|| mistaken.run())).expect_err("the check has missed the mistake");
    let report = panic.downcast::<String>().unwrap();
    assert!(report.contains("snapshot") && report.contains("tickets.draw"), "{report}");
}
