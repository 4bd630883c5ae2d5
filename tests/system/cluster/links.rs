//! Clusters of processes whose nodes reach each other over slow and long links, with the settings that nodes have by
//! default.
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use traitwire::KvClient;
use traitwire_kv::kv_raft::client::ClusterKvClient;

use crate::common::machines::Machines;
use crate::common::shaper::{Link, LinkConfig};
use crate::common::wait::{soon, until};

/// How long it may take until there is a leader.
const LEADER_TIME: Duration = Duration::from_secs(10);
/// How long a small put may take.
const PUT_TIME: Duration = Duration::from_secs(5);

/// Starts the nodes with these ids, of three machines with such links between them. Clients reach them directly.
async fn start(config: LinkConfig, ids: &[u64], arguments: &[&str]) -> (Machines, impl Sized + use<>) {
    let mut machines = Machines::new(3).await;
    let links = machines.link(async |url| Link::start(url, config).await, Link::url).await;
    machines.start_together(ids, |_| arguments.iter().map(Into::into).collect()).await;
    (machines, links)
}

/// Waits until a node leads that all others know, and returns its id and its term.
async fn known_leader(machines: &Machines) -> (u64, u64) {
    until(LEADER_TIME, "a leader that all nodes know", async || {
        let mut seen = Vec::new();
        for id in machines.ids_running() {
            let status = machines.status(id).await?;
            seen.push((status.leader?, status.term));
        }
        seen.iter().all(|it| *it == seen[0]).then(|| seen[0])
    })
    .await
}

fn link(delay_ms: u64, bits_per_s: u64) -> LinkConfig {
    LinkConfig { delay: Duration::from_millis(delay_ms), bytes_per_s: bits_per_s / 8 }
}

/// A leader comes and stays while small puts succeed.
async fn leads_and_puts(machines: &Machines) -> (u64, u64) {
    let leader = known_leader(machines).await;
    let client = machines.client(machines.ids_running());
    for version in 0..10 {
        let put = client.try_put("key", "value", version, PUT_TIME).await;
        assert!(put.is_ok(), "put {version}: {put:?}");
    }
    assert_eq!(known_leader(machines).await, leader);
    leader
}

#[tokio::test(flavor = "multi_thread")]
async fn round_trips_of_400_ms_elect_a_leader_that_stays() {
    let (machines, _links) = start(link(200, 0), &[1, 2, 3], &[]).await;
    let (leader, _) = leads_and_puts(&machines).await;
    machines.running[&leader].logged(&["a round trip to node", "more than a fifth of the election timeout"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_put_over_slow_links_deposes_nobody() {
    // The entry takes 6 s to each follower, several election timeouts. They are longer than by default since a build
    // that is not optimized, on a busy machine, reads 3 MB of JSON for longer than those; the simulator has this case
    // with the default.
    let arguments = ["--election-timeout", "2s"];
    let (machines, _links) = start(link(5, 4_000_000), &[1, 2, 3], &arguments).await;
    let leader = leads_and_puts(&machines).await;
    let large = "x".repeat(2_900_000);
    let put = machines.client(machines.ids_running()).try_put("large", &large, 0, Duration::from_secs(30)).await;
    assert!(put.is_ok(), "{put:?}");
    until(Duration::from_secs(30), "the slower of the followers to have it too", async || {
        let committed = machines.status(leader.0).await?.commit_index;
        let mut applied = Vec::new();
        for id in machines.running.keys() {
            applied.push(machines.status(*id).await?.applied_index);
        }
        applied.iter().all(|index| *index >= committed).then_some(())
    })
    .await;
    assert_eq!(known_leader(&machines).await, leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_value_reaches_its_reader_over_a_slow_link() {
    let (machines, _links) = start(link(0, 0), &[1, 2, 3], &[]).await;
    // It takes 1.6 s, which is more than a first attempt has.
    let large = "x".repeat(400_000);
    assert_eq!(soon(machines.client([1, 2, 3]).put("large", &large, 0)).await, Ok(()));
    let links = join_all([1, 2, 3].map(async |id| Link::start(&machines.url(id), link(5, 2_000_000)).await)).await;
    let far = ClusterKvClient::new(links.iter().map(|link| link.url().to_owned()), 1);
    assert_eq!(soon(far.get("large")).await, Ok((large, 1)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long waits"]
async fn an_empty_follower_receives_a_snapshot_over_a_slow_link_under_load() {
    let arguments = ["--snapshot-log-bytes", "400000", "--snapshot-ratio", "1", "--bootstrap"];
    let (mut machines, _links) = start(link(150, 4_000_000), &[1, 2], &arguments).await;
    let leader = known_leader(&machines).await;
    let client = machines.client(machines.ids_running());
    for number in 0..30 {
        let value = "v".repeat(100_000);
        client.try_put(&format!("key-{number}"), &value, 0, Duration::from_secs(30)).await.unwrap();
    }
    machines.start_together(&[3], |_| arguments.map(Into::into).to_vec()).await;
    let end = Instant::now() + Duration::from_secs(40);
    let mut version = 0;
    loop {
        // New snapshots come meanwhile.
        client.try_put("load", &"l".repeat(20_000), version, Duration::from_secs(10)).await.unwrap();
        version += 1;
        let new = machines.status(3).await;
        let leads = machines.status_of(leader.0).await;
        assert_eq!((leads.leader, leads.term), (Some(leader.0), leader.1));
        if new.as_ref().is_some_and(|it| it.snapshot_index > 0 && it.applied_index + 10 > leads.commit_index) {
            return;
        }
        assert!(Instant::now() < end, "{new:?} is behind {leads:?}");
    }
}
