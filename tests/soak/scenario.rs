//! The faults of a round.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use fastrand::Rng;

use super::illness;
use crate::common::kv_cluster::Cluster;
use crate::common::network::NetworkConfig;

/// The fault of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// Nothing.
    Calm,
    /// A tenth of all requests and replies is lost.
    LossTenth,
    /// Half of all requests and replies is lost.
    LossHalf,
    /// Copies of requests, and replies that are late and out of order.
    CopiesAndLate,
    /// The nodes are partitioned again and again.
    Partitions,
    /// Leader after leader is cut off.
    LeaderCutOff,
    /// A node, often the leader, hears the others and is not heard, or the other way round.
    OneWay,
    /// One node after the other is killed.
    CrashOne,
    /// Two nodes at a time are killed.
    CrashMinority,
    /// All nodes are killed at once.
    CrashAll,
    /// One node is down all the time. When it returns, the others have compacted the entries that it lacks.
    Away,
    /// One node after the other is stopped for a while.
    Pause,
    /// Leader after leader is stopped for a while.
    PauseLeader,
    /// Crashes, partitions, pauses, losses and copies.
    Everything,
    /// One node after the other is killed, and finds a flipped bit at its start.
    FlippedBits,
    /// Some disks or all are full for a while. This needs `--small-disks`.
    FullDisks,
    /// A node is removed and keeps running. Later it is added again.
    Removed,
    /// After the work, the cluster is recovered from the folder of one node.
    Recovered,
}

impl Scenario {
    pub(crate) fn name(self) -> String {
        self.to_possible_value().expect("no variant is skipped").get_name().to_owned()
    }

    /// The network during the round, between the nodes and in front of them.
    pub(crate) fn network(self) -> NetworkConfig {
        match self {
            Self::LossTenth => NetworkConfig::lossy(),
            Self::LossHalf => NetworkConfig::unreliable(),
            Self::CopiesAndLate => NetworkConfig::reliable().with_duplicates().with_late_replies(),
            Self::Everything => NetworkConfig::lossy().with_duplicates(),
            Self::Calm
            | Self::Partitions
            | Self::LeaderCutOff
            | Self::OneWay
            | Self::CrashOne
            | Self::CrashMinority
            | Self::CrashAll
            | Self::Away
            | Self::Pause
            | Self::PauseLeader
            | Self::FlippedBits
            | Self::FullDisks
            | Self::Removed
            | Self::Recovered => NetworkConfig::reliable(),
        }
    }

    /// Causes the faults until `end`, or a little longer. Afterwards all nodes run, but links may still be cut.
    pub(crate) async fn disturb(self, cluster: &mut Cluster, random: &mut Rng, end: Instant) {
        while Instant::now() < end {
            match self {
                Self::Calm | Self::LossTenth | Self::LossHalf | Self::CopiesAndLate | Self::Recovered => {
                    tokio::time::sleep_until(end.into()).await;
                }
                Self::Partitions => {
                    part(cluster, random);
                    pause(random, 200..900).await;
                }
                Self::LeaderCutOff => {
                    cluster.cut(cluster.leader().await);
                    pause(random, 300..1_200).await;
                    cluster.heal();
                    pause(random, 50..300).await;
                }
                Self::OneWay => one_way(cluster, random).await,
                Self::CrashOne => crash(cluster, random, 1).await,
                Self::CrashMinority => crash(cluster, random, 2).await,
                Self::CrashAll => {
                    pause(random, 300..1_200).await;
                    cluster.restart_all().await;
                }
                Self::Away => {
                    let away = any(cluster, random);
                    cluster.kill(away).await;
                    tokio::time::sleep_until(end.into()).await;
                    cluster.restart(away).await;
                }
                Self::Pause => stop(cluster, any(cluster, random), random).await,
                Self::PauseLeader => stop(cluster, cluster.leader().await, random).await,
                Self::FlippedBits => {
                    illness::flip_a_bit(cluster, often_the_leader(cluster, random).await, random).await;
                }
                Self::FullDisks => {
                    let mut ids = cluster.ids();
                    random.shuffle(&mut ids);
                    ids.truncate(random.usize(1..=ids.len()));
                    illness::fill_disks(cluster, &ids, Duration::from_millis(random.u64(500..2_000))).await;
                    pause(random, 200..900).await;
                }
                Self::Removed => {
                    let time = end.saturating_duration_since(Instant::now());
                    illness::remove(cluster, often_the_leader(cluster, random).await, time).await;
                }
                Self::Everything => {
                    part(cluster, random);
                    if random.bool() {
                        stop(cluster, any(cluster, random), random).await;
                    } else {
                        let victims = random.usize(1..3);
                        crash(cluster, random, victims).await;
                    }
                }
            }
        }
    }
}

async fn pause(random: &mut Rng, milliseconds: std::ops::Range<u64>) {
    tokio::time::sleep(Duration::from_millis(random.u64(milliseconds))).await;
}

fn any(cluster: &Cluster, random: &mut Rng) -> u64 {
    random.choice(cluster.ids()).expect("a cluster has nodes")
}

async fn often_the_leader(cluster: &Cluster, random: &mut Rng) -> u64 {
    if random.bool() { cluster.leader().await } else { any(cluster, random) }
}

/// Partitions up to half of the nodes from the others.
fn part(cluster: &Cluster, random: &mut Rng) {
    let mut ids = cluster.ids();
    random.shuffle(&mut ids);
    cluster.partition(&ids[..random.usize(1..=ids.len() / 2)]);
}

async fn one_way(cluster: &Cluster, random: &mut Rng) {
    let node = often_the_leader(cluster, random).await;
    if random.bool() {
        cluster.cut_from(node);
    } else {
        cluster.cut_to(node);
    }
    pause(random, 300..1_200).await;
    cluster.heal();
    pause(random, 50..300).await;
}

/// Kills `count` nodes, and starts them again after a while.
async fn crash(cluster: &mut Cluster, random: &mut Rng, count: usize) {
    let mut ids = cluster.ids();
    random.shuffle(&mut ids);
    for id in &ids[..count] {
        cluster.kill(*id).await;
    }
    pause(random, 100..700).await;
    for id in &ids[..count] {
        cluster.restart(*id).await;
    }
    pause(random, 50..500).await;
}

/// Stops a process with its connections open, and lets it continue after a while.
async fn stop(cluster: &Cluster, node: u64, random: &mut Rng) {
    cluster.machines.running[&node].signal("STOP").await;
    pause(random, 200..1_500).await;
    cluster.machines.running[&node].signal("CONT").await;
    pause(random, 50..300).await;
}
