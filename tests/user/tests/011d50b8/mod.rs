//! FROZEN: never edit this directory. If it stops compiling or passing, the change has broken programs that were
//! written against the release 011d50b8 (0.1.4).
//!
//! It uses what that release added. The release itself wrote the file in `features/stored/`. `features/` needs the
//! features `tables`, `uuid`, `chrono` and `testing`, and is therefore a module of `tests/releases`.
#![allow(deprecated, unreachable_pub, clippy::all)]

mod callers;
mod contract;
mod documents;
mod operators;

use std::time::Duration;

use tempfile::TempDir;
use tokio::net::TcpListener;
use traitwire::CallOptions;
use traitwire_raft::rsm::NodeConfig;

use self::contract::for_nodes::{TillReplica, Totals};

/// How long a test waits for a server.
const PATIENCE: Duration = Duration::from_secs(60);

/// A node that is alone in its cluster.
struct Node {
    replica: TillReplica<Totals>,
    url: String,
    _data: TempDir,
}

async fn start() -> Node {
    let data = tempfile::tempdir().unwrap();
    let replica = TillReplica::open(&NodeConfig::new("till", 1, data.path()), Totals::default()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(replica.node().serve(replica.server(), listener, std::future::pending()));
    Node { replica, url, _data: data }
}

fn patient() -> CallOptions {
    CallOptions::new().timeout(PATIENCE)
}
