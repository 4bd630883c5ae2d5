//! FROZEN: never edit this folder. If it stops compiling or passing, the change has broken programs that were written
//! against the release e36efbb.
//!
//! It uses everything that the macros and the service index generate, which `.ci/semver` cannot see. `mocks.rs` needs
//! the feature `testing`, and is therefore a module of the tests of the crate `traitwire`.
#![allow(deprecated, unreachable_pub, clippy::all)]

mod calls;
mod descriptors;
mod errors;
mod replicated;
mod services;

mod index {
    include!(concat!(env!("OUT_DIR"), "/service_index.rs"));
}

use serde_json::Value;
use traitwire::{RpcClient, RpcResult};

/// Calls a method by its wire name, as a client without the trait does.
async fn call(client: &RpcClient, name: &str, arguments: Value) -> RpcResult<Value> {
    client.try_call(name, &arguments).await
}
