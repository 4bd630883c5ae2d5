//! One attempt to take a lock. An attempt that is given up cannot take the lock later.

use std::sync::Arc;
use std::time::Duration;

use traitwire::{Backoff, KVError, KvClient, Version};

use crate::rules;

/// The prefix of the value while the lock is held.
pub(super) const HELD_MARKER: &str = "traitwire-lock:";
/// The pause before a call without a usable answer is repeated.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The pauses between looks at the lock.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(40)).jitter(0.9);
/// How long an attempt that is given up may take to ensure that it does not hold the lock.
pub(super) const WITHDRAW_TIME: Duration = Duration::from_secs(5);

/// One attempt to take a lock.
///
/// Invariant: the puts of this attempt that have no answer are for version `pending` of the key, or there are none.
pub(super) struct Attempt {
    kv: Arc<dyn KvClient>,
    name: String,
    /// The value of the key once this attempt has won. No other attempt has the same.
    value: String,
    pending: Option<Version>,
    /// The number of pauses so far.
    pauses: u32,
    /// Whether this is the copy that settles a dropped attempt in the background. If the runtime shuts down and drops
    /// it too, it must not start another task.
    is_abandoned: bool,
}

/// The result of one look at the lock.
pub(super) enum Step {
    /// The attempt has taken the lock, which has brought the key to this version.
    Won(Version),
    /// The outcome is unknown: look again at once.
    Again,
    /// Somebody else holds the lock: look again after a pause.
    Occupied {
        /// The value of the key; empty if somebody else has just taken the lock.
        value: String,
        /// Its version.
        version: Version,
    },
}

impl Attempt {
    pub(super) fn new(kv: Arc<dyn KvClient>, name: &str) -> Self {
        let value = format!("{HELD_MARKER}{:032x}", fastrand::u128(..));
        Self { kv, name: name.to_owned(), value, pending: None, pauses: 0, is_abandoned: false }
    }

    /// The value of the key once this attempt has won.
    pub(super) fn value(&self) -> &str {
        &self.value
    }

    /// Reads the key of the lock, and tries once to take the lock if it is free. The version that the put expects is
    /// noted in `pending` before it is sent, so that `settle` can undo the put if this future is dropped.
    pub(super) async fn step(&mut self) -> Step {
        let (value, version) = match self.kv.get(&self.name).await {
            Ok(found) => found,
            Err(KVError::NoKey) => (String::new(), 0),
            // These are not answers to a get. `Occupied` makes the caller pause and look again.
            Err(KVError::Version | KVError::Maybe) => {
                return Step::Occupied { value: String::new(), version: 0 };
            }
        };
        if value == self.value {
            // An earlier put of unknown outcome was applied.
            return self.won(version);
        }
        // An unanswered put is harmless once the key has another version than it expects. If the version has risen, the
        // put can only be refused. If it has fallen, the server has restarted without its keys, and the put is lost.
        if self.pending != Some(version) {
            self.pending = None;
        }
        if !value.is_empty() {
            return Step::Occupied { value, version };
        }
        let is_repeated = self.pending.is_some();
        self.pending = Some(version);
        match rules::takes_lock(self.kv.put(&self.name, &self.value, version).await) {
            Ok(()) => self.won(version + 1),
            // The next look shows who has won.
            Err(KVError::Maybe) if !is_repeated => Step::Again,
            // Somebody else was faster, or the puts do not get through.
            Err(KVError::Maybe | KVError::Version | KVError::NoKey) => Step::Occupied { value, version },
        }
    }

    /// Waits before the next look. The pauses grow and are random, so that waiters do not return at the same time.
    pub(super) async fn pause(&mut self) {
        tokio::time::sleep(BACKOFF.delay(self.pauses)).await;
        self.pauses = self.pauses.saturating_add(1);
    }

    /// Ensures that this attempt neither holds the lock nor takes it later. Returns whether that is certain.
    pub(super) async fn withdraw(mut self) -> bool {
        let withdrawn = tokio::time::timeout(WITHDRAW_TIME, self.settle()).await.is_ok();
        // Keeps `drop` from starting a task that would try the same again.
        self.pending = None;
        withdrawn
    }

    /// Ensures that no unanswered put of this attempt holds the lock or takes it later. Tries without a time limit.
    ///
    /// Those puts can only be refused once the key is past version `pending`. So a key that is still free at that
    /// version is written once more, and stays free. If one of them has taken the lock, this frees it.
    async fn settle(&mut self) {
        while let Some(pending) = self.pending {
            let (value, version) = match self.kv.get(&self.name).await {
                Ok(found) => found,
                Err(KVError::NoKey) => (String::new(), 0),
                Err(KVError::Version | KVError::Maybe) => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            let is_own = value == self.value;
            // A lower version counts too: the server has restarted without its keys, and the puts to it are lost.
            let is_past = !is_own && version != pending;
            if is_past {
                self.pending = None;
                return;
            }
            // Any other value belongs to somebody else, and must not be overwritten.
            if is_own || value.is_empty() {
                let freed = self.kv.put(&self.name, "", version).await;
                if freed.is_ok() {
                    self.pending = None;
                    return;
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Ends the attempt. All its other puts were for earlier versions, and can only be refused.
    fn won(&mut self, version: Version) -> Step {
        self.pending = None;
        Step::Won(version)
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        // An unanswered put could take the lock for nobody. `drop` cannot wait, so a background task settles it with a
        // copy of this attempt. The copy has `is_abandoned`, so that its own drop starts no further task.
        if self.pending.is_none() || self.is_abandoned {
            return;
        }
        // The caller has stopped waiting. Without a runtime, no put is under way either.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let mut abandoned = Self {
                kv: self.kv.clone(),
                name: std::mem::take(&mut self.name),
                value: std::mem::take(&mut self.value),
                pending: self.pending.take(),
                pauses: self.pauses,
                is_abandoned: true,
            };
            runtime.spawn(async move {
                let settled = tokio::time::timeout(WITHDRAW_TIME, abandoned.settle()).await;
                abandoned.pending = None;
                if settled.is_err() {
                    let name = traitwire::log::Excerpt(&abandoned.name);
                    tracing::warn!("an abandoned attempt may still hold the lock `{name}`");
                }
            });
        }
    }
}
