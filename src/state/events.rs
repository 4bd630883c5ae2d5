//! The latest changes, for watchers. Each node keeps them as it keeps the events of any service, but outside its
//! snapshots, and each watcher sees only those of its keys.
//!
//! They do not pass through `cx.emit`, which would encode each put as JSON and keep it in snapshots.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Weak};

use tokio::sync::watch;
use traitwire::stream::Shared;
use traitwire::sync::Mutex;
use traitwire::{Code, RpcError, RpcResult};
use traitwire_raft::rsm::{EventLog, events_gone, is_short_of_memory};

use super::change::{Event, Head};
use super::json_size::json_bytes;
use super::key_set::{ChangedKeys, KeySet};
use super::scans::{Scan, Scans};
use super::watchers::{Inbox, Watchers};
use crate::rules;
use crate::services::kv::KeyRange;
use crate::services::watch::Change;
use crate::store::Store;

/// The bytes of all changes that are kept. The oldest ones make room for new ones, and the newest revision always
/// stays.
pub const KEPT_BYTES_MAX: usize = 16 << 20;

/// A larger revision keeps only those previous values that a watcher waits for, so that it displaces little.
const REVISION_BYTES_MAX: usize = KEPT_BYTES_MAX / 2;

/// After this many bytes of changes, watchers of other keys learn the current revision. Otherwise their last revision
/// would soon be older than all kept changes, and they could not resume after a broken connection.
const PROGRESS_BYTES: usize = KEPT_BYTES_MAX / 4;

/// A page ends after the revision with which it reaches this size.
const PAGE_BYTES: usize = 64 << 10;

/// How many pages are kept for other watchers with the same view, and how large they may be together. The newest one
/// is kept whatever its size, since all watchers of a change ask for the same.
const SHARED_PAGES_MAX: usize = 32;
const SHARED_BYTES_MAX: usize = 2 * SHARED_PAGES_MAX * PAGE_BYTES;

/// The latest changes.
#[derive(Default)]
pub struct Events {
    ring: Mutex<Ring>,
    /// Changes after each [`PROGRESS_BYTES`].
    progress: watch::Sender<()>,
    scans: Scans,
}

/// A watcher of some keys.
#[derive(Debug)]
pub struct Watcher {
    events: Arc<Events>,
    view: Arc<Filter>,
    inbox: Arc<Inbox>,
    page_bytes_max: usize,
}

/// What a watcher sees of the changes.
#[derive(Debug, Default, PartialEq)]
pub struct View {
    /// The keys in any of these; all keys if there are none.
    pub ranges: Vec<KeyRange>,
    /// The values before the changes, too.
    pub previous: bool,
}

/// A [`View`] in the form in which it is applied.
#[derive(Debug, PartialEq)]
struct Filter {
    keys: Arc<KeySet>,
    previous: bool,
}

/// The kept changes and their watchers, under one lock.
#[derive(Default)]
struct Ring {
    log: EventLog<Head>,
    /// The bytes of the changes since the last notice of progress.
    unannounced_bytes: usize,
    watchers: Watchers,
    /// The views of those that want previous values.
    with_previous: Vec<Arc<Filter>>,
    /// The latest pages, so that watchers with the same view share them.
    pages: VecDeque<SharedPage>,
}

/// A page that other watchers with the same view can reuse.
struct SharedPage {
    /// The revision of its first change.
    first: u64,
    /// Weak, because a view can be large, and is charged only to its watcher.
    view: Weak<Filter>,
    bytes: usize,
    page: Page,
}

/// Changes after a revision.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Page {
    /// Those that the watcher sees.
    pub changes: Shared<Vec<Change>>,
    /// The watcher has seen everything up to this revision.
    pub revision: u64,
    /// Whether the page is full, so that more changes may be there already.
    pub is_full: bool,
    /// How many watchers the same changes wake.
    pub watchers: usize,
}

