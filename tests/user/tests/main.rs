//! The libraries as a user's crate gets them. In the workspace, the dependencies of other tests turn on features that
//! can hide a fault. `cargo test -p traitwire-user` builds this crate without those.
#![allow(clippy::unwrap_used)]

mod floats;
mod jsonrpsee;
mod without_tls;
