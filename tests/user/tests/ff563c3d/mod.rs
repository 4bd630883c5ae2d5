//! FROZEN: never edit this directory. If it stops compiling or passing, the change has broken programs that were
//! written against the release ff563c3d (0.1.5).
//!
//! It uses what that release added. The release itself wrote the files in `features/stored/`. `features/` needs the
//! features `tables` and `testing`, and is therefore a module of `tests/releases`.
#![allow(deprecated, unreachable_pub, clippy::all)]

mod contract;
mod documents;
mod operators;
mod routers;

use std::time::Duration;

use traitwire::CallOptions;

/// How long a test waits for a server.
const PATIENCE: Duration = Duration::from_secs(60);

fn patient() -> CallOptions {
    CallOptions::new().timeout(PATIENCE)
}
