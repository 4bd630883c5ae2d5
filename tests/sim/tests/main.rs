//! The tests of the simulator, in one program.
#![allow(clippy::unwrap_used)]

mod bank;
mod elections;
mod links;
mod logs;
mod seeds;
mod simulate;
mod stack;
mod timing;
