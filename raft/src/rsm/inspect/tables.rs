//! Reads the rows of a table by keys that a person has typed, and writes rows as JSON.

use std::panic::{AssertUnwindSafe, catch_unwind};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use traitwire::log::Excerpt;
use traitwire::{Code, RpcError, RpcResult};

use super::typed_key::{as_text, completions, has_prefix, no_such_prefix, part_count, readings};
use super::{PAGE_BYTES, bad_cursor, page_items};
use crate::reflect::json::{Budget, Json, quoted, to_json};
use crate::rows::key_parsers::{self, ParseKey};
use crate::rows::serde_context::InspectedTable;
use crate::rows::{Bytes, Direction, InspectedType, KeyRange, Show, meter};
use crate::services::state::StateRowsArgs;

/// An encoded text ends with two zeros. Without them, it is the prefix of all texts that begin like it.
const TEXT_END_BYTES: usize = 2;

/// A page also ends once it has read this much from files. Small rows may lie between large ones that were removed.
const PAGE_SCANNED_BYTES_MAX: u64 = 4 << 20;

/// A row as a table holds it.
pub(super) struct StoredRow {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
}

pub(super) fn key_json(row_type: &InspectedType, key: &[u8]) -> Result<String, String> {
    let (Json::Whole(json) | Json::Cut(json)) = decode_to_json(usize::MAX, |show| (row_type.show_key)(key, show))?;
    Ok(json)
}

pub(super) fn value_json(row_type: &InspectedType, row: &StoredRow, bytes_max: usize) -> Result<Json, String> {
    decode_to_json(bytes_max, |show| (row_type.show_value)(&row.key, &row.value, show))
}

/// Writes what `decode` shows. That runs code of the application, whose panic must cost only this row.
fn decode_to_json(bytes: usize, decode: impl FnOnce(&mut Show<'_>) -> Result<(), String>) -> Result<Json, String> {
    let mut json = Ok(Json::Cut(String::new()));
    let mut budget = Budget { bytes, ..Budget::UNLIMITED };
    let decoded = catch_unwind(AssertUnwindSafe(|| decode(&mut |value| json = to_json(value, &mut budget))));
    decoded.unwrap_or_else(|_| Err("decoding this row panics".to_owned()))?;
    json
}

/// A table with its full name.
pub(super) struct TableReader<'a> {
    pub(super) name: &'a str,
    pub(super) table: &'a InspectedTable,
}

