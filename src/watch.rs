//! Answers watchers from the changes that a node keeps.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};
use traitwire::codegen::StreamMemory;
use traitwire::stream::{ItemSender, RpcStream};
use traitwire::{RpcError, RpcResult};
pub use traitwire_raft::WatchPermit;

use crate::rules;
use crate::services::kv::KeyRange;
use crate::services::watch::{Change, ChangeKind, Changes, KvWatch, check_ranges, future_revision};
use crate::state::key_set::KeySet;
use crate::state::{Events, KvState, Page, View, Watcher};
use crate::store::Found;

/// After a look at the changes, further ones are gathered for this long, so that the watchers of a busy store cost
/// little.
const GATHER_TIME: Duration = Duration::from_millis(2);

/// The same for each watcher of these changes. Each report takes a few system calls, whatever its size, so that many
/// watchers need fewer and larger ones.
const GATHER_TIME_EACH: Duration = Duration::from_micros(100);

/// The upper limit of that time, however many watchers there are.
const GATHER_TIME_MAX: Duration = Duration::from_millis(15);

/// How often a watcher without changes learns the current revision, so that it can continue from there.
const PROGRESS_TIME: Duration = Duration::from_secs(10);

/// While other keys change fast, it learns the revision sooner, but at most once in this time.
const PROGRESS_TIME_MIN: Duration = Duration::from_millis(250);

/// A report of current keys ends with the key that brings it to this size.
const INITIAL_BYTES: usize = 64 << 10;

/// A report has all changes of a revision, and is encoded without a pause. With more keys and values than this, that
/// would delay the heartbeats of a node.
const REPORT_BYTES_MAX: usize = 16 << 20;

/// Reads the state of a node.
#[traitwire::async_trait]
pub trait ReadState: Send + Sync + 'static {
    /// Calls `look` with the state and its revision.
    fn read(&self, look: &mut dyn FnMut(u64, &KvState));

    /// Calls `look` with the state and its revision, or does nothing while the state is being restored.
    fn try_read(&self, look: &mut dyn FnMut(u64, &KvState)) {
        self.read(look);
    }

    /// Tries to bring the state up to every command acknowledged before this call, and returns whether it has. A server
    /// without replication is never behind.
    async fn catch_up(&self) -> bool {
        true
    }

    /// Completes once the state may be out of date, with the error that ends its watches. That of a server without
    /// replication never is.
    async fn outdated(&self) -> RpcError {
        std::future::pending().await
    }

    /// The revision of the state; 0 while it is being restored.
    fn revision(&self) -> u64 {
        let mut revision = 0;
        self.try_read(&mut |current, _| revision = current);
        revision
    }
}

/// Whether the store has reached a revision, which a caller may have learned from another node. A node that is behind
/// it first tries to catch up with the leader. Fails if it cannot, and so does not know the answer.
pub(crate) async fn reaches(node: &dyn ReadState, revision: u64) -> RpcResult<bool> {
    if revision <= node.revision() {
        return Ok(true);
    }
    let is_current = node.catch_up().await;
    let is_reached = revision <= node.revision();
    if is_reached || is_current {
        return Ok(is_reached);
    }
    Err(RpcError::unavailable(format!("this node has not reached revision {revision}")).not_executed())
}

/// Waits until a node has every command that was acknowledged before this call.
pub(crate) async fn catch_up(node: &dyn ReadState) -> RpcResult<()> {
    let is_current = node.catch_up().await;
    if !is_current {
        return Err(RpcError::unavailable("this node cannot confirm that it is current").not_executed());
    }
    Ok(())
}

/// The watching part of a node.
pub struct Watching<S> {
    node: Arc<S>,
    events: Arc<Events>,
}

impl<S: ReadState> Watching<S> {
    /// Watches the keys of this node.
    pub fn new(node: Arc<S>) -> Self {
        let mut events = None;
        node.read(&mut |_, state| events = Some(state.events().clone()));
        Self { node, events: events.unwrap_or_default() }
    }

    /// Waits until the node has the revision `after`, or without one, until it is up to date. Fails if the store has
    /// not reached that revision, or the changes after it are no longer kept.
    async fn prepare(&self, after: Option<u64>) -> RpcResult<()> {
        let Some(after) = after else { return catch_up(&*self.node).await };
        if !reaches(&*self.node, after).await? {
            return Err(future_revision(after, self.node.revision()));
        }
        self.events.check(after)
    }

