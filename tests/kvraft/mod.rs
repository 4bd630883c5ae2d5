//! The parts of `tests/kvraft_test.rs`.
mod basics;
mod bulk;
mod faults;
mod lock;
mod node;
mod snapshots;
