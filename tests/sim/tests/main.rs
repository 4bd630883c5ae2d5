//! Simulations of the Raft core and of the store. `TRAITWIRE_TEST_LONG=1` gives each test more seeds.
#![allow(clippy::unwrap_used)]

mod bank;
mod elections;
mod links;
mod logs;
mod seeds;
mod stack;
mod timing;
mod unwell;