impl Events {
    /// Moves all changes of one revision out of `changes` into the log, and wakes their watchers. It does so under one
    /// lock, so that nobody sees a part of them. The caller adds revisions in order.
    ///
    /// The oldest changes are dropped to make room. To displace fewer of them, a very large revision keeps only the
    /// previous values that a watcher has asked for.
    pub(super) fn add(&self, changes: &mut Vec<Event>) {
        let Some(&Event { revision, .. }) = changes.first() else { return };
        let mut ring = self.ring.lock();
        if changes.iter().map(Event::bytes).sum::<usize>() > REVISION_BYTES_MAX {
            ring.drop_unwanted_previous(changes);
        }
        ring.watchers.notify(changes.iter().map(Event::key), revision);
        for event in changes.drain(..) {
            ring.unannounced_bytes += event.bytes();
            ring.log.push(event.revision, event.head, event.text);
        }
        ring.log.trim(KEPT_BYTES_MAX);
        self.scans.end_newer_if(is_short_of_memory);
        if ring.unannounced_bytes >= PROGRESS_BYTES {
            ring.unannounced_bytes = 0;
            // Idle watchers report the revision now. Scans whose later changes are no longer all kept are ended.
            self.progress.send_replace(());
            self.scans.end_before(ring.log.complete_after());
        }
    }

    /// Changes whenever a good part of the kept changes has been replaced.
    pub(crate) fn progress(&self) -> watch::Receiver<()> {
        self.progress.subscribe()
    }

    /// Waits until there is room for another scan of all keys. The returned function begins it, given the store and its
    /// revision.
    pub(crate) async fn scan(&self) -> RpcResult<impl FnOnce(&Store, u64) -> Scan> {
        self.scans.admit().await
    }

    /// Forgets all changes, because the state was replaced by that of `revision`. Wakes all watchers, so that those who
    /// have missed changes fail, and ends the scans of earlier revisions.
    pub(crate) fn restart(&self, revision: u64) {
        let mut ring = self.ring.lock();
        ring.log = EventLog::beginning_at(rules::changes_are_complete_after(revision));
        ring.pages.clear();
        ring.watchers.wake_all();
        self.scans.end_before(revision);
    }

    /// Watches what `view` shows, after a revision.
    ///
    /// # Errors
    /// If the changes after that revision are no longer all there.
    pub fn watch(self: &Arc<Self>, view: View, after: u64) -> RpcResult<Watcher> {
        // A new inbox starts out notified, so that the watcher first reads the changes that are already kept.
        let inbox = Inbox::after(after);
        let view = Arc::new(Filter { keys: Arc::new(KeySet::new(&view.ranges)), previous: view.previous });
        let mut ring = self.ring.lock();
        ring.check(after)?;
        ring.watchers.add(&view.keys, &inbox);
        if view.previous {
            ring.with_previous.push(view.clone());
        }
        Ok(Watcher { events: self.clone(), view, inbox, page_bytes_max: usize::MAX })
    }

    /// Fails if the changes after a revision are no longer all there.
    ///
    /// # Errors
    /// `out_of_range`, with the oldest revision that is possible.
    pub fn check(&self, after: u64) -> RpcResult<()> {
        self.ring.lock().check(after)
    }
}

impl Ring {
    /// Drops the previous values of the keys whose watchers have not asked for them.
    #[cold]
    fn drop_unwanted_previous(&self, changes: &mut [Event]) {
        let asked_for = self.with_previous.iter().map(|view| &*view.keys);
        let wanted = ChangedKeys::new(changes.iter().map(Event::key)).within(asked_for);
        let is_wanted: Vec<_> = changes.iter().map(|event| wanted.has_key(event.key().as_bytes())).collect();
        for (event, _) in changes.iter_mut().zip(is_wanted).filter(|(_, is_wanted)| !is_wanted) {
            event.drop_previous();
        }
    }

    /// Fails if the changes after a revision are no longer all there.
    fn check(&self, revision: u64) -> RpcResult<()> {
        let oldest = self.log.complete_after();
        if revision >= oldest { Ok(()) } else { Err(gone(revision, oldest)) }
    }