impl TableReader<'_> {
    /// The row with a typed key, if there is one.
    pub(super) fn get(&self, typed: &str) -> RpcResult<Option<StoredRow>> {
        let Some(key) = self.encode(typed)? else { return Ok(None) };
        Ok(self.table.rows.get(&key).map(|value| StoredRow { key, value }))
    }

    /// A page of rows, and the cursor of the next page. That is the last key of this one, in base64.
    pub(super) fn page(&self, args: &StateRowsArgs) -> RpcResult<(Vec<StoredRow>, Option<String>)> {
        let limit = page_items(args.limit)?;
        let direction = if args.reverse { Direction::Reverse } else { Direction::Forward };
        let mut scan = self.table.rows.scan(self.range(args)?);
        let mut rows: Vec<StoredRow> = Vec::new();
        let mut bytes = 0;
        while let Some((key, value)) = scan.next(direction) {
            bytes += key.len() + value.len();
            let is_full = rows.len() + 1 == limit || bytes >= PAGE_BYTES;
            rows.push(StoredRow { key: key.clone(), value });
            if is_full || meter::scanned_bytes() >= PAGE_SCANNED_BYTES_MAX {
                // The last page has no cursor.
                let cursor = scan.next_key(direction).map(|_| URL_SAFE_NO_PAD.encode(&*key));
                return Ok((rows, cursor));
            }
        }
        Ok((rows, None))
    }

    /// The keys that have the prefix, and come after both `from` and the cursor.
    fn range(&self, args: &StateRowsArgs) -> RpcResult<KeyRange> {
        let mut range = match &args.prefix {
            Some(prefix) => self.prefix_range(prefix)?,
            None => KeyRange::all(),
        };
        if let Some(from) = &args.from {
            let key = self.encode(from)?.ok_or_else(|| self.too_new("from a key that it lacks"))?;
            if args.reverse {
                range.end = range.end.min(KeyRange::successor(&key));
            } else {
                range.start = range.start.max(key);
            }
        }
        if let Some(cursor) = &args.cursor {
            let last_key = Bytes::from(URL_SAFE_NO_PAD.decode(cursor).map_err(|_| bad_cursor())?);
            if args.reverse {
                range.end = range.end.min(last_key);
            } else {
                range.start = range.start.max(KeyRange::successor(&last_key));
            }
        }
        Ok(range)
    }

    /// Encodes a typed key. A table without a parser is searched instead, and gives `None` for a key that it lacks.
    fn encode(&self, typed: &str) -> RpcResult<Option<Bytes>> {
        let readings = readings(typed);
        let Some(parse) = self.parser() else { return Ok(self.search(&readings)) };
        let mut first_error = None;
        for reading in &readings {
            match parse(reading) {
                Ok(key) => return Ok(Some(key)),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        let reason = first_error.map(|error| without_position(&error)).unwrap_or_default();
        let example = match self.first_key(KeyRange::all()) {
            Some(key) => format!("its first key is {}", Excerpt(&key)),
            None => "it is empty".to_owned(),
        };
        let [typed, name, reason] = [typed, self.name, &reason].map(Excerpt);
        Err(RpcError::invalid_argument(format!("`{typed}` is not a key of `{name}` ({reason}): {example}")))
    }

    fn parser(&self) -> Option<ParseKey> {
        key_parsers::find(self.table.row_type.name)
    }

    /// Finds a key by its JSON. A table without a parser has been in no snapshot, and so is small.
    fn search(&self, readings: &[String]) -> Option<Bytes> {
        let mut scan = self.table.rows.scan(KeyRange::all());
        while let Some((key, _)) = scan.next(Direction::Forward) {
            if key_json(&self.table.row_type, &key).is_ok_and(|json| readings.contains(&json)) {
                return Some(key);
            }
        }
        None
    }

    /// The keys that begin with a typed prefix.
    fn prefix_range(&self, typed: &str) -> RpcResult<KeyRange> {
        let Some(example) = self.first_key(KeyRange::all()) else { return Ok(KeyRange::all()) };
        let parse = self.parser().ok_or_else(|| self.too_new("by a prefix"))?;
        let example = serde_json::from_str(&example).unwrap_or(Value::Null);
        let prefix = if (self.table.row_type.key_kind)() == "text" {
            let whole = parse(&quoted(&as_text(typed))).ok();
            whole.map(|key| key[..key.len() - TEXT_END_BYTES].to_vec())
        } else {
            self.encode_leading_parts(parse, typed, &example)
        };
        let range = prefix.map(|prefix| KeyRange::with_prefix(&prefix));
        // A `CustomKey` may sort by other parts than its JSON begins with, and the range then has other keys.
        let fits = |range: &KeyRange| self.first_key(range.clone()).is_none_or(|key| has_prefix(&key, typed));
        range.filter(fits).ok_or_else(|| no_such_prefix(self.name, typed, &example.to_string()))
    }

    /// Encodes the first parts of a tuple or a struct. serde reads only whole keys, so `example` supplies the others.
    fn encode_leading_parts(&self, parse: ParseKey, typed: &str, example: &Value) -> Option<Vec<u8>> {
        completions(typed, example).into_iter().find_map(|completed| {
            let key = parse(&completed.key.to_string()).ok()?;
            let lengths = (self.table.row_type.part_lengths)(&key).ok()?;
            if lengths.len() != part_count(example) {
                return None;
            }
            let prefix_bytes = lengths[..completed.given_parts].iter().sum();
            Some(key[..prefix_bytes].to_vec())
        })
    }

    /// The JSON of the lowest key in a range.
    fn first_key(&self, range: KeyRange) -> Option<String> {
        let key = self.table.rows.scan(range).next_key(Direction::Forward)?;
        key_json(&self.table.row_type, &key).ok()
    }

    fn too_new(&self, how: &str) -> RpcError {
        let name = Excerpt(self.name);
        let message = format!("`{name}` is so new that it cannot be listed {how} before the next snapshot or backup");
        RpcError::new(Code::FailedPrecondition, message)
    }
}

/// The message of an error without its line and column, which refer to a reading and not to what was typed.
fn without_position(error: &serde_json::Error) -> String {
    let message = error.to_string();
    match message.rsplit_once(" at line ") {
        Some((reason, _)) => reason.to_owned(),
        None => message,
    }
}
