//! Timers, tasks and events in a snapshot.
//!
//! The header of the snapshot has an [`EffectsHeader`], and records follow it: the timers by time, those by date,
//! the failed and the paused ones, each in the order in which they run, then the tasks, and then the events.
//!
//! A record is a number and two texts, each text after its length. These three numbers have 8 bytes
//! (little-endian). A timer has its time, its key and its call; an item has its revision, its stream and its JSON.
//! A task has 0, its other fields as JSON, and its call.
//! If the header says `dates`, the date of each item precedes its record, in 8 bytes too.

use std::collections::BTreeMap;
use std::io::{self, Read};

use bytes::Buf;
use serde::{Deserialize, Serialize};

use super::Effects;
use super::events::{DateMs, Events, NO_DATE};
use super::log::EventLog;
use super::tasks::StoredTask;
use super::timers::{Queue, Timers, UnrunnableTimers};
use crate::rsm::InvalidInput;
use crate::rsm::memory::check::MemoryCheck;
use crate::rules;
use crate::services::raft::Index;

/// About how much of the items is encoded at once.
const PIECE_BYTES: usize = 64 << 10;

/// Timers and tasks of this size are dropped before a restore reads those that replace them.
const KEPT_DURING_RESTORE_BYTES_MAX: u64 = 1 << 20;

/// How many records of each kind follow the header of a snapshot.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct EffectsHeader {
    /// The timers in [`Queue::Time`]. The next three fields count the other queues.
    timers: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    dated: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    failed: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    paused: u64,
    /// Only format 7 has these.
    #[serde(default, skip_serializing_if = "is_zero")]
    tasks: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    events: Option<EventsHeader>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct EventsHeader {
    /// The number of records, over all streams.
    items: u64,
    /// Nothing is known of the events up to this revision.
    beginning: Index,
    /// The index of the snapshot. A restored backup gets another one, and its events belong to another cluster.
    end: Index,
    /// For each stream, the revision up to which its events are gone.
    dropped: BTreeMap<String, Index>,
    /// Whether the items have dates. Only format 5 or later has this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    dates: bool,
}

/// A timer or a task, as a snapshot holds it.
pub(in crate::rsm) enum SavedCall {
    Timer { queue: Queue, due_ms: u64, key: String, call: String },
    Task(StoredTask),
}

/// The timers and events that were read from a snapshot.
pub(in crate::rsm) struct SavedEffects {
    timers: Timers,
    /// The index at which the snapshot was taken, and the events up to it.
    events: Option<(Index, Events)>,
}

impl Effects {
    /// Captures the timers for a snapshot, and the events too if it gets the index of the snapshot. Returns the
    /// header that counts them, and a reader of their records, which later commands do not change.
    pub(in crate::rsm) fn save(&self, events_index: Option<Index>) -> (EffectsHeader, impl Read + Send + use<>) {
        let locked_timers = self.0.timers.lock();
        let timers = rules::snapshots::saved_timers(&*locked_timers);
        let captured_tasks = rules::snapshots::saved_tasks(timers.tasks.iter().cloned().collect());
        let mut header = EffectsHeader {
            timers: timers.queue(Queue::Time).len() as u64,
            dated: timers.queue(Queue::Date).len() as u64,
            failed: timers.queue(Queue::Failed).len() as u64,
            paused: timers.queue(Queue::Paused).len() as u64,
            tasks: captured_tasks.len() as u64,
            events: None,
        };
        // This clones only `Arc`s, queue after queue, which is the order of the records.
        let captured_timers: Vec<_> = timers.iter().cloned().collect();
        let mut streams = BTreeMap::new();
        if let Some(index) = events_index {
            let events = self.0.events.lock().clone();
            header.events = Some(EventsHeader::new(&events, index));
            streams = events.streams;
        }
        let timer_records =
            captured_timers.into_iter().map(|timer| encode_record(timer.due_ms, timer.key(), timer.call()));
        let task_records = captured_tasks
            .into_iter()
            .map(|task| encode_record(0, &serde_json::to_string(&*task).expect("it has string keys"), &task.call));
        let event_records = streams.into_iter().flat_map(|(name, stream)| encode_items(name, stream));
        (header, RecordReader::new(timer_records.chain(task_records).chain(event_records)))
    }

    /// Drops the timers and tasks if they are large, so that the node never holds those of two states. A few stay, and
    /// `status` keeps showing them.
    pub(in crate::rsm) fn make_room_for_restore(&self) {
        if self.timer_bytes() >= KEPT_DURING_RESTORE_BYTES_MAX {
            drop(self.change_timers(std::mem::take));
        }
    }

    /// Replaces all timers and events by those of the snapshot at `index`, and wakes the subscribers.
    pub(in crate::rsm) fn restore(&self, saved: SavedEffects, index: Index) {
        // Freeing many timers takes time, so the old ones stay until this function returns, outside the lock.
        let _old_timers = self.change_timers(|timers| std::mem::replace(timers, saved.timers));
        let events = match saved.events {
            Some((saved_at, events)) if saved_at == index => events,
            // The snapshot has no events, or is a restored backup, whose revisions belong to another cluster.
            Some(_) | None => Events::beginning_at(index),
        };
        *self.0.events.lock() = rules::snapshots::restored_events(events);
        self.note_due_tasks();
        // This wakes the subscribers.
        self.0.emitted.send_replace(());
    }
}

