//! The simulator can be trusted: a seed repeats its run, and each seeded bug is found.
#![allow(clippy::unwrap_used)]

#[path = "../volume.rs"]
mod volume;

mod archived;
mod bank;
mod degraded;
mod guard;
mod seeds;
mod stack;
