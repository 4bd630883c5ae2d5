//! FROZEN: never edit. Programs written against b6070811 that need the features `tables` and `grpc`.
#![allow(deprecated, unreachable_pub, clippy::all)]

mod archive;
mod packages;
pub mod stored;
mod tables;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/user/tests/b6070811/features/stored");