impl EventsHeader {
    fn new(events: &Events, end: Index) -> Self {
        Self {
            // `since(0)` yields all items that a stream still has.
            items: events.streams.values().map(|stream| stream.since(0).len() as u64).sum(),
            beginning: events.beginning,
            end,
            dates: true,
            dropped: events.streams.iter().map(|(name, stream)| (name.clone(), stream.complete_after())).collect(),
        }
    }

    /// Reads the date that precedes the record of an item, if items have one.
    fn read_date(&self, snapshot: &mut dyn Read) -> io::Result<DateMs> {
        if self.dates { read_number(snapshot) } else { Ok(NO_DATE) }
    }
}

impl EffectsHeader {
    pub(in crate::rsm) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Reads the timers and events that this header counts, from the records that follow it.
    pub(in crate::rsm) fn read(&self, snapshot: &mut dyn Read) -> io::Result<SavedEffects> {
        let mut timers = Timers::default();
        let mut memory_check = MemoryCheck::default();
        self.read_calls(snapshot, &mut |saved| {
            match saved {
                SavedCall::Timer { queue, due_ms, key, call } => timers.set(&key, queue, due_ms, &call),
                SavedCall::Task(task) => timers.tasks.insert(task),
            }
            Ok(memory_check.leaves_room(timers.bytes() + timers.tasks.bytes())?)
        })?;
        let Some(header) = &self.events else { return Ok(SavedEffects { timers, events: None }) };
        let mut events = Events::beginning_at(header.beginning);
        for (name, dropped_up_to) in &header.dropped {
            events.streams.insert(name.clone(), EventLog::beginning_at(*dropped_up_to));
        }
        for _ in 0..header.items {
            let date_ms = header.read_date(snapshot)?;
            let Record { number: revision, name, text: item } = read_record(snapshot)?;
            events.streams.entry(name).or_default().push(revision, date_ms, item);
        }
        Ok(SavedEffects { timers, events: Some((header.end, events)) })
    }

    /// Checks that the records can be read, and keeps nothing.
    pub(in crate::rsm) fn skip(&self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.for_each_call(snapshot, &mut |_| Ok(()))
    }

    /// Reads the records that this header counts, without keeping them, to find out whether this binary could restore
    /// them. `check_timer` gets the call of each timer, and fails if this binary cannot run it.
    ///
    /// The outer error means that a record cannot be read. The inner one is a message for an operator, which lists the
    /// timers that cannot run.
    pub(in crate::rsm) fn check(
        &self,
        snapshot: &mut dyn Read,
        check_timer: fn(&str) -> Result<(), InvalidInput>,
    ) -> io::Result<Result<(), String>> {
        let mut unrunnable = UnrunnableTimers::new(check_timer);
        self.for_each_call(snapshot, &mut |saved| {
            // This only counts a call that cannot run. `finish` turns the counts into one error.
            match &saved {
                SavedCall::Timer { key, call, .. } => unrunnable.check(key, call),
                SavedCall::Task(task) => unrunnable.check(&task.id, &task.call),
            }
            Ok(())
        })?;
        Ok(unrunnable.finish())
    }

    /// Reads all records that this header counts. It passes each timer and task to `visit`, and skips the events.
    pub(in crate::rsm) fn for_each_call(
        &self,
        snapshot: &mut dyn Read,
        visit: &mut dyn FnMut(SavedCall) -> io::Result<()>,
    ) -> io::Result<()> {
        self.read_calls(snapshot, visit)?;
        if let Some(events) = &self.events {
            for _ in 0..events.items {
                events.read_date(snapshot)?;
                skip_record(snapshot)?;
            }
        }
        Ok(())
    }

    /// Reads the records of the timers and the tasks.
    fn read_calls(
        &self,
        snapshot: &mut dyn Read,
        visit: &mut dyn FnMut(SavedCall) -> io::Result<()>,
    ) -> io::Result<()> {
        for queue in self.queue_of_each_timer() {
            let Record { number: due_ms, name: key, text: call } = read_record(snapshot)?;
            visit(SavedCall::Timer { queue, due_ms, key, call })?;
        }
        for _ in 0..self.tasks {
            let Record { name: fields, text: call, .. } = read_record(snapshot)?;
            visit(SavedCall::Task(StoredTask { call, ..serde_json::from_str(&fields)? }))?;
        }
        Ok(())
    }

