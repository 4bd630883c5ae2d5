//! FROZEN: never edit this directory. If it stops compiling or passing, the change has broken programs that were
//! written against the release d3403db9.
//!
//! It uses what that release added, above all what the macros generate, which `.ci/semver` cannot see. The release
//! itself wrote the files in `stored/`. `features/` needs the features `grpc`, `testing` and `cli`, and is therefore a
//! module of `tests/releases`.
#![allow(deprecated, unreachable_pub, clippy::all)]

mod arguments;
mod effects;
mod machines;
mod nodes;
mod services;
mod stored;
mod streams;

use std::time::Duration;

/// How long a test waits for a node.
const PATIENCE: Duration = Duration::from_secs(60);

async fn until(is_done: impl Fn() -> bool) {
    let done = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, done).await.unwrap();
}
