//! FROZEN: never edit. What the release wrote for the service `Archive`: a data directory, a backup and a history.
//!
//! The release ran `write` with its clock set to the year 2001. So timers for 2002 are pending in the files, and are
//! due on whatever day the tests run. Idempotency keys expire in log time, which does not pass in a file.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use traitwire::stream::StreamExt;
use traitwire::{Bytes, Call, CallOptions, Code, Layer, Next, RpcClient, RpcResult};
use traitwire_raft::Caller;
use traitwire_raft::backup::{NewNode, Reader, restore};
use traitwire_raft::replicated::{Machine, assert_history_holds};
use traitwire_raft::rsm::{NodeConfig, RsmConfig};
use traitwire_raft::services::backup::{Backup as _, BackupStub};

use super::STORED;
use super::archive::*;

const PATIENCE: Duration = Duration::from_secs(60);

/// The beginnings of these years, in seconds since 1970.
const YEAR_2000: u64 = 946_684_800;
const YEAR_2002: u64 = 1_009_843_200;
const YEAR_3000: u64 = 32_503_680_000;

/// The size of the log at which a node takes a checkpoint. Only a padded command reaches it.
const CHECKPOINT_BYTES: usize = 100_000;

/// The keys in the files with their callers, and the counts that they were answered with. The padded command is 3.
const KEYS: [(&str, &str, u64); 4] =
    [("ada", "snapshot", 1), ("bob", "snapshot", 2), ("ada", "log", 4), ("bob", "log", 5)];

#[tokio::test]
async fn a_directory_keeps_its_rows_keys_and_dates() {
    let data = tempfile::tempdir().unwrap();
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(format!("{STORED}/archive.tar.gz")).arg("-C").arg(data.path());
    assert!(unpack.status().unwrap().success());
    check_and_go_on(data.path()).await;
}

#[tokio::test]
async fn a_backup_keeps_its_rows_keys_and_dates() {
    let data = tempfile::tempdir().unwrap();
    let mut backup = Reader::open(File::open(format!("{STORED}/archive.backup")).unwrap()).unwrap();
    let node = NewNode { id: 1, cluster: "archive".to_owned() };
    restore::<Machine<ArchiveCalls<Shelves>>>(data.path(), &mut backup, &node).unwrap();
    check_and_go_on(data.path()).await;
}

#[test]
fn the_recorded_history_holds() {
    assert_history_holds::<ArchiveCalls<Shelves>>(STORED, Shelves::default, async |client| {
        let archive = ArchiveStub::new(client);
        archive.fill().await.unwrap();
        archive.revise().await.unwrap();
        archive.remind("later".to_owned(), YEAR_2002).await.unwrap();
    });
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
    until(|| rsm.peek(|machine| machine.state().rung.len() >= 3)).await;
    rsm.peek(|machine| {
        let shelves = machine.state();
        shelves.tables.check();
        assert_eq!(shelves.index.prefix("ada").collect::<Vec<_>>(), [("ada".to_owned(), 2)]);
        assert_eq!(shelves.index.len(), 2);
        assert_eq!(shelves.count, count);
        assert_eq!(shelves.rung, ["past", "due in the snapshot", "due in the log"]);
    });
    // A rising version runs the failed timer again, so it may be pending for a moment.
    until(|| matches!(&rsm.versions().timers[..], [timers] if timers.pending == 2 && timers.failed == 1)).await;
}

/// Writes `archive/` and `archive.backup` into a directory.
#[allow(dead_code, reason = "only the release has run it")]
pub async fn write(out: &Path) {
    let replica = open(&out.join("archive")).await;
    let archive = connect(&replica, "ada");
    archive.fill().await.unwrap();
    archive.remind("past".to_owned(), YEAR_2000).await.unwrap();
    archive.remind(String::new(), YEAR_2000).await.unwrap();
    until(|| replica.node().rsm().versions().timers.iter().any(|timers| timers.failed == 1)).await;
    write_keys_and_timers(&replica, "snapshot", YEAR_2002).await;
    take_checkpoint(&replica).await;
    until(|| replica.node().rsm().space().tables.is_some_and(|tables| tables.file_bytes > 0)).await;

    let log_start = replica.node().rsm().applied_index();
    archive.revise().await.unwrap();
    write_keys_and_timers(&replica, "log", YEAR_2002 + 1).await;
    let mut chunks = BackupStub::new(RpcClient::in_process(replica.services())).download().await.unwrap();
    let mut backup = Vec::new();
    while let Some(chunk) = chunks.next().await {
        backup.extend_from_slice(&chunk.unwrap().data.0);
    }
    std::fs::write(out.join("archive.backup"), backup).unwrap();
    assert!(replica.node().rsm().peek(|machine| machine.state().rung == ["past"]), "set the clock to 2001");
    replica.stop().await;
    assert!(replica.node().status().snapshot_index <= log_start);
}

async fn write_keys_and_timers(replica: &ArchiveReplica<Shelves>, place: &str, due: u64) {
    for caller in ["ada", "bob"] {
        connect(replica, caller).with(key(place)).count(String::new()).await.unwrap();
    }
    let archive = connect(replica, "ada");
    archive.remind(format!("due in the {place}"), due).await.unwrap();
    archive.remind(format!("far off in the {place}"), YEAR_3000).await.unwrap();
}

/// Opens a node, and waits until it leads with its newest versions.
async fn open(data: &Path) -> ArchiveReplica<Shelves> {
    let snapshots = RsmConfig { snapshot_log_bytes: CHECKPOINT_BYTES, snapshot_ratio: 0 };
    let config = NodeConfig::new("archive", 1, data).rsm(snapshots);
    let replica = ArchiveReplica::open(&config, Shelves::default()).unwrap();
    let node = replica.node();
    until(|| node.status().leader == Some(1) && node.rsm().applied_index() >= node.status().last_log_index).await;
    until(|| node.rsm().versions().versions.iter().all(|it| it.version == it.newest)).await;
    replica
}

async fn take_checkpoint(replica: &ArchiveReplica<Shelves>) {
    let before = replica.node().rsm().applied_index();
    connect(replica, "ada").count(" ".repeat(CHECKPOINT_BYTES)).await.unwrap();
    until(|| replica.node().status().snapshot_index > before).await;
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
    ArchiveStub::new(RpcClient::new(url, 0)).with(CallOptions::new().timeout(PATIENCE))
}

fn key(text: &str) -> CallOptions {
    CallOptions::new().timeout(PATIENCE).idempotency_key(text)
}

async fn until(is_done: impl Fn() -> bool) {
    let done = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, done).await.unwrap();
}
