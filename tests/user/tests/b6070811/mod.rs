//! FROZEN: never edit this directory. If it stops compiling or passing, the change has broken programs that were
//! written against the release b6070811 (0.1.3).
//!
//! It uses what that release added. The release itself wrote the files in `stored/` and `features/stored/`.
//! `features/` needs the features `tables` and `grpc`, and is therefore a module of `tests/releases`.
#![allow(deprecated, unreachable_pub, clippy::all)]

mod auction;
mod dates;
mod keys;
mod tools;

use std::time::Duration;

use tokio::net::TcpListener;

/// How long a test waits for a server.
const PATIENCE: Duration = Duration::from_secs(60);

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}
