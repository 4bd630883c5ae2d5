//! Reads the entries of a map in memory as rows.
//!
//! serde can only walk a map from its start, and in an order that a change of a `HashMap` upsets. So each page walks
//! all keys, and takes the lowest ones after its cursor by their sort keys. An entry that stays in the map therefore
//! belongs to exactly one page, whatever happens to the others, and whichever nodes answer.

mod cursor;
mod page_writer;
mod sorted;

use std::collections::{BTreeMap, BinaryHeap};

use traitwire::log::Excerpt;
use traitwire::{Code, RpcError, RpcResult};

use self::cursor::Cursor;
use self::page_writer::PageWriter;
use super::fields::cannot_search;
use super::typed_key::{is_indivisible, no_such_prefix, readings};
use super::{PLAIN_BUDGET, bad_cursor, page_items};
use crate::reflect::json::{Budget, Json, to_json};
use crate::reflect::{Label, Reflect, Stop, for_each_child, sort_key};
use crate::services::state::{StateRow, StateRowsArgs};

/// How many keys a page tests for a prefix. Each test parses the key's JSON.
const PREFIX_TESTS_MAX: usize = 4_000;

/// A walk reads no further key once it has read this many bytes of keys.
const WALKED_BYTES_MAX: usize = 32 << 20;

/// The JSON of any integer is shorter than this.
const NUMBER_BYTES_MAX: usize = 64;

/// The entry with a typed key, if there is one.
pub(super) fn get(name: &str, map: &dyn Reflect, typed: &str, value_bytes_max: usize) -> RpcResult<Option<StateRow>> {
    if let Some(map) = map.as_sorted_map() {
        return sorted::get(name, map, typed, value_bytes_max);
    }
    let Some(entry) = find(name, map, typed)? else { return Ok(None) };
    let mut written = write_leading(name, map, &[entry], None, value_bytes_max)?;
    Ok(written.rows.pop())
}

/// A page of entries, and the cursor of the next page.
pub(super) fn page(
    name: &str,
    map: &dyn Reflect,
    args: &StateRowsArgs,
    value_bytes_max: usize,
) -> RpcResult<(Vec<StateRow>, Option<String>)> {
    if args.reverse {
        let shown = Excerpt(name);
        return Err(RpcError::invalid_argument(format!("`{shown}` is a map in memory, which cannot be reversed")));
    }
    if let Some(map) = map.as_sorted_map() {
        return sorted::page(name, map, args, value_bytes_max);
    }
    if let Some(prefix) = &args.prefix
        && let Some(key) = first_key(map)
        && is_indivisible(&key)
    {
        return Err(no_such_prefix(name, prefix, &key));
    }
    let limit = page_items(args.limit)?;
    let start = start_of_page(name, map, args)?;
    let count = if args.prefix.is_some() { PREFIX_TESTS_MAX } else { limit };
    // One more entry shows whether another page follows, and where it begins.
    let lowest = lowest_entries(map, &start.first_key, count + 1).map_err(|stop| cannot_search(name, &stop))?;
    let is_incomplete = start.is_incomplete || lowest.is_incomplete;
    if lowest.entries.is_empty() && is_incomplete {
        return Err(cannot_search(name, &Stop::TooLarge));
    }
    let candidates = &lowest.entries[..count.min(lowest.entries.len())];
    let mut written = write_leading(name, map, candidates, args.prefix.as_deref(), value_bytes_max)?;
    written.truncate(limit);

    let next = match lowest.entries.get(written.entry_count) {
        Some(entry) => Some(Cursor { first_key: entry.sort_key.clone(), is_incomplete }),
        // The listing must not end as if it were whole. So one more page follows, which fails.
        None if is_incomplete => Some(Cursor::after_all_keys()),
        None => None,
    };
    Ok((written.rows, next.as_ref().map(Cursor::to_string)))
}

fn start_of_page(name: &str, map: &dyn Reflect, args: &StateRowsArgs) -> RpcResult<Cursor> {
    if let Some(cursor) = &args.cursor {
        return Cursor::parse(cursor).ok_or_else(bad_cursor);
    }
    let Some(from) = &args.from else { return Ok(Cursor::at(Vec::new())) };
    // Only the map knows the type of its keys, so no other key has a sort key.
    let Some(entry) = find(name, map, from)? else {
        let [name, from] = [name, from].map(Excerpt);
        let message = format!("`{name}` has no key `{from}`: a map is listed from a key that it has");
        return Err(RpcError::new(Code::NotFound, message));
    };
    Ok(Cursor::at(entry.sort_key))
}

/// Calls `visit` with the position, the key and the value of each entry.
fn for_each_entry(
    map: &dyn Reflect,
    mut visit: impl FnMut(usize, &dyn Reflect, &dyn Reflect) -> Result<(), Stop>,
) -> Result<(), Stop> {
    let mut next_position = 0;
    for_each_child(map, &mut |label, value| {
        let Label::Key(key) = label else { return Ok(()) };
        let position = next_position;
        next_position += 1;
        visit(position, key, value)
    })
}

/// The JSON of the first key, unless that is long.
fn first_key(map: &dyn Reflect) -> Option<String> {
    let mut first = None;
    // This always stops at the first entry.
    let _ = for_each_entry(map, |_, key, _| {
        if let Ok(Json::Whole(key)) = to_json(key, &mut Budget { bytes: NUMBER_BYTES_MAX, ..PLAIN_BUDGET }) {
            first = Some(key);
        }
        Err(Stop::Done)
    });
    first
}

