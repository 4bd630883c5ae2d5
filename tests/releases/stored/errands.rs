//! The tasks and timers that 1c811672 has left under way, in a snapshot and in the log after it.
//!
//! Some tasks wait for their first attempt, some have failed attempts, and some have failed for good. A `then` has
//! failed too, and an operator has paused a task and a timer.

mod service;

use std::fs::File;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;
use traitwire::RpcClient;
use traitwire_raft::backup::{NewNode, Reader, restore};
use traitwire_raft::replicated::Machine;

use self::service::{Diary, ErrandsCalls, ErrandsReplica, ErrandsStub, Worker, assert_history_holds};
use super::{caught_up, config, patient, serve, stored, unpack};
use crate::common::wait::{PATIENCE, until};
use crate::exports::compare;
use crate::{lines, program, succeed};

/// What the release has read in its own files.
#[derive(Deserialize)]
struct Expected {
    /// The lines of `state timers`.
    timers: Vec<Value>,
    done: Vec<String>,
    /// After an operator has let everything run, with a worker that succeeds.
    done_in_the_end: Vec<String>,
}

#[tokio::test]
async fn a_directory_keeps_its_tasks_with_their_attempts_and_pauses() {
    let data = unpack(&files(), "errands").await;
    let directory = data.path().join("1");
    let replica = open(&directory, Worker::Silent).await;
    let url = serve(replica.server()).await;
    let mut frozen = expected().timers;
    // A due time is shown as a date, which depends on today's.
    for timer in &mut frozen {
        timer.as_object_mut().unwrap().remove("due");
    }
    compare(&timers(&url).await, &frozen, &files());
    assert_eq!(connect(&url).done().await.unwrap(), expected().done);
    replica.stop().await;

    finish(&directory).await;
}

#[tokio::test]
async fn a_backup_keeps_its_tasks() {
    let data = tempfile::tempdir().unwrap();
    let mut backup = Reader::open(File::open(files().join("errands.backup")).unwrap()).unwrap();
    let node = NewNode { id: 1, cluster: "errands".to_owned() };
    restore::<Machine<ErrandsCalls<Diary>>>(data.path(), &mut backup, &node).unwrap();
    finish(data.path()).await;
}

#[test]
fn a_history_of_format_4_holds() {
    assert_history_holds(&files().join("errands-history"));
}

/// Lets all tasks and timers run. Each must take effect once, and go on with the attempt at which it was stored.
async fn finish(directory: &Path) {
    let replica = open(directory, Worker::Reliable).await;
    let url = serve(replica.server()).await;
    connect(&url).open().await.unwrap();
    succeed(program().args(["method", "resume", "--all", "--endpoints", &url])).await;
    succeed(program().args(["debug", "retry-timers", "--endpoints", &url])).await;
    until(PATIENCE, "the end of all tasks", async || timers(&url).await.is_empty().then_some(())).await;
    assert_eq!(connect(&url).done().await.unwrap(), expected().done_in_the_end);
    replica.stop().await;
}

fn files() -> PathBuf {
    stored("1c811672")
}

fn expected() -> Expected {
    serde_json::from_slice(&std::fs::read(files().join("errands.json")).unwrap()).unwrap()
}

async fn open(directory: &Path, worker: Worker) -> ErrandsReplica<Diary> {
    let replica = ErrandsReplica::open_with_tasks(&config("errands", directory), Diary::default(), worker).unwrap();
    caught_up(&replica).await;
    replica
}

fn connect(url: &str) -> ErrandsStub {
    ErrandsStub::new(RpcClient::new(url.to_owned(), 0)).with(patient())
}

async fn timers(url: &str) -> Vec<Value> {
    lines(program().args(["state", "timers", "--endpoints", url])).await
}
