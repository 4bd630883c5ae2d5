//! FROZEN: never edit. Programs written against 011d50b8 that need the features `tables`, `uuid`, `chrono` and
//! `testing`.
#![allow(deprecated, unreachable_pub, clippy::all)]

mod checks;
mod registry;
pub mod stored;
mod tables;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/user/tests/011d50b8/features/stored");