/// An entry of a map that has not changed since.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    sort_key: Vec<u8>,
    /// Its place in the map's own order.
    position: usize,
}

/// The entry with a typed key. Of several readings of that key, the first one that the map has counts.
fn find(name: &str, map: &dyn Reflect, typed: &str) -> RpcResult<Option<Entry>> {
    let readings = readings(typed);
    // A key that is longer than all readings need not be written to its end.
    let longest = readings.iter().map(String::len).max().unwrap_or(0);
    let mut steps = PLAIN_BUDGET;
    let mut found = None;
    let searched = for_each_entry(map, |position, key, _| {
        steps.step()?;
        let Ok(Json::Whole(json)) = to_json(key, &mut Budget { bytes: longest, ..steps }) else { return Ok(()) };
        if !readings.contains(&json) {
            return Ok(());
        }
        let mut entry = Entry { sort_key: Vec::new(), position };
        sort_key::write(key, &mut entry.sort_key)?;
        found = Some(entry);
        if readings.first() == Some(&json) { Err(Stop::Done) } else { Ok(()) }
    });
    match searched {
        Ok(()) | Err(Stop::Done) => Ok(found),
        Err(Stop::TooLarge) if found.is_some() => Ok(found),
        Err(stop) => Err(cannot_search(name, &stop)),
    }
}

/// The result of a walk over the keys of a map.
struct Lowest {
    /// In ascending order.
    entries: Vec<Entry>,
    /// Whether the map has more entries than one walk may read.
    is_incomplete: bool,
}

/// The `count` lowest entries whose sort keys are `first_key` or later.
fn lowest_entries(map: &dyn Reflect, first_key: &[u8], count: usize) -> Result<Lowest, Stop> {
    let mut lowest: BinaryHeap<Entry> = BinaryHeap::new();
    let mut sort_key = Vec::new();
    let mut walked_bytes = 0;
    let walked = for_each_entry(map, |position, key, _| {
        if position == PLAIN_BUDGET.steps || walked_bytes >= WALKED_BYTES_MAX {
            return Err(Stop::TooLarge);
        }
        sort_key::write(key, &mut sort_key)?;
        walked_bytes += sort_key.len();
        let is_too_high = lowest.len() == count && lowest.peek().is_some_and(|highest| sort_key > highest.sort_key);
        if sort_key.as_slice() < first_key || is_too_high {
            return Ok(());
        }
        lowest.push(Entry { sort_key: sort_key.clone(), position });
        if lowest.len() > count {
            lowest.pop();
        }
        Ok(())
    });
    let is_incomplete = match walked {
        Ok(()) => false,
        Err(Stop::TooLarge) => true,
        Err(stop) => return Err(stop),
    };
    Ok(Lowest { entries: lowest.into_sorted_vec(), is_incomplete })
}

/// The rows for the first entries of a list.
struct Written {
    rows: Vec<StateRow>,
    /// The place of each row's entry in the list.
    ranks: Vec<usize>,
    /// How many entries the rows stand for. Those without the wanted prefix have no row.
    entry_count: usize,
}

impl Written {
    fn truncate(&mut self, limit: usize) {
        if let Some(first_left_out) = self.ranks.get(limit) {
            self.entry_count = *first_left_out;
        }
        self.rows.truncate(limit);
        self.ranks.truncate(limit);
    }
}

/// Writes as many of the first entries as fit a page, and at least one.
fn write_leading(
    name: &str,
    map: &dyn Reflect,
    entries: &[Entry],
    prefix: Option<&str>,
    value_bytes_max: usize,
) -> RpcResult<Written> {
    let mut entry_count = entries.len();
    loop {
        let writer = PageWriter::new(prefix, value_bytes_max);
        let written = write_in_map_order(map, &entries[..entry_count], writer);
        let mut rows = written.map_err(|stop| cannot_search(name, &stop))?;
        // The map may have offered other entries first than the lowest. A page has no gaps, so it ends at the first.
        let gap = (0..entry_count).find(|rank| !rows.contains_key(rank)).unwrap_or(entry_count);
        let half_of_those_that_fit = rows.len().div_ceil(2);
        if gap < half_of_those_that_fit {
            entry_count = half_of_those_that_fit;
            continue;
        }
        rows.retain(|rank, row| *rank < gap && row.is_some());
        let ranks = rows.keys().copied().collect();
        return Ok(Written { rows: rows.into_values().flatten().collect(), ranks, entry_count: gap });
    }
}

/// Writes entries until the page is full. The result has each by its place in `entries`, with its row if it has one.
fn write_in_map_order(
    map: &dyn Reflect,
    entries: &[Entry],
    mut writer: PageWriter<'_>,
) -> Result<BTreeMap<usize, Option<StateRow>>, Stop> {
    let mut waiting: BTreeMap<usize, usize> =
        entries.iter().enumerate().map(|(rank, entry)| (entry.position, rank)).collect();
    let mut rows = BTreeMap::new();
    let walked = for_each_entry(map, |position, key, value| {
        let Some(next) = waiting.first_entry() else { return Err(Stop::Done) };
        if writer.is_full() {
            return Err(Stop::Done);
        }
        if *next.key() == position {
            rows.insert(next.remove(), writer.write(key, value)?);
        }
        Ok(())
    });
    match walked {
        Ok(()) | Err(Stop::Done) => Ok(rows),
        Err(stop) => Err(stop),
    }
}
