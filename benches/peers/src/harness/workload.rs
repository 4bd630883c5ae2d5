//! Load on a store of versioned keys: workers that read and write keys of their own.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use tokio::task::JoinSet;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{Condition, KeyRange, Operation, RANGE_KEYS_MAX, Range, Txn};

use super::load::{self, Timing};
use super::sample::Sample;

/// How long a call may take before it counts as an error.
pub const CALL_TIME: Duration = Duration::from_secs(5);

/// How many keys and bytes all workers aim for together, so that writing them takes less time than the run.
const FILL_KEYS: usize = 4_096;
const FILL_BYTES: usize = 16 << 20;

/// A client of a store; clones are the same client.
pub trait Store: Clone + Send + Sync + 'static {
    /// Writes a value if the key is at this version.
    fn put(&self, key: &str, value: &str, version: u64) -> impl Future<Output = Result<()>> + Send;

    /// The value of a key and its version, as of now: it is no older than any put that has ended.
    fn get(&self, key: &str) -> impl Future<Output = Result<(String, u64)>> + Send;

    /// Removes a key if it is at this version.
    fn delete(&self, _key: &str, _version: u64) -> impl Future<Output = Result<()>> + Send {
        not_measured()
    }

    /// Writes a value to both keys if both are at these versions.
    fn put_both(&self, _keys: [(&str, u64); 2], _value: &str) -> impl Future<Output = Result<()>> + Send {
        not_measured()
    }

    /// The number of keys that begin with `prefix`, after their values have arrived.
    fn list(&self, _prefix: &str) -> impl Future<Output = Result<usize>> + Send {
        not_measured()
    }
}

async fn not_measured<T>() -> Result<T> {
    Err(anyhow!("only puts and gets are measured with this client"))
}

/// A store that can be filled quickly.
pub trait Fill: Store {
    /// Writes a value to all these keys in one transaction.
    fn put_all(&self, keys: Vec<String>, value: &str) -> impl Future<Output = Result<()>> + Send;
}

impl Fill for ClusterKvClient {
    async fn put_all(&self, keys: Vec<String>, value: &str) -> Result<()> {
        let put = |key: String| Operation::Put { key, value: value.to_owned(), lease: None };
        let txn = Txn { then: keys.into_iter().map(put).collect(), ..Txn::default() };
        ensure!(self.stub().txn(txn).await?.succeeded, "a transaction without conditions has failed");
        Ok(())
    }
}

impl Store for ClusterKvClient {
    async fn put(&self, key: &str, value: &str, version: u64) -> Result<()> {
        Ok(self.try_put(key, value, version, CALL_TIME).await?)
    }

    async fn get(&self, key: &str) -> Result<(String, u64)> {
        Ok(self.try_get(key, CALL_TIME).await?)
    }

    async fn delete(&self, key: &str, version: u64) -> Result<()> {
        let reply = self.stub().delete(key, version, None).await?;
        ensure!(reply.err.is_none(), "the version is another one");
        Ok(())
    }

    async fn put_both(&self, keys: [(&str, u64); 2], value: &str) -> Result<()> {
        let is_at = |(key, version): (&str, u64)| Condition::version(key, version);
        let put = |(key, _): (&str, u64)| Operation::Put { key: key.to_owned(), value: value.to_owned(), lease: None };
        let txn = Txn { conditions: keys.map(is_at).into(), then: keys.map(put).into(), ..Txn::default() };
        ensure!(self.stub().txn(txn).await?.succeeded, "the version is another one");
        Ok(())
    }

    async fn list(&self, prefix: &str) -> Result<usize> {
        let range = Range { limit: RANGE_KEYS_MAX, ..Range::new(KeyRange::with_prefix(prefix)) };
        Ok(self.stub().range(range).await?.entries.len())
    }
}

/// What workers do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Op {
    /// Put if the version is the one named, which it is.
    Put,
    /// Get what was put before.
    Get,
    /// One put to every get.
    Mixed,
    /// Delete a key, and create it again in turn.
    Delete,
    /// Put two keys together if both versions are those named.
    Txn,
    /// List all keys of the worker, with their values.
    Range,
}

