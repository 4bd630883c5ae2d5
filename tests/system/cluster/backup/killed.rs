//! Commands that create a data folder are killed at each system call that changes it. The folder then opens, or its
//! error names the command to run again, which succeeds. No data is lost.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use tokio::task::JoinSet;

use super::{Desk, fs, put_all, single, soon};
use crate::common::exit;
use crate::common::machines::copy_directory;

/// The system calls that change a folder.
const CALLS: [&str; 5] = ["pwrite64", "fdatasync", "fsync", "rename", "unlink"];

/// At how many calls of one kind a command is killed at most.
const CALLS_MAX: usize = 100;

/// How many keys the folders have.
const KEYS: usize = 20;

/// How many equal writes of zeros allocate one step of a segment, and how strace shows the length of each. A command is
/// killed at the first of them only.
const ZERO_WRITES: usize = 32;
const ZEROS_LENGTH: &str = ", 32768, ";

/// Runs a command that is killed at its n-th call of a kind, and advances `number` to the next call to try. False when
/// it makes fewer, and so has ended well.
async fn is_killed(desk: &Desk, call: &str, number: &mut usize, arguments: &[&str]) -> bool {
    let trace = format!("trace={call}");
    let inject = format!("inject={call}:signal=KILL:when={number}");
    let strace = ["-f", "-qq", "-e", &trace, "-e", &inject, env!("CARGO_BIN_EXE_traitwire")];
    let output = soon(desk.command("strace", &[&strace, arguments].concat()).stdout(Stdio::null()).output()).await;
    let output = output.unwrap();
    let traced = String::from_utf8_lossy(&output.stderr);
    let last = traced.lines().rfind(|line| line.contains("pwrite64("));
    *number += if last.is_some_and(|line| line.contains(ZEROS_LENGTH)) { ZERO_WRITES } else { 1 };
    match output.status.code() {
        Some(exit::SUCCESS) => false,
        None => true,
        Some(code) => panic!("{arguments:?}: {code}: {traced}"),
    }
}

/// How many keys the newest snapshot of a folder has.
async fn keys(desk: &Desk, data: &Path) -> serde_json::Value {
    let names = fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path());
    let snapshots: BTreeSet<_> = names.filter(|path| path.extension().is_some_and(|it| it == "snap")).collect();
    let newest = snapshots.last().expect("there is a snapshot");
    desk.json(&["debug", "snapshot", newest.to_str().unwrap(), "--json"]).await["keys"].clone()
}

/// The error that `debug wal` reports for a folder; `None` if the folder can be opened.
async fn refusal(desk: &Desk, data: &str) -> Option<String> {
    let (code, out, error) = desk.traitwire(&["debug", "wal", data]).await;
    (code != exit::SUCCESS).then_some(out + &error)
}

async fn recovery_is_killed(desk: &Desk, call: &'static str) {
    let mut number = 1;
    for _ in 1..CALLS_MAX {
        let data = format!("{call}-{number}");
        copy_directory(&desk.path("node"), &desk.path(&data));
        let recover = ["debug", "recover", &data, "--force-new-cluster"];
        let place = format!("killed at {call} {number}");
        let killed = is_killed(desk, call, &mut number, &recover).await;
        if let Some(refusal) = refusal(desk, &data).await {
            let says = "a recovery of this directory has not finished: run `traitwire debug recover` again";
            assert!(killed && refusal.contains(says), "{place}: {refusal}");
            // A restore would remove what the folder has.
            let (code, _, error) = desk.traitwire(&["restore", "b", "--data", &data]).await;
            assert_eq!((code, error.contains("is not empty")), (exit::FAILED, true), "{place}: {error}");
        }
        let (code, _, error) = desk.traitwire(&recover).await;
        assert_eq!(code, exit::SUCCESS, "{place}: {error}");
        assert_eq!(keys(desk, &desk.path(&data)).await, KEYS, "{place}");
        assert_eq!(refusal(desk, &data).await, None, "{place}");
        if !killed {
            return;
        }
    }
    panic!("more calls of {call} than expected");
}

async fn restore_is_killed(desk: &Desk, call: &'static str) {
    let mut number = 1;
    for _ in 1..CALLS_MAX {
        let data = format!("new-{call}-{number}");
        let restore = ["restore", "b", "--data", &data];
        let place = format!("killed at {call} {number}");
        let killed = is_killed(desk, call, &mut number, &restore).await;
        let (code, _, error) = desk.traitwire(&restore).await;
        // It may have been killed when all was done.
        let is_done = error.contains("is not empty");
        assert!(code == exit::SUCCESS || code == exit::FAILED && is_done, "{place}: {error}");
        assert!(killed || is_done, "{place}: it was restored twice");
        assert_eq!(keys(desk, &desk.path(&data)).await, KEYS, "{place}");
        assert_eq!(refusal(desk, &data).await, None, "{place}");
        if !killed {
            return;
        }
    }
    panic!("more calls of {call} than expected");
}

/// A folder with some keys, and a backup of them.
async fn desk() -> Arc<Desk> {
    let (mut server, desk) = single().await;
    put_all(&desk.endpoints, 0..KEYS).await;
    desk.json(&["backup", "--out", "b", "--json"]).await;
    server.kill().await;
    Arc::new(desk)
}

/// Runs `attempt` for each system call, with a desk that all of them share.
async fn with_each_call<F>(attempt: impl Fn(Arc<Desk>, &'static str) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let desk = desk().await;
    let traced = soon(desk.command("strace", &["-qq", "-o", "/dev/null", "true"]).output()).await;
    assert!(traced.expect("strace is installed").status.success(), "strace may not trace");
    let running: JoinSet<_> = CALLS.into_iter().map(|call| attempt(desk.clone(), call)).collect();
    running.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn a_recovery_that_is_killed_anywhere_is_run_again() {
    with_each_call(|desk, call| async move { recovery_is_killed(&desk, call).await }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn a_restore_that_is_killed_anywhere_is_run_again() {
    with_each_call(|desk, call| async move { restore_is_killed(&desk, call).await }).await;
}
