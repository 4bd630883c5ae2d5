//! Leases while leaders die. The time of the log stands still while there is no leader, so a lease may last longer by
//! that, and must never end earlier.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use traitwire::{KVError, KvClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::Lease;

use crate::common::kv_cluster::Cluster;
use crate::common::network::NetworkConfig;
use crate::common::wait::{PATIENCE, soon};

/// The time between two kills.
const KILL_EVERY: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_secs(3);
/// A lease that is renewed lasts through the time without a leader, since its holder cannot renew it meanwhile.
const LONG_TTL: Duration = Duration::from_secs(10);
/// How much later than promised a busy machine may notice the end of a lease.
const LATE_MAX: Duration = Duration::from_secs(5);
/// How often the state is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time without a leader: that in which a client waits for its puts.
#[derive(Default)]
struct Outages {
    waited: Mutex<Waited>,
    is_over: AtomicBool,
}

#[derive(Default)]
struct Waited {
    before: Duration,
    /// When the current put began.
    since: Option<Instant>,
}

impl Outages {
    fn total(&self) -> Duration {
        let waited = self.waited.lock().unwrap();
        waited.before + waited.since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The log notes the time with each put, so that little of it is lost with a leader.
    async fn measure(&self, kv: ClusterKvClient) {
        let mut version = 0;
        while !self.is_over.load(Ordering::SeqCst) {
            self.waited.lock().unwrap().since = Some(Instant::now());
            version = match kv.put("clock", "", version).await {
                Ok(()) => version + 1,
                Err(_) => kv.get("clock").await.map_or(0, |(_, version)| version),
            };
            let total = self.total();
            *self.waited.lock().unwrap() = Waited { before: total, since: None };
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// `TRAITWIRE_LEADER_KILLS` sets how many leaders die.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long load"]
async fn leases_end_on_time_although_leaders_die() {
    let kills = std::env::var("TRAITWIRE_LEADER_KILLS").map_or(4, |kills| kills.parse().unwrap());
    let mut cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let client = |id| ClusterKvClient::new(cluster.urls(), id).with_timeout(PATIENCE);
    let outages = Arc::new(Outages::default());
    let mut working = JoinSet::new();
    let measuring = outages.clone();
    let kv = client(1);
    working.spawn(async move {
        measuring.measure(kv).await;
        0
    });
    for id in 2..6 {
        working.spawn(let_end(client(id), id, outages.clone()));
    }
    let kv = client(6);
    let kept = soon(Lease::grant(kv.stub(), LONG_TTL)).await.unwrap();
    soon(kv.with_lease(kept.id()).put("kept", "", 0)).await.unwrap();

    for _ in 0..kills {
        let next = tokio::time::Instant::now() + KILL_EVERY;
        let leader = cluster.leader().await;
        cluster.kill(leader).await;
        cluster.restart(leader).await;
        tokio::time::sleep_until(next).await;
    }
    outages.is_over.store(true, Ordering::SeqCst);
    let ended: u64 = soon(working.join_all()).await.into_iter().sum();
    println!("{ended} leases ended on time after {kills} kills and {:?} without answers", outages.total());
    assert!(ended > 0);
    assert_eq!(soon(kv.get("kept")).await, Ok((String::new(), 1)), "a lease that is renewed stays");
    cluster.finish().await;
}

/// Lets one lease after the other end by itself, and checks when its key disappears. Returns how many there were.
async fn let_end(kv: ClusterKvClient, id: usize, outages: Arc<Outages>) -> u64 {
    let key = format!("lease/{id}");
    let mut ended = 0;
    while !outages.is_over.load(Ordering::SeqCst) {
        let before = Instant::now();
        let outages_before = outages.total();
        let ttl_ms = u64::try_from(TTL.as_millis()).unwrap();
        let lease = kv.stub().grant_lease(ttl_ms, None).await.unwrap().lease;
        let granted = Instant::now();
        if kv.with_lease(lease).put(&key, "", 0).await.is_err() {
            continue;
        }
        while kv.get(&key).await != Err(KVError::NoKey) {
            let late = granted.elapsed().saturating_sub(TTL + outages.total() - outages_before);
            assert!(late < LATE_MAX, "a lease lasts {late:?} too long");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        assert!(before.elapsed() >= TTL, "a lease has ended after {:?}", before.elapsed());
        ended += 1;
    }
    ended
}
