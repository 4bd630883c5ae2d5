//! Timers and events in a snapshot.
//!
//! The head of the snapshot has an [`Outline`], and records follow it: the timers by time, those by date and the
//! failed ones, each in the order in which they run, and then the events.
//!
//! A record is a number and two texts, each text after its length. These three numbers have 8 bytes
//! (little-endian). A timer has its time, its key and its call; an item has its revision, its stream and its JSON.

use std::collections::BTreeMap;
use std::io::{self, Read};

use bytes::Buf;
use serde::{Deserialize, Serialize};

use super::Effects;
use super::events::Events;
use super::log::EventLog;
use super::timers::{Queue, Timers, Unrunnable};
use crate::bugs::effects::EffectBug;
use crate::rsm::InvalidInput;
use crate::services::raft::Index;

/// What the records are.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct Outline {
    timers: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    dated: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    failed: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    events: Option<EventsOutline>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct EventsOutline {
    items: u64,
    beginning: Index,
    /// The index of the snapshot. A restored backup gets another one, and its events belong to another cluster.
    end: Index,
    dropped: BTreeMap<String, Index>,
}

/// What a snapshot holds.
pub(in crate::rsm) struct Saved {
    timers: Timers,
    /// With the index of the snapshot.
    events: Option<(Index, Events)>,
}

impl Effects {
    /// The timers as they are now, and the events if `index` is that of the snapshot.
    pub(in crate::rsm) fn save(&self, index: Option<Index>) -> (Outline, impl Read + Send + use<>) {
        let (own, none) = (self.0.timers.lock(), Timers::default());
        // A snapshot includes the timers. The entries that have set them are gone with it.
        let own = if !EffectBug::SnapshotForgetsTimers.is_seeded() { &*own } else { &none };
        let [timed, dated, failed] = [Queue::Time, Queue::Date, Queue::Failed].map(|it| own.queue(it).len() as u64);
        let timers: Vec<_> = own.iter().cloned().collect();
        let events = index.map(|end| (end, self.0.events.lock().clone()));
        let outline = events.as_ref().map(|(end, Events { beginning, streams })| EventsOutline {
            items: streams.values().map(|stream| stream.since(0).len() as u64).sum(),
            beginning: *beginning,
            end: *end,
            dropped: streams.iter().map(|(name, stream)| (name.clone(), stream.complete_after())).collect(),
        });
        let outline = Outline { timers: timed, dated, failed, events: outline };
        let timers = timers.into_iter().map(|timer| record(timer.due_ms, timer.key(), timer.call().as_bytes()));
        let streams = events.into_iter().flat_map(|(_, events)| events.streams);
        let items = streams.flat_map(|(name, stream)| {
            stream.since(0).map(|(revision, (), item)| record(revision, &name, item.as_bytes())).collect::<Vec<_>>()
        });
        (outline, Records::new(timers.chain(items)))
    }

    /// Replaces everything by what the snapshot at `index` holds.
    pub(in crate::rsm) fn restore(&self, Saved { timers, events }: Saved, index: Index) {
        let _dropped_without_the_lock = self.change_timers(|own| std::mem::replace(own, timers));
        let mut events = match events {
            Some((end, events)) if end == index => events,
            Some(_) | None => Events::beginning_at(index),
        };
        // A node takes the events from a snapshot. Subscribers of other nodes may continue here.
        if EffectBug::EventsAreLost.is_seeded() {
            events = Events::default();
        }
        *self.0.events.lock() = events;
        self.0.emitted.send_replace(());
    }
}

impl Outline {
    pub(in crate::rsm) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Reads the records.
    pub(in crate::rsm) fn read(&self, snapshot: &mut dyn Read) -> io::Result<Saved> {
        let mut timers = Timers::default();
        for queue in self.queues() {
            let (due_ms, key, call) = read_record(snapshot)?;
            timers.set(&key, queue, due_ms, &call);
        }
        let Some(outline) = &self.events else { return Ok(Saved { timers, events: None }) };
        let mut events = Events::beginning_at(outline.beginning);
        for (name, dropped) in &outline.dropped {
            events.streams.insert(name.clone(), EventLog::beginning_at(*dropped));
        }
        for _ in 0..outline.items {
            let (revision, name, item) = read_record(snapshot)?;
            events.streams.entry(name).or_default().push(revision, (), item);
        }
        Ok(Saved { timers, events: Some((outline.end, events)) })
    }