    /// Reports the current keys, and returns their revision.
    async fn report_current(&self, ranges: &[KeyRange], items: &ItemSender<Changes>) -> RpcResult<u64> {
        // `None` if the keys are too large for one report. Otherwise they are copied while the state is locked.
        let few = look(&*self.node, |revision, state| {
            let keys = state.few_keys(ranges, INITIAL_BYTES)?;
            let changes: Vec<_> = keys.into_iter().map(|(key, found)| current_key(key, found)).collect();
            Some((revision, changes))
        })?;
        let Some((revision, changes)) = few else { return self.report_many(ranges, items).await };
        items.hand_over(Changes { revision: Some(revision), restart: true, changes: changes.into() }).await?;
        Ok(revision)
    }

    /// Reports more current keys than fit into one report, and returns their revision. It reads them from a frozen copy
    /// of the store, so that commands can continue.
    async fn report_many(&self, ranges: &[KeyRange], items: &ItemSender<Changes>) -> RpcResult<u64> {
        // A node allows only a few copies. This waits for a place, and `begin` then makes the copy.
        let begin = self.events.scan().await?;
        let (revision, scan) = look(&*self.node, |revision, state| (revision, begin(state.store(), revision)))?;
        let keys = KeySet::new(ranges);
        // Only the first report has `restart`, and only the last one a revision.
        let mut restart = true;
        let mut changes = Vec::new();
        let mut bytes = 0;
        while let Some(part) = scan.next_part()? {
            for (key, found) in part.entries().filter(|(key, _)| keys.contains(key)) {
                bytes += key.len() + found.value.len();
                changes.push(current_key(key, found));
                if bytes >= INITIAL_BYTES {
                    let changes = std::mem::take(&mut changes).into();
                    items.hand_over(Changes { revision: None, restart, changes }).await?;
                    restart = false;
                    bytes = 0;
                }
            }
            // The node does other work between parts.
            tokio::task::yield_now().await;
        }
        // The place of the copy is given back first, because the last report may wait for a slow caller.
        drop(scan);
        items.hand_over(Changes { revision: Some(revision), restart, changes: changes.into() }).await?;
        Ok(revision)
    }

    /// Sends the whole stream of one watch: the current keys or revision unless it has an `after`, then the changes.
    async fn report(self, view: View, after: Option<u64>, initial: bool, items: ItemSender<Changes>) -> RpcResult<()> {
        let revision = match after {
            Some(after) => after,
            None if initial => self.report_current(&view.ranges, &items).await?,
            None => {
                let revision = look(&*self.node, |revision, _| revision)?;
                items.hand_over(Changes { revision: Some(revision), ..Changes::default() }).await?;
                revision
            }
        };
        let revision = rules::watch_begins_after(revision, || self.node.revision());
        // A report is copied several times on its way out, so it must not be larger than what a stream may keep.
        let report_bytes_max = REPORT_BYTES_MAX.min(StreamMemory::shared().bytes_max());
        let watcher = self.events.watch(view, revision)?.with_page_bytes_max(report_bytes_max);
        self.follow(&watcher, &items).await
    }

    /// Sends the watcher's changes to `items`, and while there are none, the current revision now and then.
    ///
    /// It returns only with an error: the caller has gone, changes are no longer kept, or the state of the node may be
    /// stale. In that case, a last report gives the caller the revision from which it can resume at another node.
    async fn follow(&self, watcher: &Watcher, items: &ItemSender<Changes>) -> RpcResult<()> {
        let mut outdated = self.node.outdated();
        // Fires after many new changes. An idle watcher then reports the revision early.
        let mut progress = self.events.progress();
        let mut reported_at = Instant::now();
        // Whether the next round reports the revision even if there are no changes.
        let mut is_progress_due = false;
        // Set once the node may be stale. One more round then sends the last report.
        let mut closing_error = None;
        loop {
            let looked_at = Instant::now();
            // An idle report names the node's revision, which may be past the last change of any key. It is read before
            // the page, so that an empty page proves that nothing up to it was missed. The 0 is never used.
            let current = if is_progress_due { self.node.revision() } else { 0 };
            let Page { changes, revision, is_full, watchers } = watcher.next_page()?;
            let is_idle = changes.is_empty();
            if is_progress_due || !is_idle {
                is_progress_due = false;
                let revision = if is_idle { revision.max(current) } else { revision };
                progress.mark_unchanged();
                items.hand_over(Changes { revision: Some(revision), restart: false, changes }).await?;
                reported_at = Instant::now();
            }
            if let Some(error) = closing_error {
                return Err(error);
            }
            // An idle watcher waits for a change. A busy one lets changes gather, unless a full page suggests a
            // backlog.
            let wait = async {
                if is_idle {
                    tokio::select! {
                        biased;
                        () = watcher.changed() => {}
                        () = progress_is_due(&mut progress, reported_at) => is_progress_due = true,
                    }
                } else if !is_full {
                    sleep_until(looked_at + gather_time(watchers)).await;
                }
            };
            closing_error = tokio::select! {
                biased;
                error = &mut outdated => Some(error),
                () = wait => None,
            };
            if closing_error.is_some() {
                is_progress_due = true;
            }
        }
    }
}

