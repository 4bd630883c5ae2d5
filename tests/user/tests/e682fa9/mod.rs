//! FROZEN: never edit this folder. If it stops compiling or passing, the change has broken programs that were written
//! against the release e682fa9.
//!
//! `fixtures/` holds the four examples of that release, each followed by a test. A comment that begins with `Edited`
//! marks each place that differs from the release, and `docs/reference/rust-renames.md` has a row for it.
#![allow(deprecated, dead_code, unreachable_pub, clippy::all)]

mod aliases;
#[rustfmt::skip]
#[path = "fixtures/counter.rs"]
mod counter;
#[rustfmt::skip]
#[path = "fixtures/greeter.rs"]
mod greeter;
#[rustfmt::skip]
#[path = "fixtures/layers.rs"]
mod layers;
#[rustfmt::skip]
#[path = "fixtures/raft_log.rs"]
mod raft_log;

use std::time::Duration;

/// Repeats `attempt` until it returns a value, for at most a minute.
async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let repeat = async {
        loop {
            match attempt().await {
                Some(value) => return value,
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), repeat).await.expect("no attempt has succeeded")
}
