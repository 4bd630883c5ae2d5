//! A short log of expensive commands does not keep a node from starting.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use traitwire_raft::rsm::NodeConfig;
use traitwire_testkit::wait::soon;

use super::versions::open;

/// How many commands have run, including replayed ones.
static RUNS: AtomicU32 = AtomicU32::new(0);
const COMMANDS: u32 = 3;

#[traitwire::service(prefix = "mill", replicated)]
trait Mill {
    fn grind(&mut self) -> u32;
}

impl Mill for u32 {
    fn grind(&mut self) -> u32 {
        let is_first_replay = RUNS.fetch_add(1, Ordering::Relaxed) == COMMANDS;
        if is_first_replay {
            std::thread::sleep(Duration::from_secs(3));
        }
        *self += 1;
        *self
    }
}

#[tokio::test]
async fn a_slow_replay_continues_after_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("mill", 1, folder.path());
    let (node, client) = open::<MillCalls<u32>>(&config);
    for _ in 0..COMMANDS {
        soon(MillStub::new(client.clone()).grind()).await.unwrap();
    }
    node.stop().await;

    let (node, client) = open::<MillCalls<u32>>(&config);
    assert!(RUNS.load(Ordering::Relaxed) <= COMMANDS + 1);
    assert_eq!(soon(MillStub::new(client).grind()).await, Ok(COMMANDS + 1));
    assert_eq!(RUNS.load(Ordering::Relaxed), 2 * COMMANDS + 1);
    node.stop().await;
}
