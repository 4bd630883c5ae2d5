//! Shared by the tests that run real processes: simulated networks, clusters of the store, and recorded histories.
//! Processes and waits come from the test kit, `tests/testkit/`.

#![allow(dead_code, reason = "each test binary uses a part of this")]

pub(crate) mod burst;
pub(crate) mod contention;
pub(crate) mod credentials;
pub(crate) mod exit;
pub(crate) mod full_disk;
pub(crate) mod harness;
pub(crate) mod history;
pub(crate) mod kv_cluster;
pub(crate) mod machines;
pub(crate) mod network;
pub(crate) mod permit;
pub(crate) mod proxy;
pub(crate) mod rollout;
pub(crate) mod script;
pub(crate) mod shaper;
pub(crate) mod slow_disk;

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
pub(crate) use traitwire_testkit::{process, wait};

/// The seed of a run's random choices: `TRAITWIRE_TEST_SEED`, or 1. Its users print it when the test fails. It decides
/// the random choices but not how processes interleave, so it repeats the kind of run and not the exact run.
pub(crate) fn seed() -> u64 {
    match std::env::var("TRAITWIRE_TEST_SEED") {
        Ok(seed) => seed.parse().unwrap_or_else(|_| panic!("TRAITWIRE_TEST_SEED={seed} is not a number")),
        Err(_) => 1,
    }
}

/// How often a slow test repeats its random case: `TRAITWIRE_TEST_ROUNDS`, or `usual`.
pub(crate) fn rounds(usual: u64) -> u64 {
    match std::env::var("TRAITWIRE_TEST_ROUNDS") {
        Ok(count) => count.parse().unwrap_or_else(|_| panic!("TRAITWIRE_TEST_ROUNDS={count} is not a number")),
        Err(_) => usual,
    }
}

/// A generator that starts from [`seed`].
pub(crate) fn random() -> fastrand::Rng {
    fastrand::Rng::with_seed(seed())
}

/// The settings of an HTTP client without TLS. Reading the system's CA certificates takes longer than most tests.
pub(crate) fn plain_http() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}

/// An HTTP client whose calls fail after [`wait::PATIENCE`].
pub(crate) fn http_client() -> reqwest::Client {
    let client = plain_http().timeout(wait::PATIENCE);
    client.build().expect("the settings are valid")
}

/// Delays each sync of a process, until the returned `strace` is dropped.
pub(crate) async fn delay_syncs(pid: &str, delay: Duration) -> Child {
    let inject = format!("inject=fdatasync,fsync:delay_enter={}", delay.as_micros());
    let mut command = process::new_command("strace");
    command.args(["-f", "-e", "trace=fdatasync,fsync", "-e", inject.as_str(), "-p", pid]);
    command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut strace = command.spawn().expect("strace is installed");

    let mut lines = BufReader::new(strace.stderr.take().unwrap()).lines();
    let first = wait::soon(lines.next_line()).await.unwrap().unwrap_or_default();
    assert!(first.contains("attached"), "strace cannot attach to process {pid}: {first}");
    // Discard the trace: a full pipe would block strace, and the process with it.
    tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
    strace
}
