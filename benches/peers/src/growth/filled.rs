//! Clusters that take long to fill. Each is suspended between its runs, so that several can take turns: none of them
//! saves a snapshot during the run of another one.

use std::any::Any;
use std::time::Duration;

use anyhow::Result;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_testkit::process::signal;

use crate::harness::cluster::Shape;
use crate::harness::load::{self, Timing};
use crate::harness::sample::Sample;
use crate::harness::workload::Op;
use crate::keys::{CATCH_UP_TIME, Population};
use crate::kv::{Stores, api};

/// The size of each value.
const VALUE_BYTES: usize = 100;

/// A cluster that is idle for this long has saved its snapshots.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// How long to wait for that. A cluster that stays busy is measured anyway.
const SETTLE_TIME_PER_KEY: Duration = Duration::from_micros(30);

/// A suspended cluster of three nodes, and its keys.
pub struct Filled {
    keys: Keys,
    servers: Vec<u32>,
    /// Dropping it kills the servers.
    _cluster: Box<dyn Any>,
}

enum Keys {
    Ours(Population<ClusterKvClient>),
    Etcd(Population<api::Client>),
}

impl Filled {
    /// Our nodes with this many keys.
    pub async fn with_keys(stores: &Stores, keys: usize) -> Result<Self> {
        let mut cluster = stores.start_ours(Shape::with_nodes(3)).await?;
        let population = Population::new(cluster.client(), keys, VALUE_BYTES);
        population.create_all().await?;
        cluster.all_applied(CATCH_UP_TIME).await?;
        Ok(Self::suspended(Keys::Ours(population), cluster.pids(), cluster).await)
    }

    /// The same with members of etcd.
    pub async fn etcd_with_keys(stores: &Stores, keys: usize) -> Result<Self> {
        let mut cluster = stores.start_etcd(Shape::with_nodes(3)).await?;
        let population = Population::new(cluster.clients(&stores.etcd).await?.remove(0), keys, VALUE_BYTES);
        population.create_all().await?;
        cluster.all_applied(CATCH_UP_TIME).await?;
        Ok(Self::suspended(Keys::Etcd(population), cluster.pids(), cluster).await)
    }

    /// Our nodes without snapshots, after this many puts to this many keys.
    pub async fn with_log(stores: &Stores, entries: usize, keys: usize) -> Result<Self> {
        let mut cluster = stores.start_ours(Shape { snapshot_log_bytes: Some(0), ..Shape::with_nodes(3) }).await?;
        let population = Population::new(cluster.client(), keys, VALUE_BYTES);
        population.put_in_turn(entries).await?;
        cluster.all_applied(CATCH_UP_TIME).await?;
        Ok(Self::suspended(Keys::Ours(population), cluster.pids(), cluster).await)
    }

    /// Resumes the cluster for one run, in which this many workers use random keys.
    pub async fn run(&self, op: Op, workers: usize, time: Timing) -> Result<Sample> {
        self.signal("CONT").await;
        let sample = match &self.keys {
            Keys::Ours(population) => load::run(population.workers(op, workers), &self.servers, time).await,
            Keys::Etcd(population) => load::run(population.workers(op, workers), &self.servers, time).await,
        }?;
        self.signal("STOP").await;
        Ok(sample)
    }

    /// Lets the cluster finish the snapshots that earlier writes have caused, so that later runs do not pay for them.
    pub async fn settle(&self) -> Result<()> {
        let keys = match &self.keys {
            Keys::Ours(population) => population.keys(),
            Keys::Etcd(population) => population.keys(),
        };
        self.signal("CONT").await;
        load::until_idle(&self.servers, IDLE_TIME, SETTLE_TIME_PER_KEY * u32::try_from(keys)?).await?;
        self.signal("STOP").await;
        Ok(())
    }

    async fn suspended(keys: Keys, servers: Vec<u32>, cluster: impl Any) -> Self {
        let filled = Self { keys, servers, _cluster: Box::new(cluster) };
        filled.signal("STOP").await;
        filled
    }

    async fn signal(&self, name: &str) {
        for pid in &self.servers {
            signal(*pid, name).await;
        }
    }
}