    /// Checks the records, and keeps nothing.
    pub(in crate::rsm) fn skip(&self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.check(snapshot, |_| Ok(())).map(drop)
    }

    /// The same. The inner result says whether a program can run all timers.
    pub(in crate::rsm) fn check(
        &self,
        snapshot: &mut dyn Read,
        check_timer: fn(&str) -> Result<(), InvalidInput>,
    ) -> io::Result<Result<(), String>> {
        let mut unrunnable = Unrunnable::new(check_timer);
        self.queues().try_for_each(|_| read_record(snapshot).map(|(_, _, call)| unrunnable.check(&call)))?;
        let items = self.events.as_ref().map_or(0, |events| events.items);
        (0..items).try_for_each(|_| read_record(snapshot).map(drop))?;
        Ok(unrunnable.finish())
    }

    /// The queue of each timer among the records.
    fn queues(&self) -> impl Iterator<Item = Queue> {
        let counts = [(Queue::Time, self.timers), (Queue::Date, self.dated), (Queue::Failed, self.failed)];
        counts.into_iter().flat_map(|(queue, count)| (0..count).map(move |_| queue))
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

fn record(number: u64, name: &str, text: &[u8]) -> Vec<u8> {
    let [number, name_bytes, text_bytes] = [number, name.len() as u64, text.len() as u64].map(u64::to_le_bytes);
    [&number, &name_bytes, name.as_bytes(), &text_bytes, text].concat()
}

fn read_record(snapshot: &mut dyn Read) -> io::Result<(u64, String, String)> {
    Ok((read_number(snapshot)?, read_text(snapshot)?, read_text(snapshot)?))
}

fn read_number(snapshot: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    snapshot.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

fn read_text(snapshot: &mut dyn Read) -> io::Result<String> {
    let (length, mut text) = (read_number(snapshot)?, String::new());
    snapshot.take(length).read_to_string(&mut text)?;
    if text.len() as u64 == length { Ok(text) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Writes each record only when it is read, which happens while commands continue.
pub(in crate::rsm) struct Records<I> {
    rest: I,
    current: bytes::Bytes,
}

impl<I> Records<I> {
    pub(in crate::rsm) fn new(rest: I) -> Self {
        Self { rest, current: bytes::Bytes::new() }
    }
}

impl<I: Iterator<Item = Vec<u8>>> Read for Records<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            if self.current.is_empty() {
                let Some(next) = self.rest.next() else { break };
                self.current = next.into();
            }
            filled += (&mut self.current).reader().read(&mut buffer[filled..])?;
        }
        Ok(filled)
    }
}

#[cfg(test)]
mod tests {
    use traitwire::Code;

    use super::*;

    #[test]
    fn timers_and_events_return_from_a_snapshot_and_a_backup_loses_the_events() {
        let effects = Effects::default();
        for (key, due_ms) in [("b", 9), ("ä", 9), ("c", 3)] {
            effects.change_timers(|timers| timers.set(key, Queue::Time, due_ms, &key.repeat(5_000)));
        }
        effects.0.events.lock().add("jobs.events", 6, &["true".to_owned()]);
        let (outline, mut records) = effects.save(Some(7));
        let mut bytes = Vec::new();
        records.read_to_end(&mut bytes).unwrap();
        for (index, events) in [(7, effects.events_after("jobs.events", 0).ok()), (1 << 40, None)] {
            let restored = Effects::default();
            restored.restore(outline.read(&mut &bytes[..]).unwrap(), index);
            let timers = std::iter::from_fn(|| restored.take_due(9)).map(|it| (it.key().to_owned(), it.call().len()));
            assert!(timers.eq([("c", 5_000), ("b", 5_000), ("ä", 10_000)].map(|(key, bytes)| (key.to_owned(), bytes))));
            let found = restored.events_after("jobs.events", 0).map_err(|error| error.code());
            assert_eq!(found, events.ok_or(Code::OutOfRange));
        }
        assert!(outline.skip(&mut &bytes[..]).is_ok());
        for end in (0..bytes.len()).step_by(997).chain([bytes.len() - 1]) {
            assert!(outline.read(&mut &bytes[..end]).is_err() && outline.skip(&mut &bytes[..end]).is_err(), "{end}");
        }
    }
}
