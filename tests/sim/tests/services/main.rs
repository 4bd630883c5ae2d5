//! Simulations of services other than the store. Each service is compiled with optimization, which takes long, so
//! these tests run only if they are named: `cargo deep --test services`.
#![allow(clippy::unwrap_used)]

#[path = "../volume.rs"]
mod volume;

mod archive;
mod archiver;
mod atomic;
mod backpressure;
mod bounds;
mod careless;
mod effects;
mod keys;
mod simulate;
mod tables;
mod tasks;
mod upgrades;
mod versions;

/// The releases of the example.
#[path = "../../../../examples/seats"]
mod seats {
    pub(crate) mod first;
    pub(crate) mod fourth;
    pub(crate) mod mistakes;
    mod names;
    pub(crate) mod reworded;
    pub(crate) mod second;
    pub(crate) mod third;
}
