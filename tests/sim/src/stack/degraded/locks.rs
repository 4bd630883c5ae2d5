//! No token of a leased lock repeats, and a free lock soon reaches its first waiter.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::{LeasedLock, LockError, LockGuard};

use crate::stack::log::RunLog;
use crate::stack::run::{cluster_client, last_client};
use crate::stack::world::World;
use crate::violation::{Rule, Violation};

const TTL: Duration = Duration::from_secs(5);
const HOLD: Duration = Duration::from_millis(300);

/// How many wait in [`line_moves`].
const WAITERS: usize = 4;

/// How long a lock may stay free while somebody waits for it, and a majority works.
const HANDOVER_MAX: Duration = Duration::from_secs(6);

/// All tokens that were given out, by any cluster of a run.
pub(super) struct Tokens {
    log: Arc<RunLog>,
    given: Mutex<BTreeSet<u64>>,
}

impl Tokens {
    pub(super) fn new(log: Arc<RunLog>) -> Arc<Self> {
        Arc::new(Self { log, given: Mutex::default() })
    }

    fn given(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.given.lock().expect("nobody panics while it is held")
    }

    pub(super) fn count(&self) -> u64 {
        self.given().len() as u64
    }

    /// Takes a lock. Its token is new, and above all that were known before.
    async fn acquire(&self, lock: &LeasedLock) -> Result<LockGuard, LockError> {
        let before = self.given().last().copied().unwrap_or(0);
        let guard = lock.acquire().await?;
        let token = guard.token();
        self.log.line(|| format!("the lock is held with token {token}"));
        if !self.given().insert(token) || token <= before {
            self.log.broken(Violation::new(Rule::MutualExclusion, format!("token {token} came after {before}")));
        }
        Ok(guard)
    }

    /// Acquires and releases a lock again and again.
    pub(super) async fn contend(self: Arc<Self>, kv: ClusterKvClient, end: Instant) {
        let lock = LeasedLock::new(kv, "contended", TTL);
        while Instant::now() < end {
            let guard = self.acquire(&lock).await;
            sleep(HOLD).await;
            if let Ok(guard) = guard {
                guard.release().await;
            }
        }
    }
}

/// Lets a line form behind a holder, each waiter with a watch at any node. Then one node is cut off, if the others have
/// a majority, and everybody must get a turn.
pub(super) async fn line_moves(
    world: &mut World,
    tokens: &Arc<Tokens>,
    random: &mut fastrand::Rng,
) -> Result<(), Violation> {
    let lock = || LeasedLock::new(cluster_client(world, last_client(world)), "line", 4 * HANDOVER_MAX);
    let failed = |what| Violation::new(Rule::Liveness, format!("a free lock has not reached its waiter: {what}"));
    let holder = tokens.acquire(&lock()).await.map_err(|error| failed(error.to_string()))?;
    let mut waiting = JoinSet::new();
    for (tokens, lock) in (0..WAITERS).map(|_| (tokens.clone(), lock())) {
        waiting.spawn(async move { tokens.acquire(&lock).await });
    }
    sleep(HOLD).await;
    if world.members().len() > 2 {
        let id = random.u64(1..=world.plan.nodes);
        world.cut(|from, to| from == id || to == id);
    }
    holder.release().await;
    while let Some(next) = timeout(HANDOVER_MAX, waiting.join_next()).await.map_err(|late| failed(late.to_string()))? {
        let guard = next.map_err(|panic| Violation::new(Rule::NoPanic, panic.to_string()))?;
        guard.map_err(|error| failed(error.to_string()))?.release().await;
    }
    world.net.heal();
    Ok(())
}
