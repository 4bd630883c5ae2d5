//! Services with workflows and eight mistakes each, which a model wrote from the guide without seeing the check.

mod one;
mod three;
mod two;

use std::cell::Cell;

use traitwire::Check;
use traitwire_raft::replicated::Replicated;

use crate::{failure, replicated, seeds};

/// The share of runs that must find their mistake.
const PERCENT_MIN: usize = 85;

thread_local! {
    static MISTAKE: Cell<u8> = const { Cell::new(0) };
}

/// Whether the mistake with this number is switched on.
fn mistake(number: u8) -> bool {
    MISTAKE.get() == number
}

type Invariant<S> = (&'static str, fn(&S) -> bool);

fn check_with<R: Replicated<State: Default>>(invariants: &[Invariant<R::State>], seed: u64) -> Check<'static> {
    invariants.iter().fold(replicated::<R>().seed(seed), |check, (name, holds)| check.invariant(name, *holds))
}

/// In 19 of 20 seeds each command succeeds, and no seed accuses the correct service.
fn assert_reached<R: Replicated<State: Default>>(invariants: &[Invariant<R::State>]) {
    let commands = R::services()[0].methods.iter().filter(|method| !method.is_read_only());
    let mut missed = Vec::new();
    for seed in seeds(20) {
        let summary = check_with::<R>(invariants, seed).run();
        println!("{summary}");
        if commands.clone().any(|command| summary.successes(command.name) == 0) {
            missed.push(seed);
        }
    }
    println!("a command has never succeeded with the seeds {missed:?}");
    assert!(missed.len() <= seeds(20).count() / 20);
}

/// How many runs find their mistake. The same seeds must pass without one, or any failure would count.
fn count_found<R: Replicated<State: Default>>(invariants: &[Invariant<R::State>], mistakes: [&str; 8]) -> usize {
    MISTAKE.set(0);
    for seed in seeds(5) {
        check_with::<R>(invariants, seed).run();
    }
    let mut found = 0;
    for (number, text) in (1..).zip(mistakes) {
        MISTAKE.set(number);
        let count = seeds(5).filter(|seed| failure(check_with::<R>(invariants, *seed)).is_some()).count();
        println!("found with {count} seeds: {text}");
        found += count;
    }
    found
}

type Invoices = one::InvoicesCalls<one::Books>;
type Insurance = two::InsuranceCalls<two::Insurer>;
type Rentals = three::RentalCalls<three::Agency>;

#[test]
fn each_command_succeeds() {
    assert_reached::<Invoices>(one::INVARIANTS);
    assert_reached::<Insurance>(two::INVARIANTS);
}

#[test]
fn most_runs_find_their_mistake() {
    let of_invoices = count_found::<Invoices>(one::INVARIANTS, one::MISTAKES);
    let of_insurance = count_found::<Insurance>(two::INVARIANTS, two::MISTAKES);
    let runs = (one::MISTAKES.len() + two::MISTAKES.len()) * seeds(5).count();
    assert!((of_invoices + of_insurance) * 100 >= runs * PERCENT_MIN, "{of_invoices} and {of_insurance} of {runs}");
}

/// The check was not tuned on this service, which was first run when it was finished.
#[test]
fn so_do_those_of_a_further_service() {
    assert_reached::<Rentals>(three::INVARIANTS);
    let found = count_found::<Rentals>(three::INVARIANTS, three::MISTAKES);
    assert!(found * 100 >= three::MISTAKES.len() * seeds(5).count() * PERCENT_MIN, "{found}");
}
