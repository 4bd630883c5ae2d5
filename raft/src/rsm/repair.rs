//! Finds damage in the data directory of a node, and repairs it.
//!
//! Every repair is a newer snapshot, which replaces all files before it. A running node takes its own (`scrub`). One
//! that cannot open its directory gets the leader's (`rejoin`). Damaged `rows` lead from the first to the second.
//! Rows that are intact and do not fit their type are for the application to repair, and the `audit` finds them.

mod audit;
mod pace;
pub(super) mod rejoin;
mod rows;
pub(super) mod scrub;
