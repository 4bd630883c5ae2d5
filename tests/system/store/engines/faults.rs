//! Clients of etcd behind a network that loses and delays messages.

use std::time::Duration;

use traitwire::stream::StreamExt;
use traitwire::{CallOptions, KVError, KvClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::{LeasedLock, Released};
use traitwire_kv::services::kv::{KeyRange, Range};
use traitwire_kv::services::watch::KvWatch as _;

use super::etcd::{Etcd, programs};
use crate::common::contention::contend;
use crate::common::history::Recorder;
use crate::common::kv_cluster::load;
use crate::common::network::{Fate, NetworkConfig};
use crate::common::proxy::Proxy;
use crate::common::wait::{PATIENCE, soon};

/// What clients of etcd see is linearizable, also where they cannot know whether a put took effect.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn etcd_is_linearizable_behind_a_lossy_network() {
    for program in programs() {
        let etcd = Etcd::start(&program, 1).await;
        let network = Proxy::start(&etcd.urls[0], NetworkConfig::lossy()).await;
        let recorder = Recorder::new();
        let client = |id| recorder.client(id, ClusterKvClient::etcd([network.url().to_owned()]));
        let done = load((1..=8).map(client).collect(), 3, Duration::from_secs(4)).await;
        assert!(done > 50, "only {done} puts have succeeded");
        recorder.check();
    }
}

/// A lock on etcd has one holder at a time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn a_lock_on_etcd_has_one_holder_behind_a_lossy_network() {
    for program in programs() {
        let etcd = Etcd::start(&program, 1).await;
        let network = Proxy::start(&etcd.urls[0], NetworkConfig::lossy()).await;
        let kv = ClusterKvClient::etcd([network.url().to_owned()]);
        let lock = LeasedLock::new(kv, "lock", Duration::from_secs(10));
        let cycles = contend(vec![lock; 5], Duration::from_secs(4)).await;
        assert!(cycles.iter().all(|cycles| *cycles > 0), "{cycles:?}");
    }
}

/// The answer to a release is lost. A second request alone finds nothing to release.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn a_lock_on_etcd_is_freed_although_the_answer_is_lost() {
    for program in programs() {
        let etcd = Etcd::start(&program, 1).await;
        let network = Proxy::start(&etcd.urls[0], NetworkConfig::reliable()).await;
        // As for two members, so that the client asks again by itself.
        let kv = ClusterKvClient::etcd([network.url().to_owned(), format!("{}/", network.url())]);
        let lock = LeasedLock::new(kv, "lock", Duration::from_secs(60));
        let guard = soon(lock.acquire()).await.unwrap();
        // The first request asks whether the lock is still held.
        network.script([Fate::Deliver, Fate::DropReply]);
        assert_eq!(soon(guard.release()).await, Released::Freed);
    }
}

/// A machine hangs: its member accepts connections and never answers. Everything goes on at the others.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn a_member_of_etcd_that_hangs_stops_nobody() {
    for program in programs() {
        let etcd = Etcd::start(&program, 3).await;
        let kv = etcd.client();
        let ranges = vec![KeyRange::with_prefix("k/")];
        let mut watch = soon(kv.watcher().watch(ranges, None, true, false)).await.unwrap();
        let lock = LeasedLock::new(kv.clone(), "lock", Duration::from_secs(10));
        for (round, member) in etcd.members.iter().enumerate() {
            let guard = soon(lock.acquire()).await.unwrap();
            member.signal("STOP").await;
            // The others answer a read once they have a leader. Before that, they hand puts to the one that hangs, and
            // a client that sends its put again cannot know which of the two was carried out.
            let others = etcd.urls.iter().filter(|url| **url != etcd.urls[round]).cloned();
            assert_eq!(soon(ClusterKvClient::etcd(others).get("nothing")).await, Err(KVError::NoKey));
            // One client has used the member before, and the other begins with a list in which it comes first.
            let mut urls = etcd.urls.clone();
            urls.rotate_left(round);
            for (place, kv) in [kv.clone(), ClusterKvClient::etcd(urls)].into_iter().enumerate() {
                // A busy machine may elect a leader at any time, so that the answer is lost. The list has the key then.
                let put = soon(kv.put(&format!("k/{round}/{place}"), "v", 0)).await;
                assert!(matches!(put, Ok(()) | Err(KVError::Maybe)), "{put:?}");
                let all = Range::new(KeyRange::with_prefix("k/"));
                let time = CallOptions::new().timeout(PATIENCE);
                let listed = soon(kv.stub().with(time).range(all)).await.unwrap();
                assert_eq!(listed.entries.len(), 2 * round + place + 1);
            }
            let mut seen = 0;
            while seen < 2 {
                seen += soon(watch.next()).await.unwrap().unwrap().changes.len();
            }
            assert!(soon(guard.confirm()).await, "the lock was lost");
            // A leader that resumes revokes the leases whose renewals it has missed (issue 15247 of etcd).
            assert_eq!(soon(guard.release()).await, Released::Freed);
            member.signal("CONT").await;
        }
    }
}