    /// The changes of this revision and of later ones.
    fn since(&self, revision: u64) -> impl Iterator<Item = Event<&str>> {
        self.log.since(revision).map(|(revision, head, text)| Event { revision, head, text })
    }
}

/// The error for a watch after `revision`, if watches can begin only after `oldest`.
fn gone(revision: u64, oldest: u64) -> RpcError {
    events_gone("changes", [revision, oldest], "begin again with `initial`")
}

/// The error for a watcher that cannot be given the changes of `revision`. Another attempt would fail too.
fn too_large(revision: u64, bytes_max: usize, has_previous: bool) -> RpcError {
    let other_way = if has_previous { ", or watch without `previous`" } else { "" };
    let message = format!(
        "the changes of revision {revision} have more than {bytes_max} bytes, the limit of this node: begin again with \
         `initial`{other_way}"
    );
    RpcError::new(Code::OutOfRange, message)
}

impl Watcher {
    /// Makes the watcher fail at a revision whose changes have more than `bytes`, since a page has them all.
    pub(crate) fn with_page_bytes_max(mut self, bytes: usize) -> Self {
        self.page_bytes_max = bytes;
        self
    }

    /// Completes once there may be a new change.
    pub async fn changed(&self) {
        self.inbox.changed.notified().await;
    }

    /// The next page of changes that this watcher has not had yet, which then count as delivered. It never waits:
    /// without such changes, the page is empty and only has a revision.
    ///
    /// # Errors
    /// If they are no longer all there.
    pub fn next_page(&self) -> RpcResult<Page> {
        let Self { events, view, inbox, page_bytes_max } = self;
        let mut ring = events.ring.lock();
        // The inbox has the revision of the first change that the watcher may have missed, and is empty afterwards.
        let page = match inbox.take() {
            Some(first) => {
                // Changes of other keys may be gone; this one must be there.
                ring.check(first - 1)?;
                ring.page(view, first, *page_bytes_max)?
            }
            None => None,
        };
        // Without a change of its keys, the watcher has seen everything up to the last revision.
        let page = page.unwrap_or_else(|| Page { revision: ring.log.last().max(inbox.seen()), ..Page::default() });
        inbox.set_seen(page.revision);
        // Later changes have no notice in the inbox any more, so the watcher must look again.
        if page.revision < ring.log.last() {
            inbox.notify_of_unseen();
        }
        Ok(page)
    }
}

impl Filter {
    fn shows(&self, event: &Event<&str>) -> bool {
        self.keys.contains(event.key())
    }
}

impl Ring {
    /// The page that begins with the first change that `view` shows at revision `first` or later; `None` if there is no
    /// such change. The page is cached if it has several watchers. Fails if the view needs a previous value that was
    /// freed, or if the page would have more than `bytes_max`.
    fn page(&mut self, view: &Arc<Filter>, first: u64, bytes_max: usize) -> RpcResult<Option<Page>> {
        let Some(Event { revision: first, .. }) = self.since(first).find(|event| view.shows(event)) else {
            return Ok(None);
        };
        let is_same_view =
            |other: &Weak<Filter>| other.upgrade().is_some_and(|other| Arc::ptr_eq(&other, view) || other == *view);
        let shared = self.pages.iter().find(|shared| shared.first == first && is_same_view(&shared.view));
        if let Some(SharedPage { page, .. }) = shared {
            return Ok(Some(page.clone()));
        }
        // The number of watchers of the most watched of these ranges, including this one.
        let watchers = self.watchers.count(&view.keys);
        let mut changes = Vec::new();
        let mut bytes = 0;
        // This differs from `bytes` by escapes, and by previous values that the view leaves out.
        let mut copied_bytes = 0;
        let mut page = Page { revision: first, watchers, ..Page::default() };
        for event in self.since(first) {
            page.is_full = rules::page_ends(bytes, PAGE_BYTES, event.revision > page.revision);
            if page.is_full {
                break;
            }
            page.revision = event.revision;
            if view.shows(&event) {
                if view.previous && event.lacks_previous() {
                    return Err(gone(first - 1, event.revision));
                }
                bytes += event.bytes();
                let change = event.change(view.previous);
                let texts = [Some(&change.key), change.value.as_ref(), change.previous.as_ref()];
                copied_bytes += texts.into_iter().flatten().map(|text| json_bytes(text)).sum::<u64>();
                if copied_bytes > bytes_max as u64 {
                    return Err(too_large(event.revision, bytes_max, view.previous));
                }
                changes.push(change);
            }
        }
        page.changes = changes.into();
        if watchers > 1 {
            self.share(SharedPage { first, view: Arc::downgrade(view), bytes, page: page.clone() });
        }
        Ok(Some(page))
    }