    /// The queue of each timer, in the order of the records: `Time, Time, Failed` for two timers and a failed one.
    fn queue_of_each_timer(&self) -> impl Iterator<Item = Queue> {
        let counts = [
            (Queue::Time, self.timers),
            (Queue::Date, self.dated),
            (Queue::Failed, self.failed),
            (Queue::Paused, self.paused),
        ];
        counts.into_iter().flat_map(|(queue, count)| (0..count).map(move |_| queue))
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// A timer or an item of a stream, as a snapshot holds it.
struct Record {
    /// The time of a timer, or the revision of an item.
    number: u64,
    /// The key of a timer, or the stream of an item.
    name: String,
    /// The call of a timer, or the JSON of an item.
    text: String,
}

/// The bytes of a [`Record`] with these fields.
fn encode_record(number: u64, name: &str, text: &str) -> Vec<u8> {
    let mut record = Vec::with_capacity(3 * size_of::<u64>() + name.len() + text.len());
    write_head(&mut record, number, name, text.len());
    record.extend_from_slice(text.as_bytes());
    record
}

/// Appends what precedes the text of a record.
fn write_head(out: &mut Vec<u8>, number: u64, name: &str, text_bytes: usize) {
    out.extend(number.to_le_bytes());
    out.extend((name.len() as u64).to_le_bytes());
    out.extend_from_slice(name.as_bytes());
    out.extend((text_bytes as u64).to_le_bytes());
}

/// The records of a stream's items, in pieces. One item may have many megabytes, and is never copied whole.
fn encode_items(name: String, stream: EventLog<DateMs>) -> impl Iterator<Item = Vec<u8>> {
    // Revisions do not tell items apart: in a rerun, several timers may share one.
    let mut written_items = 0;
    let mut offset = 0;
    std::iter::from_fn(move || {
        let mut piece = Vec::new();
        for (revision, date_ms, item) in stream.since(0).skip(written_items) {
            if offset == 0 {
                piece.extend(date_ms.to_le_bytes());
                write_head(&mut piece, revision, &name, item.len());
            }
            let end = item.len().min(offset + PIECE_BYTES);
            piece.extend_from_slice(&item.as_bytes()[offset..end]);
            offset = end;
            if offset == item.len() {
                written_items += 1;
                offset = 0;
            }
            // This also holds if the item is unfinished.
            if piece.len() >= PIECE_BYTES {
                break;
            }
        }
        if piece.is_empty() { None } else { Some(piece) }
    })
}

/// Reads past a record, without holding its text.
fn skip_record(snapshot: &mut dyn Read) -> io::Result<()> {
    let _number = read_number(snapshot)?;
    let _name = read_text(snapshot)?;
    let length = read_number(snapshot)?;
    if io::copy(&mut snapshot.take(length), &mut io::sink())? != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

fn read_record(snapshot: &mut dyn Read) -> io::Result<Record> {
    let number = read_number(snapshot)?;
    let name = read_text(snapshot)?;
    let text = read_text(snapshot)?;
    Ok(Record { number, name, text })
}

fn read_number(snapshot: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    snapshot.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// Reads a length and a text of that length.
fn read_text(snapshot: &mut dyn Read) -> io::Result<String> {
    let length = read_number(snapshot)?;
    // A long text grows as its bytes arrive, so that a damaged length cannot allocate more than the snapshot holds.
    let mut text = String::with_capacity(length.min(PIECE_BYTES as u64) as usize);
    snapshot.take(length).read_to_string(&mut text)?;
    if text.len() as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    // It may have grown to twice its length, and an item of a stream stays in memory as it is.
    text.shrink_to_fit();
    Ok(text)
}

/// Reads the byte strings of an iterator one after the other. So a record is encoded only when it is read, which
/// happens while commands continue.
pub(in crate::rsm) struct RecordReader<I> {
    rest: I,
    /// The unread part of the current record.
    current: bytes::Bytes,
}

impl<I> RecordReader<I> {
    pub(in crate::rsm) fn new(rest: I) -> Self {
        Self { rest, current: bytes::Bytes::new() }
    }
}

impl<I: Iterator<Item = Vec<u8>>> Read for RecordReader<I> {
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
        effects.0.events.lock().add("jobs.events", 5, 1_000, &["7".repeat(2 * PIECE_BYTES), "8".to_owned()]);
        effects.0.events.lock().add("jobs.events", 6, 2_000, &["true".to_owned()]);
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

    #[test]
    fn items_that_share_a_revision_are_all_saved() {
        let effects = Effects::default();
        for number in 0..3 {
            effects.0.events.lock().add("jobs.events", 5, 1_000, &[number.to_string().repeat(PIECE_BYTES)]);
        }
        let (header, mut records) = effects.save(Some(7));
        let (_, events) = header.read(&mut records).unwrap().events.unwrap();
        assert_eq!(events.streams["jobs.events"].since(0).len(), 3);
    }

    #[test]
    fn events_keep_their_dates() {
        let effects = Effects::default();
        effects.0.events.lock().add("jobs.events", 5, 1_000, &["7".to_owned()]);
        let (header, mut records) = effects.save(Some(7));
        let restored = Effects::default();
        restored.restore(header.read(&mut records).unwrap(), 7);
        assert_eq!(restored.read_events(|events| events.newest_before(9).next().unwrap().date_ms), Some(1_000));
    }
}