impl Op {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Mixed => "mixed",
            Self::Delete => "delete",
            Self::Txn => "txn",
            Self::Range => "range",
        }
    }
}

/// The size of the data.
#[derive(clap::Args, Clone, Debug)]
pub struct Size {
    /// Bytes of a value.
    #[arg(long, default_value_t = Self::default().value_bytes)]
    pub value_bytes: usize,
    /// Keys of each worker; by default 16, or fewer with many workers or large values. No other worker writes them, so
    /// each put can name the right version.
    #[arg(long, value_parser = super::positive)]
    pub keys_per_worker: Option<usize>,
}

impl Default for Size {
    fn default() -> Self {
        Self { value_bytes: 64, keys_per_worker: None }
    }
}

impl Size {
    /// How many keys each worker has. A transaction needs two.
    fn keys_of_each(&self, workers: usize) -> usize {
        let keys = FILL_KEYS.min(FILL_BYTES / self.value_bytes.max(1));
        self.keys_per_worker.unwrap_or((keys / workers).clamp(2, 16))
    }
}

/// What a store is loaded with, and for how long.
#[derive(Clone, Debug)]
pub struct Load {
    /// What workers do.
    pub op: Op,
    /// How many operations are under way at once.
    pub concurrency: usize,
    /// The size of the data.
    pub size: Size,
    /// How long the load runs.
    pub time: Timing,
}

impl Load {
    /// Loads servers, whose processes have these ids, through these clients, which the workers share.
    pub async fn on<S: Store>(&self, clients: &[S], servers: &[u32]) -> Result<Sample> {
        let workers = workers(clients, self.op, self.concurrency, &self.size).await?;
        load::run(workers, servers, self.time).await
    }
}

/// A client that reads and writes keys of its own.
pub struct Worker<S> {
    store: S,
    /// What the names of its keys begin with, and no others.
    prefix: String,
    keys: Vec<Key>,
    value: String,
    op: Op,
    calls: usize,
}

struct Key {
    name: String,
    /// `None` after a put whose outcome is unknown.
    version: Option<u64>,
}

/// Workers whose keys all have a value; they share the stores' clients.
pub async fn workers<S: Store>(stores: &[S], op: Op, count: usize, size: &Size) -> Result<Vec<Worker<S>>> {
    let mut making = JoinSet::new();
    for worker in 0..count {
        // Each operation has its own keys, so that several can use one cluster.
        let prefix = format!("load{}-{worker}-", op as u8);
        let key = |key| Key { name: format!("{prefix}{key}"), version: Some(0) };
        let keys = (0..size.keys_of_each(count)).map(key).collect();
        let value = "v".repeat(size.value_bytes);
        let store = stores[worker % stores.len()].clone();
        let worker = Worker { store, prefix, keys, value, op, calls: 0 };
        making.spawn(worker.with_values());
    }
    making.join_all().await.into_iter().collect()
}

impl<S: Store> Worker<S> {
    async fn with_values(mut self) -> Result<Self> {
        for place in 0..self.keys.len() {
            self.put(place).await?;
        }
        Ok(self)
    }

    async fn put(&mut self, place: usize) -> Result<()> {
        let key = &mut self.keys[place];
        let version = match key.version.take() {
            Some(version) => version,
            None => self.store.get(&key.name).await?.1,
        };
        self.store.put(&key.name, &self.value, version).await?;
        key.version = Some(version + 1);
        Ok(())
    }

    async fn delete(&mut self, place: usize) -> Result<()> {
        let key = &mut self.keys[place];
        let version = key.version.take().ok_or_else(|| anyhow!("{} has an unknown version", key.name))?;
        if version == 0 {
            self.store.put(&key.name, &self.value, 0).await?;
        } else {
            self.store.delete(&key.name, version).await?;
        }
        key.version = Some(u64::from(version == 0));
        Ok(())
    }

