//! FROZEN: never edit. `check` with invariants, and with the release before.

use traitwire::Invariants;
use traitwire_raft::replicated::check;

use super::depot::{first, second};

type Yard = second::Yard<true>;
type FaultyYard = second::Yard<false>;

fn invariants() -> Invariants<Yard> {
    Invariants::<Yard>::new().with("a crate has six bottles", |yard| yard.bottles.unwrap_or(0) == 6 * yard.crates)
}

#[test]
fn the_invariants_hold_after_an_upgrade() {
    let earlier = check::<first::DepotCalls<first::Yard>>(first::Yard::default).calls(100);
    let later = check::<second::DepotCalls<Yard>>(Yard::default).calls(100);
    let summary = later.invariants(invariants()).upgraded_from(earlier).run();
    assert!(summary.successes("depot.unload") > 0, "{summary}");
}

#[test]
#[should_panic(expected = "the upgrade has a bug")]
fn a_check_finds_an_upgrade_that_panics() {
    let earlier = check::<first::DepotCalls<first::Yard>>(first::Yard::default).calls(100);
    check::<second::DepotCalls<FaultyYard>>(FaultyYard::default).calls(100).upgraded_from(earlier).run();
}

#[test]
#[should_panic(expected = "the yard is empty")]
fn a_check_names_a_broken_invariant() {
    let is_empty = |yard: &Yard| yard.crates == 0;
    check::<second::DepotCalls<Yard>>(Yard::default).invariant("the yard is empty", is_empty).run();
}
