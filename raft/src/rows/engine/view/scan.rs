//! Reads the records and tombstones of one run in order. Each file is read only when it is reached.
//!
//! All keys here are those of the tree, which begin with the id of their table.

use std::ops::{Bound, Range};

use lsm_tree::{InternalValue, Slice, Table as File};

use super::{Run, call_engine, into_value};
use crate::rows::engine::chunks;
use crate::rows::header::TableId;
use crate::rows::key_range::Direction;
use crate::rows::merge::{Change, LayerIter};
use crate::rows::meter;

type Item = lsm_tree::Result<InternalValue>;

/// Reads a range through the cache, one block at a time. It yields no chunks, and seeks past those of a row when it
/// meets the first. So passing a large row reads one chunk of it.
pub(super) fn read_range(run: Run, mut keys: Range<Slice>, direction: Direction) -> LayerIter {
    let mut items = read_items(run.clone(), keys.clone(), direction);
    into_changes(std::iter::from_fn(move || {
        loop {
            let item = match items.next()? {
                Ok(item) => item,
                Err(error) => return Some(Err(error)),
            };
            meter::note_scanned(item.key.user_key.len() + item.value.len());
            if !chunks::is_chunk(&item.value) {
                return Some(Ok(item));
            }
            let of_row = chunks::keys_of_row(&item.key.user_key);
            match direction {
                Direction::Forward => keys.start = of_row.end.into(),
                Direction::Reverse => keys.end = of_row.start.into(),
            }
            items = read_items(run.clone(), keys.clone(), direction);
        }
    }))
}

fn read_items(run: Run, keys: Range<Slice>, direction: Direction) -> impl Iterator<Item = Item> + Send {
    let positions = if keys.is_empty() { 0..0 } else { overlapping_files(&run, &keys) };
    direction.iterate(positions.flat_map(move |position| {
        let file = &run[position];
        file.range(bounds_within(file, &keys))
    }))
}

/// Reads a long range forward, several blocks at a time. It bypasses the cache where it can, because nobody will ask
/// for these blocks again soon.
pub(super) fn read_in_bulk(run: Run, keys: Range<Slice>) -> LayerIter {
    into_changes(overlapping_files(&run, &keys).flat_map(move |position| read_file_in_bulk(&run[position], &keys)))
}

fn read_file_in_bulk(file: &File, keys: &Range<Slice>) -> Box<dyn Iterator<Item = Item> + Send> {
    // The engine's scanner cannot seek, so it serves only a file that begins within the range.
    if *file.metadata.key_range.min() >= keys.start
        && let Ok(scanner) = file.scan()
    {
        let end = keys.end.clone();
        let is_beyond = move |item: &Item| item.as_ref().is_ok_and(|item| item.key.user_key[..] >= end[..]);
        return Box::new(scanner.take_while(move |item| !is_beyond(item)));
    }
    // The scanner also opens the file again, which fails without a free descriptor, or once the file has lost its name.
    // Neither is damage: this reads through the descriptor that the view holds.
    Box::new(file.range(bounds_within(file, keys)))
}

/// The positions of the files that may have some of these keys.
fn overlapping_files(run: &[File], keys: &Range<Slice>) -> Range<usize> {
    let first = run.partition_point(|file| *file.metadata.key_range.max() < keys.start);
    let end = run.partition_point(|file| *file.metadata.key_range.min() < keys.end);
    first..end
}

/// The bounds of `keys` that cut a file. The engine searches each block for each bound, so the others are left out.
fn bounds_within(file: &File, keys: &Range<Slice>) -> (Bound<Slice>, Bound<Slice>) {
    let of_file = &file.metadata.key_range;
    let start = if *of_file.min() < keys.start { Bound::Included(keys.start.clone()) } else { Bound::Unbounded };
    let end = if *of_file.max() >= keys.end { Bound::Excluded(keys.end.clone()) } else { Bound::Unbounded };
    (start, end)
}

fn into_changes(mut items: impl Iterator<Item = Item> + Send + 'static) -> LayerIter {
    // Any step may read a file, so each goes through `call_engine`, which turns a panic into an error.
    Box::new(std::iter::from_fn(move || {
        let change = call_engine(|| {
            let item = items.next().transpose()?;
            Ok(item.map(into_change))
        });
        change.transpose()
    }))
}

/// An item of the tree as a change, without the id of its table.
fn into_change(item: InternalValue) -> Change {
    let key = item.key.user_key[size_of::<TableId>()..].into();
    (key, into_value(item))
}
