//! Services with one mistake each. Without `HAS_MISTAKE`, each is correct.

pub(crate) mod claims;
mod determinism;
mod limits;
mod messages;
mod panics;
mod snapshots;
