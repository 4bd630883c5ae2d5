//! The latest events of each stream, as the items that subscribers receive.

use std::collections::BTreeMap;

use bytes::Bytes;
use traitwire::RpcResult;

use super::log::{EventLog, events_gone};
use crate::services::raft::Index;

/// How many bytes of its latest events a service keeps. Those of its last command with events stay in any case.
pub const EVENT_BYTES_MAX: usize = 4 << 20;

/// How many items a subscriber takes at a time, and after how many bytes it takes no more.
const PAGE_ITEMS: usize = 64;
const PAGE_BYTES: usize = 16 << 10;

/// The latest events of all streams.
#[derive(Clone, Default)]
pub(in crate::rsm) struct Events {
    /// Nothing is known of the events up to this revision.
    pub(super) beginning: Index,
    /// The streams by name. Each has one item for each command that has emitted events, with its date as the head.
    pub(super) streams: BTreeMap<String, EventLog<DateMs>>,
}

/// A date in milliseconds since 1970, or [`NO_DATE`].
pub(super) type DateMs = u64;

/// The date of an item from a snapshot without dates.
pub(super) const NO_DATE: DateMs = 0;

/// The events of one command.
pub(in crate::rsm) struct CommandEvents<'a> {
    pub(in crate::rsm) stream: &'a str,
    pub(in crate::rsm) revision: Index,
    pub(in crate::rsm) date_ms: Option<u64>,
    /// The list of events, as JSON.
    pub(in crate::rsm) events: &'a str,
}

impl Events {
    pub(super) fn beginning_at(beginning: Index) -> Self {
        Self { beginning, streams: BTreeMap::new() }
    }

    /// Adds the events of a command, which are JSON, as one item. The oldest items of the stream make room for it.
    pub(super) fn add(&mut self, stream: &str, revision: Index, date_ms: DateMs, events: &[String]) {
        let log = match self.streams.get_mut(stream) {
            Some(log) => log,
            None => self.streams.entry(stream.to_owned()).or_insert(EventLog::beginning_at(self.beginning)),
        };
        log.push(revision, date_ms, item_json(revision, events));
        log.trim(EVENT_BYTES_MAX);
    }

    /// The next page of a stream's items after `revision`, each with its own revision.
    ///
    /// # Errors
    /// If some events after `revision` are gone.
    pub(super) fn after(&self, stream: &str, revision: Index) -> RpcResult<Vec<(Index, Bytes)>> {
        let log = self.streams.get(stream);
        // All events after this revision are still there. A stream without a log has had none since `beginning`.
        let oldest = log.map_or(self.beginning, EventLog::complete_after);
        if revision < oldest {
            return Err(events_gone(
                "events",
                [revision, oldest],
                "subscribe without `after`, and then read the state",
            ));
        }
        let Some(log) = log else { return Ok(Vec::new()) };
        let mut page = Vec::new();
        let mut page_bytes = 0;
        for (item_revision, _date_ms, item) in log.since(revision.saturating_add(1)).take(PAGE_ITEMS) {
            page_bytes += item.len();
            // A subscriber holds the rest of its page while it does not read, so a large item is alone on one.
            if page_bytes > PAGE_BYTES && !page.is_empty() {
                break;
            }
            page.push((item_revision, Bytes::copy_from_slice(item.as_bytes())));
        }
        Ok(page)
    }

    /// The items of all streams before a revision, newest first.
    pub(in crate::rsm) fn newest_before(&self, revision: Index) -> impl Iterator<Item = CommandEvents<'_>> {
        let mut before = revision;
        std::iter::from_fn(move || {
            let newest_of_each =
                self.streams.iter().filter_map(|(name, log)| Some((name, log.newest_before(before).next()?)));
            let (stream, (revision, date_ms, item)) = newest_of_each.max_by_key(|(_, (revision, ..))| *revision)?;
            before = revision;
            let date_ms = if date_ms == NO_DATE { None } else { Some(date_ms) };
            Some(CommandEvents { stream, revision, date_ms, events: events_in(item) })
        })
    }
}

/// The list of events in an item that [`item_json`] has written.
fn events_in(item: &str) -> &str {
    let events = item.split_once(r#","events":"#).and_then(|(_, rest)| rest.strip_suffix('}'));
    events.unwrap_or(item)
}

/// The item for the events of one command. It may be large, so its memory is reserved once, and never doubles.
pub(crate) fn item_json(revision: Index, events: &[String]) -> String {
    const FRAME_BYTES_MAX: usize = r#"{"revision":18446744073709551615,"events":[]}"#.len();
    let event_bytes: usize = events.iter().map(|event| event.len() + ",".len()).sum();
    let mut item = String::with_capacity(FRAME_BYTES_MAX + event_bytes);
    item.push_str(r#"{"revision":"#);
    item.push_str(itoa::Buffer::new().format(revision));
    item.push_str(r#","events":["#);
    for (position, event) in events.iter().enumerate() {
        if position > 0 {
            item.push(',');
        }
        item.push_str(event);
    }
    item + "]}"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_complete_or_refused() {
        let mut events = Events::beginning_at(5);
        let revisions = |events: &Events, stream, after| {
            let page = events.after(stream, after).map_err(|error| error.details()[0]["oldest"].as_u64());
            page.map(|page| page.into_iter().map(|(revision, _)| revision).collect::<Vec<_>>())
        };
        assert_eq!([4, 5].map(|after| revisions(&events, "a", after)), [Err(Some(5)), Ok(vec![])]);
        events.add("b", 6, 1_500, &["1".to_owned(), "2".to_owned()]);
        assert_eq!(events.after("b", 5).unwrap(), [(6, r#"{"revision":6,"events":[1,2]}"#.into())]);
        for revision in 7..12 {
            events.add("a", revision, NO_DATE, &["7".repeat(EVENT_BYTES_MAX / 3)]);
        }
        assert_eq!([8, 9].map(|after| revisions(&events, "a", after)), [Err(Some(9)), Ok(vec![10])]);
        events.add("a", 12, NO_DATE, &["7".repeat(EVENT_BYTES_MAX)]);
        assert_eq!([10, 11].map(|after| revisions(&events, "a", after)), [Err(Some(11)), Ok(vec![12])]);
        assert_eq!(revisions(&events, "b", 5), Ok(vec![6]), "another stream has its own room");
        let newest =
            |before| events.newest_before(before).map(|it| (it.stream, it.revision, it.date_ms)).collect::<Vec<_>>();
        assert_eq!(
            [newest(13), newest(12)],
            [vec![("a", 12, None), ("b", 6, Some(1_500))], vec![("b", 6, Some(1_500))]]
        );
        assert_eq!(events.newest_before(7).next().unwrap().events, "[1,2]");
    }
}
