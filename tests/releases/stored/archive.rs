//! What b6070811 has written for the service `Archive`: a data directory, a backup and a history.
//!
//! The clock of the release was set to the year 2001. So timers for 2002 are pending in the files, and are
//! due on whatever day the tests run. Idempotency keys expire in log time, which does not pass in a file.

mod service;

use std::fs::File;
use std::path::{Path, PathBuf};

use traitwire::{Bytes, Call, CallOptions, Code, Layer, Next, RpcClient, RpcResult};
use traitwire_raft::Caller;
use traitwire_raft::backup::{NewNode, Reader, restore};
use traitwire_raft::replicated::{Machine, assert_history_holds};
use traitwire_raft::rsm::{NodeConfig, RsmConfig};

use self::service::*;
use super::{caught_up, patient, stored, unpack, until};

/// The beginning of that year, in seconds since 1970.
const YEAR_2002: u64 = 1_009_843_200;

/// The size of the log at which a node takes a checkpoint. Only a padded command reaches it.
const CHECKPOINT_BYTES: usize = 100_000;

/// The keys in the files with their callers, and the counts that they were answered with. The padded command is 3.
const KEYS: [(&str, &str, u64); 4] =
    [("ada", "snapshot", 1), ("bob", "snapshot", 2), ("ada", "log", 4), ("bob", "log", 5)];

#[tokio::test]
async fn a_directory_keeps_its_rows_keys_and_dates() {
    let data = unpack(&files(), "archive").await;
    check_and_go_on(data.path()).await;
}

#[tokio::test]
async fn a_backup_keeps_its_rows_keys_and_dates() {
    let data = tempfile::tempdir().unwrap();
    let mut backup = Reader::open(File::open(files().join("archive.backup")).unwrap()).unwrap();
    let node = NewNode { id: 1, cluster: "archive".to_owned() };
    restore::<Machine<ArchiveCalls<Shelves>>>(data.path(), &mut backup, &node).unwrap();
    check_and_go_on(data.path()).await;
}

#[test]
fn the_recorded_history_holds() {
    assert_history_holds::<ArchiveCalls<Shelves>>(files(), Shelves::default, async |client| {
        let archive = ArchiveStub::new(client);
        archive.fill().await.unwrap();
        archive.revise().await.unwrap();
        archive.remind("later".to_owned(), YEAR_2002).await.unwrap();
    });
}

fn files() -> PathBuf {
    stored("b6070811").join("archive")
}

/// Checks the contents now, and after a start from a checkpoint of today's code.
async fn check_and_go_on(data: &Path) {
    let replica = open(data).await;
    check(&replica, 5).await;
    take_checkpoint(&replica).await;
    replica.stop().await;

    let replica = open(data).await;
    check(&replica, 6).await;
    assert_eq!(connect(&replica, "cy").with(key("log")).count(String::new()).await, Ok(7));
    replica.stop().await;
}

async fn check(replica: &ArchiveReplica<Shelves>, count: u64) {
    let rsm = replica.node().rsm();
    for (caller, text, count) in KEYS {
        let archive = connect(replica, caller).with(key(text));
        assert_eq!(archive.count(String::new()).await, Ok(count));
        assert_eq!(archive.count("other".to_owned()).await.unwrap_err().code(), Code::InvalidArgument);
    }
    until("the due timers", || rsm.peek(|machine| machine.state().rung.len() >= 3)).await;
    rsm.peek(|machine| {
        let shelves = machine.state();
        shelves.tables.check();
        assert_eq!(shelves.index.prefix("ada").collect::<Vec<_>>(), [("ada".to_owned(), 2)]);
        assert_eq!(shelves.index.len(), 2);
        assert_eq!(shelves.count, count);
        assert_eq!(shelves.rung, ["past", "due in the snapshot", "due in the log"]);
    });
    // A rising version runs the failed timer again, so it may be pending for a moment.
    let has_failed = || matches!(&rsm.versions().timers[..], [timers] if timers.pending == 2 && timers.failed == 1);
    until("the failed timer", has_failed).await;
}

/// Opens a node, and waits until it leads with its newest versions.
async fn open(data: &Path) -> ArchiveReplica<Shelves> {
    let snapshots = RsmConfig { snapshot_log_bytes: CHECKPOINT_BYTES, snapshot_ratio: 0 };
    let config = NodeConfig::new("archive", 1, data).rsm(snapshots);
    let replica = ArchiveReplica::open(&config, Shelves::default()).unwrap();
    caught_up(&replica).await;
    replica
}

async fn take_checkpoint(replica: &ArchiveReplica<Shelves>) {
    let before = replica.node().rsm().applied_index();
    connect(replica, "ada").count(" ".repeat(CHECKPOINT_BYTES)).await.unwrap();
    until("a checkpoint", || replica.node().status().snapshot_index > before).await;
}

struct CalledBy(&'static str);

#[traitwire::async_trait]
impl Layer for CalledBy {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        call.set_extension(Caller::Client(self.0.to_owned()));
        next.run(call).await
    }
}

/// Serves the node on a new port, at which every call comes from this caller.
fn connect(replica: &ArchiveReplica<Shelves>, caller: &'static str) -> ArchiveStub {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(replica.server().layer(CalledBy(caller)).serve(listener, std::future::pending()));
    ArchiveStub::new(RpcClient::new(url, 0)).with(patient())
}

fn key(text: &str) -> CallOptions {
    patient().idempotency_key(text)
}
