//! How many bytes the nodes exchange. The simulator counts their calls.

use std::time::Duration;

use crate::common::network::NetworkConfig;
use crate::raft::cluster::Cluster;

/// Each follower receives each record about once.
#[tokio::test]
async fn records_go_over_each_link_once() {
    const RECORD_BYTES: usize = 5_000;
    const BYTES_MAX: u64 = 200_000;
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    cluster.agree("before", 3).await;
    let before = cluster.traffic_bytes();
    for letter in "abcdefghij".chars() {
        cluster.agree(letter.to_string().repeat(RECORD_BYTES), 3).await;
    }
    let bytes = cluster.traffic_bytes() - before;
    println!("{bytes} bytes for ten records of {RECORD_BYTES}");
    assert!(bytes >= 2 * 10 * RECORD_BYTES as u64, "{bytes} bytes are too few for two followers");
    assert!(bytes <= BYTES_MAX, "{bytes} bytes");
    cluster.finish().await;
}

/// A leader does not send the same records again and again to a follower that is stopped: what the follower has to read
/// when it wakes up does not grow with the time.
#[tokio::test]
async fn a_follower_that_stands_still_is_not_flooded() {
    const RECORD_BYTES: usize = 500_000;
    const TIME: Duration = Duration::from_secs(3);
    /// Once a second the leader may try whether the record gets through.
    const COPIES_MAX: u64 = 4;
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let (leader, _) = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    cluster.pause(follower).await;
    cluster.agree("a".repeat(RECORD_BYTES), 2).await;
    let before = cluster.traffic_bytes();
    tokio::time::sleep(TIME).await;
    let bytes = cluster.traffic_bytes() - before;
    println!("{bytes} bytes in {TIME:?} for a record of {RECORD_BYTES} that the follower does not take");
    assert!(bytes <= COPIES_MAX * RECORD_BYTES as u64, "{bytes} bytes");
    cluster.finish().await;
}