    /// Keeps a page for other watchers, and drops the oldest ones that no longer fit beside it.
    fn share(&mut self, page: SharedPage) {
        let mut total_bytes = page.bytes;
        let fitting = self.pages.iter().take(SHARED_PAGES_MAX - 1).take_while(|older| {
            total_bytes += older.bytes;
            total_bytes <= SHARED_BYTES_MAX
        });
        self.pages.truncate(fitting.count());
        self.pages.push_front(page);
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let mut ring = self.events.ring.lock();
        ring.watchers.remove(&self.view.keys, &self.inbox);
        if self.view.previous {
            ring.with_previous.retain(|view| !Arc::ptr_eq(view, &self.view));
        }
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").field("bytes", &self.ring.lock().log.bytes()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only(range: KeyRange) -> View {
        View { ranges: vec![range], ..View::default() }
    }

    fn nothing_up_to(revision: u64) -> Page {
        Page { revision, ..Page::default() }
    }

    #[test]
    fn changes_are_complete_or_refused() {
        let events = Arc::new(Events::default());
        events.restart(5);
        assert_eq!(events.watch(View::default(), 4).unwrap_err().code(), Code::OutOfRange);
        let [all, ahead] = [5, 9].map(|after| events.watch(View::default(), after).unwrap());
        assert_eq!(ahead.next_page(), Ok(nothing_up_to(9)));
        let some = events.watch(only(KeyRange::with_prefix("a/")), 5).unwrap();
        for revision in 6..100 {
            let changed = Event::new(revision, &format!("a/{revision}"), 1, Some("v"), None);
            events.add(&mut vec![changed, Event::new(revision, "b", 0, None, Some("old"))]);
        }
        let seen = some.next_page().unwrap();
        assert!(seen.changes.iter().map(|change| change.revision).eq(6..100));
        assert_eq!((seen.revision, seen.is_full), (99, false));
        assert_eq!(all.next_page().unwrap().changes.len(), 2 * 94);
        assert_eq!(events.watch(View::default(), 98).unwrap().next_page().unwrap().changes.len(), 2);
        // The state was replaced by a later one, and nobody knows what lies between.
        events.restart(200);
        assert_eq!(some.next_page().unwrap_err().code(), Code::OutOfRange);
    }

    #[test]
    fn watchers_with_the_same_view_share_their_pages() {
        let events = Arc::new(Events::default());
        let view = || only(KeyRange::with_prefix("a/"));
        let with_previous = View { previous: true, ..view() };
        let [one, late, other] = [view(), view(), with_previous].map(|view| events.watch(view, 0).unwrap());
        let put = |revision, key| events.add(&mut vec![Event::new(revision, key, 2, Some("new"), Some("old"))]);
        put(1, "b");
        put(2, "a/1");
        let first = one.next_page().unwrap();
        put(3, "a/2");
        let same = late.next_page().unwrap();
        assert!(std::ptr::eq(&*first.changes, &*same.changes) && first.changes.len() == 1);
        let both = other.next_page().unwrap();
        assert!(both.changes.iter().map(|change| change.previous.as_deref()).eq([Some("old"); 2]));
        for watcher in [one, late] {
            let page = watcher.next_page().unwrap();
            assert_eq!((page.changes.len(), page.changes[0].revision, page.revision), (1, 3, 3));
        }
    }

