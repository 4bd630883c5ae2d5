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
const PAGE_BYTES: usize = 64 << 10;

/// The latest events of all streams.
#[derive(Clone, Default)]
pub(super) struct Events {
    /// Nothing is known of the events up to this revision.
    pub(super) beginning: Index,
    /// The streams by name. Each has one item for each command that has emitted events. An item is only a revision and
    /// its JSON, so the head that an `EventLog` keeps beside each text is `()`.
    pub(super) streams: BTreeMap<String, EventLog<()>>,
}

impl Events {
    pub(super) fn beginning_at(beginning: Index) -> Self {
        Self { beginning, streams: BTreeMap::new() }
    }

    /// Adds the events of a command, which are JSON, as one item. The oldest items of the stream make room for it.
    pub(super) fn add(&mut self, stream: &str, revision: Index, events: &[String]) {
        let log = self.streams.entry(stream.to_owned()).or_insert_with(|| EventLog::beginning_at(self.beginning));
        log.push(revision, (), item_json(revision, events));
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
        for (item_revision, (), item) in log.since(revision.saturating_add(1)).take(PAGE_ITEMS) {
            if page_bytes >= PAGE_BYTES {
                break;
            }
            page_bytes += item.len();
            page.push((item_revision, Bytes::copy_from_slice(item.as_bytes())));
        }
        Ok(page)
    }
}

/// The item for the events of one command. It may be large, so it is written once, into just enough memory.
pub(crate) fn item_json(revision: Index, events: &[String]) -> String {
    let mut item = format!(r#"{{"revision":{revision},"events":["#);
    // Each event is followed by a comma or by the closing bracket.
    item.reserve_exact(events.iter().map(|event| event.len() + 1).sum::<usize>() + "}".len());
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
        events.add("b", 6, &["1".to_owned(), "2".to_owned()]);
        assert_eq!(events.after("b", 5).unwrap(), [(6, r#"{"revision":6,"events":[1,2]}"#.into())]);
        for revision in 7..12 {
            events.add("a", revision, &["7".repeat(EVENT_BYTES_MAX / 3)]);
        }
        assert_eq!([8, 9].map(|after| revisions(&events, "a", after)), [Err(Some(9)), Ok(vec![10])]);
        events.add("a", 12, &["7".repeat(EVENT_BYTES_MAX)]);
        assert_eq!([10, 11].map(|after| revisions(&events, "a", after)), [Err(Some(11)), Ok(vec![12])]);
        assert_eq!(revisions(&events, "b", 5), Ok(vec![6]), "another stream has its own room");
    }
}
