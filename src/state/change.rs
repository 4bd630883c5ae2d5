//! A change of a key as an event. It has no JSON until a watcher wants it, so that puts cost little.

use traitwire::Version;
use traitwire_raft::rsm::EventLog;

use crate::services::watch::{Change, ChangeKind};

/// One command copies at most this much of the values that it replaces, twice what a watcher can be sent. It may delete
/// the whole store, which a node has neither the memory nor the time to copy.
const PREVIOUS_BYTES_MAX: usize = 32 << 20;

/// A change of a key.
#[derive(Debug)]
pub(super) struct Event<Text = String> {
    pub(super) revision: u64,
    pub(super) head: Head,
    /// The key, the value and the previous value, joined so that an event needs only one allocation.
    pub(super) text: Text,
}

/// The fixed-size part of an event. Its lengths say where the parts of the text end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    /// 0 if the key was removed.
    version: Version,
    key_bytes: u32,
    value_bytes: u32,
    previous: Previous,
}

/// What has become of the value before a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Previous {
    /// The key did not exist.
    Absent,
    /// It is at the end of the text.
    Kept,
    /// It was freed to save memory, so a watcher that wants it cannot continue.
    Dropped,
}

/// The changes of the command that is running.
#[derive(Debug, Default)]
pub(super) struct Changes {
    events: Vec<Event>,
    /// The length of the previous values among them.
    previous_bytes: usize,
}

impl Changes {
    /// Notes a change, as [`Event::new`] takes it.
    pub(super) fn push(
        &mut self,
        revision: u64,
        key: &str,
        version: Version,
        value: Option<&str>,
        previous: Option<&str>,
    ) {
        let previous_bytes = self.previous_bytes + previous.map_or(0, str::len);
        if previous_bytes <= PREVIOUS_BYTES_MAX {
            self.previous_bytes = previous_bytes;
            self.events.push(Event::new(revision, key, version, value, previous));
        } else {
            let mut event = Event::new(revision, key, version, value, Some(""));
            event.drop_previous();
            self.events.push(event);
        }
    }

    /// Ends the command. Its changes must be taken out of the list.
    pub(super) fn finish(&mut self) -> &mut Vec<Event> {
        self.previous_bytes = 0;
        &mut self.events
    }
}

impl Event {
    /// A change of a key, with its new value and the one before. Without a new one, it was removed.
    pub(super) fn new(revision: u64, key: &str, version: Version, value: Option<&str>, previous: Option<&str>) -> Self {
        let value = value.unwrap_or_default();
        let key_bytes = key.len() as u32;
        let value_bytes = value.len() as u32;
        let text = [key, value, previous.unwrap_or_default()].concat();
        let previous = if previous.is_some() { Previous::Kept } else { Previous::Absent };
        Self { revision, head: Head { version, key_bytes, value_bytes, previous }, text }
    }

    /// Frees the value before the change.
    pub(super) fn drop_previous(&mut self) {
        if self.head.previous == Previous::Kept {
            self.head.previous = Previous::Dropped;
            self.text.truncate((self.head.key_bytes + self.head.value_bytes) as usize);
            self.text.shrink_to_fit();
        }
    }
}

impl<Text: AsRef<str>> Event<Text> {
    /// Whether the key had a value before, which is no longer known.
    pub(super) fn lacks_previous(&self) -> bool {
        self.head.previous == Previous::Dropped
    }

    pub(super) fn key(&self) -> &str {
        &self.text.as_ref()[..self.head.key_bytes as usize]
    }

    /// The memory that it uses in a log.
    pub(super) fn bytes(&self) -> usize {
        EventLog::<Head>::OVERHEAD_BYTES + self.text.as_ref().len()
    }

    /// The event as it is reported to a watcher.
    pub(super) fn change(&self, with_previous: bool) -> Change {
        let Head { version, key_bytes, value_bytes, previous } = self.head;
        let (value, before) = self.text.as_ref()[key_bytes as usize..].split_at(value_bytes as usize);
        Change {
            revision: self.revision,
            kind: ChangeKind::from_version(version),
            key: self.key().to_owned(),
            value: (version > 0).then(|| value.to_owned()),
            version,
            previous: (with_previous && previous == Previous::Kept).then(|| before.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_command_copies_only_so_many_previous_values() {
        let half = "v".repeat(PREVIOUS_BYTES_MAX / 2);
        let mut changes = Changes::default();
        for revision in [1, 2] {
            for previous in [Some(&*half), Some(&*half), Some("v"), None] {
                changes.push(revision, "key", 1, Some("new"), previous);
            }
            let events = std::mem::take(changes.finish());
            assert!(events.iter().map(Event::lacks_previous).eq([false, false, true, false]));
            assert_eq!(events[2].change(false).value.as_deref(), Some("new"));
        }
    }
}
