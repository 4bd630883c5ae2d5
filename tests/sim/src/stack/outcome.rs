//! What a simulation of a user's service returns.

use std::fmt;
use std::time::Duration;

use crate::violation::Violation;

/// Repeats a single seed, with its trace.
pub(super) const SEED: &str = "TRAITWIRE_TEST_SEED";

/// What happened in a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// How many seeds were run.
    pub seeds: u64,
    /// How many calls the clients made.
    pub calls: u64,
    /// How many of them were answered. The others failed, since nodes were down or the network lost messages.
    pub answered: u64,
    /// How long the clusters ran, in simulated time.
    pub simulated: Duration,
}

/// A run that broke a rule. Its text has the command that repeats it.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed of the run.
    pub seed: u64,
    /// The rule, and how it was broken.
    pub violation: Violation,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, violation } = self;
        write!(formatter, "seed {seed} breaks a rule: {violation}\n\nThis repeats it, and prints its trace:\n")?;
        write!(formatter, "{SEED}={seed} cargo test")?;
        if let Ok(package) = std::env::var("CARGO_PKG_NAME") {
            write!(formatter, " --package {package}")?;
        }
        // Tests run in threads that have their names.
        match std::thread::current().name() {
            Some(test) if test != "main" => write!(formatter, " {test} -- --exact --nocapture"),
            _ => write!(formatter, " -- --nocapture"),
        }
    }
}

impl std::error::Error for Failure {}
