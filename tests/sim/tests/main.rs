//! Simulations of the Raft core and of the store. `volume` says how many seeds they run.
#![allow(clippy::unwrap_used)]

mod degraded;
mod elections;
mod links;
mod logs;
mod seeds;
mod stack;
mod timing;
mod volume;
