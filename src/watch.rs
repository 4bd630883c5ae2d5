//! Answers watchers from the changes that a node keeps.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use traitwire::stream::{ItemSender, RpcStream};
use traitwire::{RpcError, RpcResult};
pub use traitwire_raft::WatchPermit;

use crate::rules;
use crate::services::kv::KeyRange;
use crate::services::watch::{Change, ChangeKind, Changes, KvWatch, check_ranges, future_revision};
use crate::state::{Events, KvState, Page, View};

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

/// A report of current keys ends with the key that brings it to this size.
const INITIAL_BYTES: usize = 64 << 10;

/// Reads the state of a node.
#[traitwire::async_trait]
pub trait ReadState: Send + Sync + 'static {
    /// Calls `look` with the state and its revision.
    fn read(&self, look: &mut dyn FnMut(u64, &KvState));

    /// Tries to bring the state up to every command acknowledged before this call, and returns whether it has. A server
    /// without replication is never behind.
    async fn catch_up(&self) -> bool {
        true
    }

    /// The revision of the state.
    fn revision(&self) -> u64 {
        let mut revision = 0;
        self.read(&mut |current, _| revision = current);
        revision
    }
}

/// Waits until a node has a revision that a caller may have learned from another one. Returns `false` if the store
/// has not reached it, and fails if the node cannot find that out.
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

    /// Reports the current keys, and returns their revision.
    async fn report_current(&self, ranges: &[KeyRange], items: &ItemSender<Changes>) -> RpcResult<u64> {
        let mut frozen = None;
        // The keys are frozen here, and read while commands continue.
        self.node.read(&mut |revision, state| frozen = Some((revision, state.store().freeze())));
        let Some((revision, parts)) = frozen else { return Err(RpcError::internal("the node has no state")) };
        let (mut restart, mut changes, mut bytes) = (true, Vec::new(), 0);
        for (number, part) in parts.enumerate() {
            // The node does other work between parts.
            if number > 0 {
                tokio::task::yield_now().await;
            }
            for (key, found) in part.entries() {
                if !KeyRange::any_contains(ranges, key) {
                    continue;
                }
                bytes += key.len() + found.value.len();
                changes.push(Change {
                    revision: found.revision,
                    kind: ChangeKind::Put,
                    key: key.to_owned(),
                    value: Some(found.value.to_owned()),
                    version: found.version,
                    previous: None,
                });
                if bytes >= INITIAL_BYTES {
                    let changes = std::mem::take(&mut changes).into();
                    items.send(Changes { revision: None, restart, changes }).await?;
                    (restart, bytes) = (false, 0);
                }
            }
        }
        items.send(Changes { revision: Some(revision), restart, changes: changes.into() }).await?;
        Ok(revision)
    }

    async fn report(self, view: View, after: Option<u64>, initial: bool, items: ItemSender<Changes>) -> RpcResult<()> {
        let revision = match after {
            Some(after) => after,
            None if initial => self.report_current(&view.ranges, &items).await?,
            None => {
                let revision = self.node.revision();
                items.send(Changes { revision: Some(revision), ..Changes::default() }).await?;
                revision
            }
        };
        let revision = if rules::watches_from_initial_read() { revision } else { self.node.revision() };
        let watcher = self.events.watch(view, revision)?;
        let mut reported = Instant::now();
        loop {
            let looked = Instant::now();
            let is_due = reported + PROGRESS_TIME <= looked;
            // All changes up to this revision are known by now.
            let current = if is_due { self.node.revision() } else { 0 };
            let Page { changes, revision, is_full, watchers } = watcher.next_page()?;
            if changes.is_empty() {
                if is_due {
                    let revision = Some(revision.max(current));
                    items.send(Changes { revision, ..Changes::default() }).await?;
                    reported = Instant::now();
                }
                tokio::select! {
                    () = watcher.changed() => {}
                    () = sleep_until(reported + PROGRESS_TIME) => {}
                }
                continue;
            }
            items.send(Changes { revision: Some(revision), restart: false, changes }).await?;
            reported = Instant::now();
            if !is_full {
                let each = GATHER_TIME_EACH.saturating_mul(u32::try_from(watchers).unwrap_or(u32::MAX));
                sleep_until(looked + each.clamp(GATHER_TIME, GATHER_TIME_MAX)).await;
            }
        }
    }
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
        if let Some(after) = after {
            if !reaches(&*self.node, after).await? {
                return Err(future_revision(after, self.node.revision()));
            }
            self.events.check(after)?;
        }
        let watching = Self { node: self.node.clone(), events: self.events.clone() };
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
