//! Reads a map that can seek, such as the keys of the store. A call costs the same however large the map is.

use traitwire::RpcResult;

use super::cursor::Cursor;
use super::page_writer::PageWriter;
use crate::reflect::{SortedMap, Stop};
use crate::rsm::inspect::fields::cannot_search;
use crate::rsm::inspect::typed_key::as_text;
use crate::rsm::inspect::{bad_cursor, page_items};
use crate::services::state::{StateRow, StateRowsArgs};

/// The entry with a typed key, if there is one.
pub(super) fn get(name: &str, map: &dyn SortedMap, typed: &str, value_bytes_max: usize) -> RpcResult<Option<StateRow>> {
    let wanted = as_text(typed);
    let mut row = None;
    let visited = map.visit_from(&wanted, &mut |key, value| {
        if key == wanted {
            row = PageWriter::new(None, value_bytes_max).write(&key, value)?;
        }
        Err(Stop::Done)
    });
    match visited {
        Ok(()) | Err(Stop::Done) => Ok(row),
        Err(stop) => Err(cannot_search(name, &stop)),
    }
}

/// A page of entries, and the cursor of the next page.
pub(super) fn page(
    name: &str,
    map: &dyn SortedMap,
    args: &StateRowsArgs,
    value_bytes_max: usize,
) -> RpcResult<(Vec<StateRow>, Option<String>)> {
    let limit = page_items(args.limit)?;
    let prefix = args.prefix.as_deref().map(as_text).unwrap_or_default();
    let first_key = first_key(args)?.max(prefix.clone());
    let mut writer = PageWriter::new(None, value_bytes_max);
    let mut rows = Vec::new();
    let mut next = None;
    let visited = map.visit_from(&first_key, &mut |key, value| {
        if !key.starts_with(&prefix) {
            return Err(Stop::Done);
        }
        if rows.len() == limit || writer.is_full() {
            next = Some(Cursor::at(key.as_bytes().to_vec()).to_string());
            return Err(Stop::Done);
        }
        rows.extend(writer.write(&key, value)?);
        Ok(())
    });
    match visited {
        Ok(()) | Err(Stop::Done) => Ok((rows, next)),
        Err(stop) => Err(cannot_search(name, &stop)),
    }
}

/// The key at which the cursor or `from` lets a page begin.
fn first_key(args: &StateRowsArgs) -> RpcResult<String> {
    let Some(cursor) = &args.cursor else { return Ok(args.from.as_deref().map(as_text).unwrap_or_default()) };
    let cursor = Cursor::parse(cursor).ok_or_else(bad_cursor)?;
    String::from_utf8(cursor.first_key).map_err(|_| bad_cursor())
}