/// How long changes that wake this many watchers are gathered: 2 ms for up to 20 watchers, 10 ms for 100, and 15 ms
/// from 150 on.
fn gather_time(watchers: usize) -> Duration {
    let watchers = u32::try_from(watchers).unwrap_or(u32::MAX);
    GATHER_TIME_EACH.saturating_mul(watchers).clamp(GATHER_TIME, GATHER_TIME_MAX)
}

/// Waits until an idle watcher should learn the revision again: `PROGRESS_TIME` after its last report at `reported`, or
/// as early as `PROGRESS_TIME_MIN` after it if `progress` signals that other keys have changed much.
async fn progress_is_due(progress: &mut watch::Receiver<()>, reported: Instant) {
    let much_has_changed = async {
        // This cannot fail, because the events outlive their watchers.
        let _ = progress.changed().await;
        // The sleep is cancelled if the watcher is woken for another reason. The next wait must still see the change.
        progress.mark_changed();
        sleep_until(reported + PROGRESS_TIME_MIN).await;
    };
    // Progress is due either way.
    let _ = timeout_at(reported + PROGRESS_TIME, much_has_changed).await;
}

/// Calls `look` with the revision and the state of a node. Fails while the state is being restored.
pub(crate) fn look<T>(node: &dyn ReadState, look: impl FnOnce(u64, &KvState) -> T) -> RpcResult<T> {
    // `try_read` takes an `FnMut`, which can call an `FnOnce` only by taking it out of an option.
    let mut look = Some(look);
    let mut seen = None;
    node.try_read(&mut |revision, state| seen = look.take().map(|look| look(revision, state)));
    seen.ok_or_else(|| RpcError::unavailable("this node is restoring its state").not_executed())
}

/// An existing key, reported as the put that wrote it.
fn current_key(key: &str, Found { value, version, revision }: Found<'_>) -> Change {
    let key = key.to_owned();
    let value = Some(value.to_owned());
    Change { revision, kind: ChangeKind::Put, key, value, version, previous: None }
}

#[traitwire::service]
impl<S: ReadState> KvWatch for Watching<S> {
    async fn watch(
        &self,
        ranges: Vec<KeyRange>,
        after: Option<u64>,
        initial: bool,
        previous: bool,
    ) -> RpcResult<RpcStream<Changes>> {
        check_ranges(&ranges)?;
        // The node must have caught up before the stream begins. One that may be stale refuses the watch.
        tokio::select! {
            biased;
            error = self.node.outdated() => return Err(error),
            ready = self.prepare(after) => ready?,
        }
        let watching = Self { node: self.node.clone(), events: self.events.clone() };
        // If the call has a permit to watch, the stream fails once that is revoked.
        Ok(WatchPermit::generate(move |items: ItemSender<Changes>| {
            watching.report(View { ranges, previous }, after, initial, items)
        }))
    }
}

impl<S> fmt::Debug for Watching<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watching").field("events", &self.events).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Restoring;

    impl ReadState for Restoring {
        fn read(&self, _: &mut dyn FnMut(u64, &KvState)) {
            panic!("this would block the node's thread");
        }

        fn try_read(&self, _: &mut dyn FnMut(u64, &KvState)) {}
    }

    #[tokio::test]
    async fn a_watch_does_not_wait_for_a_restore() {
        use traitwire::stream::StreamExt;
        let watching = Watching { node: Arc::new(Restoring), events: Arc::default() };
        for initial in [false, true] {
            let mut reports = watching.watch(Vec::new(), None, initial, false).await.unwrap();
            assert_eq!(reports.next().await.unwrap().unwrap_err().code(), traitwire::Code::Unavailable);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_watcher_of_quiet_keys_learns_the_revision_early_only_if_much_has_changed() {
        use traitwire::stream::StreamExt;
        let server = Arc::new(crate::kv_single::server::SingleKvServer::new());
        let kv = crate::services::kv::KvStub::new(server.client());
        let quiet = vec![KeyRange::with_prefix("quiet/")];
        let mut reports = Watching::new(server).watch(quiet, None, false, false).await.unwrap();
        reports.next().await.unwrap().unwrap();
        for (key, bytes, is_early) in [("small", 1, false), ("large", 500_000, true)] {
            let began = Instant::now();
            let write = async {
                for version in 0..6 {
                    kv.put(key, &"v".repeat(bytes), version, None, None).await.unwrap();
                }
            };
            assert!(tokio::join!(reports.next(), write).0.unwrap().unwrap().changes.is_empty());
            assert_eq!(began.elapsed() < PROGRESS_TIME / 2, is_early, "{key}");
        }
    }
}
