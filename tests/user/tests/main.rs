//! The libraries as a user's crate gets them. In the workspace, the dependencies of other tests turn on features that
//! can hide a fault. `cargo test -p traitwire-user` builds this crate without those.
#![allow(clippy::unwrap_used)]

mod b6070811;
mod d3403db9;
mod e36efbb;
mod e682fa9;
mod ff563c3d;
mod floats;
mod jsonrpsee;
#[path = "011d50b8/mod.rs"]
mod programs_of_011d50b8;
mod without_tls;
