//! The latest events of each stream, as the items that subscribers receive.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use traitwire::{Code, RpcError, RpcResult};

use crate::services::raft::Index;

/// How many bytes of its latest events a service keeps. No subscriber gets past a command that emits more.
pub const EVENT_BYTES_MAX: usize = 4 << 20;

/// About how much memory an item takes besides its text.
const OVERHEAD_BYTES: usize = 64;

/// How many items a subscriber takes at a time.
const PAGE_ITEMS: usize = 64;

#[derive(Clone, Default)]
pub(super) struct Events {
    /// Nothing is known of the events up to this revision.
    pub(super) beginning: Index,
    pub(super) streams: BTreeMap<String, Stream>,
}

#[derive(Clone, Default)]
pub(super) struct Stream {
    /// The revision of the last item that was dropped.
    pub(super) dropped: Index,
    /// One for each command that has emitted events.
    pub(super) items: VecDeque<(Index, Bytes)>,
    bytes: usize,
}

impl Events {
    pub(super) fn beginning_at(beginning: Index) -> Self {
        Self { beginning, streams: BTreeMap::new() }
    }

    /// Adds the events of a command, which are JSON.
    pub(super) fn add(&mut self, stream: &str, revision: Index, events: &[String]) {
        let item = format!(r#"{{"revision":{revision},"events":[{}]}}"#, events.join(","));
        let bytes = item.len();
        if bytes + OVERHEAD_BYTES > EVENT_BYTES_MAX {
            let problem = "the events of a command exceed the limit, so that subscribers get `out_of_range`";
            tracing::error!(stream, revision, bytes, limit = EVENT_BYTES_MAX, "{problem}");
        }
        self.streams.entry(stream.to_owned()).or_default().push(revision, item.into_boxed_str().into_boxed_bytes());
    }

    pub(super) fn after(&self, stream: &str, revision: Index) -> RpcResult<Vec<(Index, Bytes)>> {
        let stream = self.streams.get(stream);
        let oldest = self.beginning.max(stream.map_or(0, |stream| stream.dropped));
        if revision < oldest {
            let message = format!(
                "the events after revision {revision} are gone; those after {oldest} are still there: subscribe \
                 without `after`, and then read the state"
            );
            return Err(RpcError::new(Code::OutOfRange, message).with_detail(serde_json::json!({ "oldest": oldest })));
        }
        let Some(Stream { items, .. }) = stream else { return Ok(Vec::new()) };
        let first = items.partition_point(|(at, _)| *at <= revision);
        Ok(items.range(first..).take(PAGE_ITEMS).cloned().collect())
    }
}

impl Stream {
    pub(super) fn push(&mut self, revision: Index, item: Box<[u8]>) {
        self.bytes += OVERHEAD_BYTES + item.len();
        self.items.push_back((revision, item.into()));
        while self.bytes > EVENT_BYTES_MAX
            && let Some((revision, item)) = self.items.pop_front()
        {
            (self.dropped, self.bytes) = (revision, self.bytes - OVERHEAD_BYTES - item.len());
        }
    }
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
        assert_eq!([8, 9].map(|after| revisions(&events, "a", after)), [Err(Some(9)), Ok(vec![10, 11])]);
        events.add("a", 12, &["7".repeat(EVENT_BYTES_MAX)]);
        assert_eq!([11, 12].map(|after| revisions(&events, "a", after)), [Err(Some(12)), Ok(vec![])]);
        assert_eq!(revisions(&events, "b", 5), Ok(vec![6]), "another stream has its own room");
    }
}
