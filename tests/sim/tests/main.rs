//! The tests of the simulator, in one program.
#![allow(clippy::unwrap_used)]

mod bank;
mod effects;
mod elections;
mod links;
mod logs;
mod seeds;
mod simulate;
mod stack;
mod timing;
mod unwell;
mod upgrades;

/// The releases of the example.
#[path = "../../../examples/seats"]
mod seats {
    pub(crate) mod first;
    pub(crate) mod fourth;
    pub(crate) mod mistakes;
    pub(crate) mod reworded;
    pub(crate) mod second;
    pub(crate) mod third;
}
