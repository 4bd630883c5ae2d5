//! Consistency checks.

pub(super) mod tally;
pub(super) mod tracker;