    #[test]
    fn large_pages_are_not_kept_for_others_and_a_watcher_fails_at_its_limit() {
        let events = Arc::new(Events::default());
        let watch = || events.watch(View::default(), 0).unwrap();
        let [reading, _other] = [watch(), watch()];
        let limited = watch().with_page_bytes_max(SHARED_BYTES_MAX / 2 - 1);
        let value = "v".repeat(SHARED_BYTES_MAX / 2);
        for revision in 1..=3 {
            events.add(&mut vec![Event::new(revision, "key", revision, Some(&value), None)]);
            if revision == 1 {
                assert_eq!(limited.next_page().unwrap_err().code(), Code::OutOfRange);
            }
            assert_eq!(reading.next_page().unwrap().revision, revision);
            assert_eq!(events.ring.lock().pages.len(), 1);
        }
    }

    #[test]
    fn a_revision_larger_than_the_history_reaches_every_current_watcher() {
        let events = Arc::new(Events::default());
        let with_previous = |key| View { previous: true, ..only(KeyRange::only(key)) };
        let views = [only(KeyRange::only("small")), View::default(), with_previous("big/0")];
        let [small, all, one] = views.map(|view| events.watch(view, 0).unwrap());
        let put = |revision| Event::new(revision, "small", revision, Some("v"), None);
        let old = "v".repeat(KEPT_BYTES_MAX / 5);
        let removed = (0..7).map(|key| Event::new(2, &format!("big/{key}"), 0, None, Some(&old)));
        events.add(&mut vec![put(1)]);
        events.add(&mut removed.chain([put(2)]).collect());
        events.add(&mut vec![put(3)]);
        assert!(small.next_page().unwrap().changes.iter().map(|change| change.revision).eq(1..=3));
        assert_eq!([(); 2].map(|()| all.next_page().unwrap().changes.len()), [9, 1]);
        assert!(one.next_page().unwrap().changes[0].previous.as_ref() == Some(&old));
        // A later watcher learns that the values are gone, and not that the keys had none.
        let late = events.watch(with_previous("big/1"), 0).unwrap();
        assert_eq!(late.next_page().unwrap_err().details()[0]["oldest"], 2);

        let everything = events.watch(View { previous: true, ..View::default() }, 3).unwrap();
        events.add(&mut (0..7).map(|key| Event::new(4, &format!("big/{key}"), 0, None, Some(&old))).collect());
        assert_eq!(everything.next_page().unwrap().changes.iter().filter(|it| it.previous.is_some()).count(), 7);
    }

    #[test]
    fn the_oldest_changes_make_room_and_pages_end_between_revisions() {
        let events = Arc::new(Events::default());
        let value = "v".repeat(PAGE_BYTES / 2);
        let last = 3 * (KEPT_BYTES_MAX / PAGE_BYTES) as u64;
        let [slow, idle] = ["a", "idle"].map(|key| events.watch(only(KeyRange::only(key)), 0).unwrap());
        for watcher in [&slow, &idle] {
            assert_eq!(watcher.next_page(), Ok(nothing_up_to(0)));
        }
        for revision in 1..=last {
            events.add(&mut ["a", "b"].map(|key| Event::new(revision, key, 1, Some(&value), None)).into());
        }
        assert!(events.ring.lock().log.bytes() <= KEPT_BYTES_MAX);
        assert_eq!(slow.next_page().unwrap_err().code(), Code::OutOfRange);
        // None of the changes that this watcher needs were dropped.
        assert_eq!(idle.next_page(), Ok(nothing_up_to(last)));
        let oldest = events.watch(View::default(), 1).unwrap_err().details()[0]["oldest"].as_u64().unwrap();
        let watcher = events.watch(View::default(), oldest).unwrap();
        let mut changes = 0;
        let end = loop {
            let page = watcher.next_page().unwrap();
            assert_eq!(page.changes.len() % 2, 0);
            changes += page.changes.len() as u64;
            if !page.is_full {
                break page.revision;
            }
        };
        assert_eq!((end, changes), (last, 2 * (last - oldest)));
    }
}
