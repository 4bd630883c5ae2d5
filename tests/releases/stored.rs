//! Services with what no example has, and the files that a release has written for them in `fixtures/COMMIT/stored/`.
//!
//! The services stand for those of users. Their code follows today's API, but their methods must keep their effects.

mod alarms;
mod archive;
mod auction;
mod bank;
mod depot;
mod errands;
mod persisted_log;
mod registry;
mod rooms;
mod shop;
mod tally;

use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tokio::net::TcpListener;
use traitwire::{CallOptions, HttpServer};
use traitwire_raft::replicated::{Replica, Replicated};
use traitwire_raft::rsm::{NodeConfig, RsmConfig};

use crate::common::wait::{self, PATIENCE};
use crate::fixtures;

fn stored(release: &str) -> PathBuf {
    fixtures().join(release).join("stored")
}

/// Unpacks the data directory `NAME.tar.gz`.
async fn unpack(directory: &Path, name: &str) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    crate::unpack(directory, name, data.path()).await;
    data
}

/// The settings of a node that takes no snapshot because of the size of its log.
fn config(cluster: &str, data: &Path) -> NodeConfig {
    NodeConfig::new(cluster, 1, data).rsm(RsmConfig { snapshot_log_bytes: 0, snapshot_ratio: 0 })
}

/// Serves on a new port until the test ends, and returns the URL.
async fn serve(server: HttpServer) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(server.serve(listener, std::future::pending()));
    url
}

fn patient() -> CallOptions {
    CallOptions::new().timeout(PATIENCE)
}

async fn until(what: &str, is_done: impl Fn() -> bool) {
    wait::until(PATIENCE, what, async || is_done().then_some(())).await;
}

/// Waits until a node leads, has applied its log, and runs its newest versions.
async fn caught_up<R: Replicated>(replica: &Replica<R>) {
    let node = replica.node();
    let has_applied_its_log = || node.rsm().applied_index() >= node.status().last_log_index;
    until("a leader that has applied its log", || node.status().leader == Some(1) && has_applied_its_log()).await;
    let are_newest = || node.rsm().versions().versions.iter().all(|service| service.version == service.newest);
    until("the newest versions", are_newest).await;
}
