//! FROZEN: never edit. Programs written against d3403db9 that need the features `grpc`, `testing` and `cli`.
#![allow(deprecated, unreachable_pub, clippy::all)]

mod grpc;
mod program;
