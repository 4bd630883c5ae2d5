//! When a state machine is asked for a snapshot, and when to prefetch.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::value::to_raw_value;
use traitwire::RpcResult;
use traitwire::codegen::Unwritten;
use traitwire::sync::Mutex;
use traitwire_raft::RaftHandle;
use traitwire_raft::rsm::{ApplyContext, InvalidInput, RawStateMachine, RsmConfig, RsmHandle, Snapshot};
use traitwire_raft_core::RpcTransport;
use traitwire_raft_core::core::{RaftConfig, RaftRole};
use traitwire_raft_core::services::raft::Membership;
use traitwire_raft_core::storage::Memory;

/// The size of a command, and the least log between two snapshots.
const COMMAND_BYTES: usize = 10_000;
const LEAST_BYTES: usize = 10 * COMMAND_BYTES;
/// How many times larger than the state the log grows.
const RATIO: usize = 3;

/// A state that a test sets and observes from outside.
#[derive(Default)]
struct Probe(Mutex<Probed>);

#[derive(Default)]
struct Probed {
    bytes: usize,
    is_unreadable: bool,
    snapshots: usize,
    /// The commands of the last prefetch that have not run yet.
    announced: VecDeque<String>,
}

struct Unreadable;

impl Read for Unreadable {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::InvalidData.into())
    }
}

impl Snapshot for Probe {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        let mut probed = self.0.lock();
        probed.snapshots += 1;
        if probed.is_unreadable { Box::new(Unreadable) } else { Box::new(io::repeat(0).take(probed.bytes as u64)) }
    }

    fn snapshot_bytes_estimate(&self) -> Option<u64> {
        Some(self.0.lock().bytes as u64)
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

impl RawStateMachine for Probe {
    fn check_command(_: &str) -> Result<Option<&'static str>, InvalidInput> {
        Ok(None)
    }

    /// Replies whether the command was announced.
    fn apply_raw(&mut self, _: &ApplyContext, command: &str) -> Result<String, InvalidInput> {
        Ok((self.0.lock().announced.pop_front().as_deref() == Some(command)).to_string())
    }

    fn prefetch(&self, upcoming: &mut dyn Iterator<Item = &str>) {
        self.0.lock().announced = upcoming.map(str::to_owned).collect();
    }

    fn query_raw(&self, _: &ApplyContext, _: &str) -> Result<RpcResult<Unwritten>, InvalidInput> {
        Err(InvalidInput("there are no queries".to_owned()))
    }
}

async fn start() -> Arc<RsmHandle<Probe>> {
    let config = RaftConfig::new(1, Membership::from_voters([1]), 1);
    let transport = Arc::new(RpcTransport::new("probe", 1, &BTreeMap::new()));
    let (raft, applied) = RaftHandle::start("probe", config, Memory::default().open(), transport).unwrap();
    raft.watch().wait_for(|status| status.role == RaftRole::Leader).await.unwrap();
    RsmHandle::start(
        raft,
        applied,
        Probe::default(),
        RsmConfig { snapshot_log_bytes: LEAST_BYTES, snapshot_ratio: RATIO },
    )
}

/// Submits commands until a snapshot begins, and returns their number.
async fn commands_until_snapshot(rsm: &RsmHandle<Probe>) -> usize {
    let snapshots = || rsm.peek(|probe| probe.0.lock().snapshots);
    let before = snapshots();
    let command = to_raw_value(&"x".repeat(COMMAND_BYTES)).unwrap();
    let mut count = 0;
    while snapshots() == before {
        assert!(count < 1_000, "no snapshot begins");
        rsm.submit_raw(&command, None).await.unwrap();
        // Virtual time passes only once a snapshot that has begun is saved, or has failed.
        tokio::time::sleep(Duration::from_millis(1)).await;
        count += 1;
    }
    count
}

#[tokio::test(start_paused = true)]
async fn the_log_grows_to_a_multiple_of_the_state_and_a_failed_snapshot_is_tried_again() {
    let rsm = start().await;
    // The bootstrap reads the initial state, which the probe would count.
    rsm.submit_raw(&to_raw_value(&()).unwrap(), None).await.unwrap();
    let check = async |bytes: usize, is_unreadable: bool, log_bytes: usize| {
        rsm.peek(|probe| {
            let mut probed = probe.0.lock();
            (probed.bytes, probed.is_unreadable) = (bytes, is_unreadable);
        });
        let count = commands_until_snapshot(&rsm).await;
        let most = log_bytes / COMMAND_BYTES;
        assert!((most * 7 / 10..=most + 1).contains(&count), "{count} commands for a state of {bytes} bytes");
    };
    let large = 10 * LEAST_BYTES;
    check(large, false, LEAST_BYTES).await;
    check(large, true, RATIO * large).await;
    // That snapshot has failed. The next one comes after a pause, without any command.
    let snapshots = || rsm.peek(|probe| probe.0.lock().snapshots);
    let before = snapshots();
    rsm.peek(|probe| probe.0.lock().is_unreadable = false);
    for (wait_ms, retries) in [(900, 0), (200, 1), (5_000, 1)] {
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        assert_eq!(snapshots(), before + retries, "after another {wait_ms} ms");
    }
    check(large / 2, false, RATIO * large / 2).await;
    check(0, false, LEAST_BYTES).await;
}

/// A turn ends after a number of commands or of bytes, whichever comes first.
#[tokio::test(start_paused = true)]
async fn each_command_is_announced_before_it_runs() {
    let rsm = start().await;
    for (count, bytes) in [(1, 1), (1_000, 1), (50, 100_000)] {
        let commands: Vec<_> = (0..count).map(|number| to_raw_value(&(number, "x".repeat(bytes))).unwrap()).collect();
        let replies = join_all(commands.iter().map(|command| rsm.submit_raw(command, None))).await;
        assert!(replies.into_iter().all(|reply| reply.unwrap().get() == "true"), "{count} of {bytes} bytes");
    }
}
