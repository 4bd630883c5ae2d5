//! Reads the input of `kv import`: JSON objects, one after another or in an array, with any layout.

use std::io::{self, BufRead, BufReader, Read};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use traitwire::log::Excerpt;
use traitwire_schema::text::{BYTE_ORDER_MARK, is_utf16};

use super::super::json::Strings;
use super::super::{TEXT_BYTES_MAX, check_size};
use crate::cli::arguments::key;
use crate::cli::failure::Failure;

/// An object may spell out each character of its value as `\uXXXX`.
const OBJECT_BYTES_MAX: usize = 6 * TEXT_BYTES_MAX;

const EXPECTED: &str = r#"write each key on a line of its own, as {"key":"a","value":"1"}"#;

/// How compressed files begin, and the commands that unpack them.
const COMPRESSED: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "gzip -dc"),
    (b"\x28\xb5\x2f\xfd", "zstd -dc"),
    (b"\xfd7zX", "xz -dc"),
    (b"BZh", "bzip2 -dc"),
    (b"PK\x03\x04", "unzip -p"),
];

/// An object of `kv export`, `kv list --json` or `consul kv export`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) lease: Option<u64>,
    /// Whether it has flags. Only Consul writes this field, and its values are base64.
    #[serde(default, deserialize_with = "are_set")]
    pub(super) flags: Option<bool>,
    /// The size of key and value as JSON.
    #[serde(skip)]
    pub(super) bytes: usize,
    #[serde(default, rename = "version")]
    _version: IgnoredAny,
    #[serde(default, rename = "revision")]
    _revision: IgnoredAny,
}

/// Holds one object at a time, so the input may have any size.
pub(super) struct Entries<'a, R> {
    name: &'a str,
    input: BufReader<R>,
    line: u64,
    is_in_array: bool,
    /// Whether there was nothing but white space so far.
    pub(super) is_blank: bool,
}

impl<'a, R: Read> Entries<'a, R> {
    pub(super) fn new(name: &'a str, input: R) -> Self {
        Self { name, input: BufReader::new(input), line: 1, is_in_array: false, is_blank: true }
    }

    /// The next entry, or `None` at the end. The error for an invalid entry names the line where it begins.
    pub(super) fn read(&mut self) -> Result<Option<Entry>, Failure> {
        let name = self.name;
        let unreadable = |error: io::Error| Failure::new(format!("cannot read {name}: {error}"));
        let first = self.skip_separators().map_err(unreadable)?;
        let line = self.line;
        let entry = match first {
            None if self.is_in_array => Err("the array has no `]`: the input is incomplete".to_owned()),
            None => return Ok(None),
            Some(b'{') => parse(&self.object().map_err(unreadable)?),
            Some(_) => Err(other_format(self.input.buffer())),
        };
        self.is_blank = false;
        entry.map(Some).map_err(|why| Failure::usage(format!("{name}, line {line}: {why}")))
    }

    /// Skips what may stand between objects, and notes line breaks and the brackets of an array. Returns the next byte
    /// without consuming it, or `None` at the end of the input.
    fn skip_separators(&mut self) -> io::Result<Option<u8>> {
        while let Some(&byte) = self.input.fill_buf()?.first() {
            match byte {
                b'\n' => self.line += 1,
                b' ' | b'\t' | b'\r' | b'\x0c' | b',' => {}
                b'[' if !self.is_in_array => {
                    self.is_in_array = true;
                    self.is_blank = false;
                }
                b']' if self.is_in_array => self.is_in_array = false,
                // Files that were joined have a byte order mark in the middle.
                _ if BYTE_ORDER_MARK.contains(&byte) => {}
                _ => return Ok(Some(byte)),
            }
            self.input.consume(1);
        }
        Ok(None)
    }

    /// Consumes the object whose `{` is the next byte, and returns its text. The text is incomplete if the input ends
    /// first, or if the object exceeds `OBJECT_BYTES_MAX`; `parse` reports both.
    fn object(&mut self) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        let mut strings = Strings::default();
        let mut depth = 0_usize;
        loop {
            let bytes = self.input.fill_buf()?;
            let is_end_of_input = bytes.is_empty();
            let mut count = 0;
            for &byte in bytes {
                count += 1;
                let is_in_string = strings.advance(byte);
                match byte {
                    b'\n' => self.line += 1,
                    b'{' if !is_in_string => depth += 1,
                    b'}' if !is_in_string => depth -= 1,
                    _ => {}
                }
                if depth == 0 {
                    break;
                }
            }
            text.extend_from_slice(&bytes[..count]);
            self.input.consume(count);
            if depth == 0 || is_end_of_input || text.len() > OBJECT_BYTES_MAX {
                return Ok(text);
            }
        }
    }
}

/// Parses and checks one object, decodes its value if it comes from Consul, and sets its `bytes`. The error is a
/// message for the user.
fn parse(text: &[u8]) -> Result<Entry, String> {
    if is_utf16(text) {
        return Err(other_format(text));
    }
    if text.len() > OBJECT_BYTES_MAX {
        return Err(format!("this object does not end within {OBJECT_BYTES_MAX} bytes"));
    }
    let text = std::str::from_utf8(text).map_err(|_| "this is not UTF-8: save it as UTF-8")?;
    let mut entry: Entry = serde_json::from_str(text).map_err(|error| {
        // Serde's position counts from the start of this object, not of the input, so it is cut off.
        let error = error.to_string();
        format!("{}: {EXPECTED}", error.split(" at line ").next().unwrap_or_default())
    })?;
    // Checks the length of the key.
    key(&entry.key)?;
    let about_key = |why: &str| format!("`{}`: {why}", Excerpt(&entry.key));
    if entry.flags.is_some() {
        let bytes = BASE64_STANDARD.decode(&entry.value);
        let bytes = bytes.map_err(|_| about_key("`flags` marks an export of Consul, but the value is not base64"))?;
        let binary = |_| about_key("the value is not UTF-8 text: remove its `flags` to import it as base64");
        entry.value = String::from_utf8(bytes).map_err(binary)?;
    }
    entry.bytes = check_size(&entry.key, &entry.value).map_err(|failure| about_key(&failure.to_string()))?;
    Ok(entry)
}

/// Reads Consul's `flags` as whether any is set. Never `None`, because even null flags mark a value as base64.
fn are_set<'de, D: Deserializer<'de>>(flags: D) -> Result<Option<bool>, D::Error> {
    Ok(Some(Option::<f64>::deserialize(flags)?.is_some_and(|flags| flags > 0.0)))
}

/// The advice for input that does not begin with a JSON object in UTF-8, but with these bytes.
fn other_format(bytes: &[u8]) -> String {
    match COMPRESSED.iter().find(|(magic, _)| bytes.starts_with(magic)) {
        Some((_, unpack)) => format!("this is compressed: use `{unpack} FILE | traitwire kv import`"),
        None if is_utf16(bytes) => "this is UTF-16: save it as UTF-8".to_owned(),
        None => EXPECTED.to_owned(),
    }
}