    async fn put_both(&mut self, place: usize) -> Result<()> {
        let places = [place, (place + 1) % self.keys.len()];
        ensure!(places[0] != places[1], "a worker needs two keys");
        for place in places {
            if self.keys[place].version.is_none() {
                self.keys[place].version = Some(self.store.get(&self.keys[place].name).await?.1);
            }
        }
        let versions = places.map(|place| self.keys[place].version.take().unwrap_or(0));
        let both = [0, 1].map(|one| (self.keys[places[one]].name.as_str(), versions[one]));
        self.store.put_both(both, &self.value).await?;
        for (place, version) in places.into_iter().zip(versions) {
            self.keys[place].version = Some(version + 1);
        }
        Ok(())
    }

    async fn list(&self) -> Result<()> {
        let found = self.store.list(&self.prefix).await?;
        ensure!(found == self.keys.len(), "{found} keys begin with {}", self.prefix);
        Ok(())
    }

    async fn get(&self, place: usize) -> Result<()> {
        let key = &self.keys[place];
        let (value, version) = self.store.get(&key.name).await?;
        if value != self.value || key.version.is_some_and(|known| known != version) {
            return Err(anyhow!("{} has a value or version that was never put", key.name));
        }
        Ok(())
    }
}

impl<S: Store> load::Worker for Worker<S> {
    async fn call(&mut self) -> bool {
        let place = self.calls % self.keys.len();
        // A key is put and got in turn, so that a mixed load touches every key in both ways.
        let is_even = (self.calls / self.keys.len()).is_multiple_of(2);
        self.calls += 1;
        let done = match self.op {
            Op::Mixed if is_even => self.put(place).await,
            Op::Mixed | Op::Get => self.get(place).await,
            Op::Put => self.put(place).await,
            Op::Delete => self.delete(place).await,
            Op::Txn => self.put_both(place).await,
            Op::Range => self.list().await,
        };
        done.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::{Arc, Mutex};

    use super::load::Worker as _;
    use super::*;

    /// A store that applies every third put and says that it failed.
    #[derive(Clone, Default)]
    struct Flaky(Arc<Mutex<State>>);

    #[derive(Default)]
    struct State {
        keys: BTreeMap<String, (String, u64)>,
        puts: u64,
    }

    impl Store for Flaky {
        async fn put(&self, key: &str, value: &str, version: u64) -> Result<()> {
            let mut state = self.0.lock().expect("no test panics while it holds this");
            state.puts += 1;
            let fails = state.puts.is_multiple_of(3);
            let entry = state.keys.entry(key.to_owned()).or_default();
            anyhow::ensure!(entry.1 == version, "version");
            *entry = (value.to_owned(), version + 1);
            anyhow::ensure!(!fails, "the answer is lost");
            Ok(())
        }

        async fn get(&self, key: &str) -> Result<(String, u64)> {
            let state = self.0.lock().expect("no test panics while it holds this");
            state.keys.get(key).cloned().ok_or_else(|| anyhow!("no key"))
        }

        async fn delete(&self, _: &str, _: u64) -> Result<()> {
            Err(anyhow!("not tried here"))
        }

        async fn put_both(&self, _: [(&str, u64); 2], _: &str) -> Result<()> {
            Err(anyhow!("not tried here"))
        }

        async fn list(&self, _: &str) -> Result<usize> {
            Err(anyhow!("not tried here"))
        }
    }

    #[tokio::test]
    async fn a_put_that_fails_costs_no_other_one() {
        let size = Size { value_bytes: 8, keys_per_worker: Some(2) };
        let workers = workers(&[Flaky::default()], Op::Mixed, 1, &size).await;
        let mut worker = workers.expect("two puts go well").remove(0);
        let mut failed = 0;
        // Two puts and two gets in turn, of which puts 3, 6, 9, 12 of all fail; two were made before.
        for _ in 0..20 {
            failed += u32::from(!worker.call().await);
        }
        assert_eq!(failed, 4);
    }
}
