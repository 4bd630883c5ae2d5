//! Reads the input of `kv import`: JSON objects, one after another or in an array, with any layout.

use std::io::{self, BufRead, BufReader, Read};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use traitwire::log::Excerpt;
use traitwire_schema::text::{self, json_error};

use super::super::json::Strings;
use super::super::{TEXT_BYTES_MAX, check_size};
use crate::cli::arguments::key;
use crate::cli::failure::Failure;

/// An object may spell out each character of its value as `\uXXXX`.
const OBJECT_BYTES_MAX: usize = 6 * TEXT_BYTES_MAX;

const EXPECTED: &str = r#"write each key on a line of its own, as {"key":"a","value":"1"}"#;

/// The program that has written the input.
#[derive(Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// Values are base64 in objects with `flags`, and text in all others.
    #[default]
    Auto,
    /// All values are base64.
    Consul,
}

/// An object of `kv export`, `kv list --json` or `consul kv export`. Consul's HTTP API writes capitals.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Object {
    #[serde(alias = "Key")]
    key: String,
    /// Consul writes null for an empty one. With `deserialize_with`, the field must still be there.
    #[serde(alias = "Value", deserialize_with = "Option::deserialize")]
    value: Option<String>,
    lease: Option<u64>,
    /// The session that holds the key in Consul. It is missing, null or empty if there is none.
    #[serde(alias = "Session")]
    session: Option<String>,
    /// Whether it has flags. Only Consul writes this field.
    #[serde(default, alias = "Flags", deserialize_with = "are_set")]
    flags: Option<bool>,
    /// Only Consul writes these two.
    #[serde(alias = "Namespace")]
    namespace: Option<String>,
    #[serde(alias = "Partition")]
    partition: Option<String>,
    #[serde(default, rename = "version", alias = "CreateIndex")]
    _version: IgnoredAny,
    #[serde(default, rename = "revision", alias = "ModifyIndex")]
    _revision: IgnoredAny,
    #[serde(default, rename = "LockIndex")]
    _lock_index: IgnoredAny,
}

/// A key to import.
#[derive(Default)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) lease: Option<u64>,
    /// Whether a session of Consul holds the key. Its value is then not read.
    pub(super) has_session: bool,
    pub(super) has_flags: bool,
    /// Whether the value was taken as it is, but stands in an array as Consul's do, and resembles base64.
    pub(super) may_be_base64: bool,
    /// The size of key and value as JSON.
    pub(super) bytes: usize,
}

/// Holds one object at a time, so the input may have any size.
pub(super) struct Entries<'a, R> {
    name: &'a str,
    format: Format,
    input: text::Reader<BufReader<R>>,
    line: u64,
    is_in_array: bool,
    /// Whether there was nothing but white space so far.
    pub(super) is_blank: bool,
}

impl<'a, R: Read> Entries<'a, R> {
    pub(super) fn new(name: &'a str, format: Format, input: R) -> Self {
        let input = text::Reader::new(BufReader::new(input));
        Self { name, format, input, line: 1, is_in_array: false, is_blank: true }
    }

    /// The next entry, or `None` at the end. The error for an invalid entry names the line where it begins.
    pub(super) fn read(&mut self) -> Result<Option<Entry>, Failure> {
        let name = self.name;
        let unreadable = |error: io::Error| {
            if error.kind() == io::ErrorKind::InvalidData {
                return Failure::usage(format!("{name}, {error}"));
            }
            Failure::new(format!("cannot read {name}: {error}"))
        };
        let first = self.skip_separators().map_err(unreadable)?;
        let line = self.line;
        let entry = match first {
            None if self.is_in_array => Err("the array has no `]`: the input is incomplete".to_owned()),
            None => return Ok(None),
            Some(b'{') => parse(&self.object().map_err(unreadable)?, self.format, self.is_in_array),
            Some(_) => {
                // Only one character is shown, because the rest may be a secret, as in a file of variables.
                let rest = String::from_utf8_lossy(self.input.fill_buf().map_err(unreadable)?);
                Err(format!(
                    "a JSON object cannot begin with {:?}: {EXPECTED}",
                    rest.chars().next().unwrap_or_default()
                ))
            }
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

/// Parses and checks one object, and decodes its value if it comes from Consul. The error is a message for the user.
fn parse(text: &[u8], format: Format, is_in_array: bool) -> Result<Entry, String> {
    let Object { key: name, value, lease, session, flags, namespace, partition, .. } = parse_object(text)?;
    // The key is left out, so a value that is not text must not stop the import.
    if session.is_some_and(|session| !session.is_empty()) {
        return Ok(Entry { key: name, has_session: true, ..Entry::default() });
    }
    // Checks the length of the key.
    key(&name)?;
    let about_key = |why: &str| format!("`{}`: {why}", Excerpt(&name));
    let is_from_consul = format == Format::Consul || flags.is_some() || namespace.is_some() || partition.is_some();
    // Keys of different namespaces could overwrite each other.
    if [namespace, partition].into_iter().flatten().any(|scope| !scope.is_empty() && scope != "default") {
        return Err(about_key("the store has no namespaces and partitions: move them into the key, or remove them"));
    }
    let value = match value {
        Some(value) if is_from_consul => {
            let bytes = BASE64_STANDARD.decode(value);
            let bytes = bytes.map_err(|_| about_key("this is an export of Consul, but the value is not base64"))?;
            let remedy = match flags {
                Some(_) => "remove its `flags` to import it as base64",
                None => "to import it as base64, keep only its `key` and `value`, and omit `--format`",
            };
            String::from_utf8(bytes).map_err(|_| about_key(&format!("the value is not UTF-8 text: {remedy}")))?
        }
        Some(value) => value,
        None if is_from_consul => String::new(),
        None => return Err(about_key("the value is null: write a text, or pass `--format consul` for Consul's keys")),
    };
    let bytes = check_size(&name, &value).map_err(|failure| about_key(&failure.to_string()))?;
    let may_be_base64 = is_in_array && !is_from_consul && resembles_base64(&value);
    Ok(Entry { key: name, value, lease, has_session: false, has_flags: flags == Some(true), may_be_base64, bytes })
}

fn parse_object(text: &[u8]) -> Result<Object, String> {
    if text.len() > OBJECT_BYTES_MAX {
        return Err(format!("this object does not end within {OBJECT_BYTES_MAX} bytes"));
    }
    // Serde's position counts from the start of the object, not of the input.
    serde_json::from_slice(text).map_err(|error| format!("{} of this object: {EXPECTED}", json_error(&error)))
}

/// Many short words are valid base64, so only a padded value counts, or one that decodes to a text.
fn resembles_base64(value: &str) -> bool {
    let Ok(bytes) = BASE64_STANDARD.decode(value) else { return false };
    !bytes.is_empty() && (value.ends_with('=') || std::str::from_utf8(&bytes).is_ok())
}

/// Reads Consul's `flags` as whether any is set. Never `None`, because even null flags mark a value as base64.
fn are_set<'de, D: Deserializer<'de>>(flags: D) -> Result<Option<bool>, D::Error> {
    Ok(Some(Option::<f64>::deserialize(flags)?.is_some_and(|flags| flags > 0.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first value, with `?` if it is ambiguous, or the error.
    fn first(input: impl AsRef<[u8]>, format: Format) -> String {
        match Entries::new("in", format, input.as_ref()).read() {
            Ok(Some(entry)) if entry.has_session => "held".to_owned(),
            Ok(Some(entry)) => format!("={}{}.", entry.value, if entry.may_be_base64 { "?" } else { "" }),
            Ok(None) => String::new(),
            Err(failure) => failure.to_string(),
        }
    }

    #[test]
    fn the_forms_of_other_stores_are_read_or_named() {
        use Format::{Auto, Consul};
        for (input, format, expected) in [
            (r#"[{"key":"a","value":"dmFsdWUx"}]"#, Auto, "=dmFsdWUx?."),
            (r#"[{"key":"a","value":"dmFsdWUx"}]"#, Consul, "=value1."),
            (r#"{"key":"a","value":"dmFsdWUx"}"#, Auto, "=dmFsdWUx."),
            (r#"[{"key":"a","value":"/w=="}]"#, Auto, "=/w==?."),
            (r#"[{"key":"a","value":"/w=="}]"#, Consul, "omit `--format`"),
            (r#"[{"key":"a","value":"blue"}]"#, Auto, "=blue."),
            (r#"[{"key":"a","flags":0,"value":null}]"#, Auto, "=."),
            (r#"[{"key":"a","value":null}]"#, Auto, "the value is null"),
            (r#"[{"key":"a","flags":0}]"#, Auto, "missing field `value`"),
            (r#"[{"key":"a","value":"MQ==","namespace":"default","partition":""}]"#, Auto, "=1."),
            (r#"[{"key":"a","value":"MQ==","namespace":"team"}]"#, Auto, "no namespaces"),
            (r#"[{"LockIndex":0,"Key":"a","Flags":0,"Value":"MQ==","CreateIndex":5,"ModifyIndex":6}]"#, Auto, "=1."),
            (r#"{"header":{"revision":3},"kvs":[]}"#, Auto, "unknown field `header`"),
            (r#"{"a":"1"}"#, Auto, "unknown field `a`"),
            (r#"[{"Key":"a","Flags":0,"Value":"/w==","Session":"adf4238a"}]"#, Auto, "held"),
            (r#"[{"Key":"a","Flags":0,"Value":"MQ==","Session":""}]"#, Auto, "=1."),
            (r#"[{"Key":"a","Flags":0,"Value":"MQ==","Session":null}]"#, Auto, "=1."),
            (r#"{"key":"a","key":"b","value":""}"#, Auto, "duplicate field `key`"),
            (r#"{"key":"ü","value":8080}"#, Auto, "integer, expected a string at line 1 column 24 of this object"),
            ("{\n\"flags\": \"secret\",\n}", Auto, "invalid type: string, expected f64 at line 2"),
            ("{“key”:1}", Auto, "key must be a string"),
            (r#"{"key":"a","value":"secret"#, Auto, "EOF while parsing a string"),
            ("\n// Staging", Auto, "line 2: a JSON object cannot begin with '/'"),
            ("secret=secret", Auto, "cannot begin with 's'"),
        ] {
            let outcome = first(input, format);
            assert!(outcome.contains(expected) && !outcome.contains("secret"), "{input}: {outcome}");
        }
    }

    #[test]
    fn a_value_is_the_same_in_each_encoding_or_is_refused() {
        let marked = "\u{feff}{\"key\":\"a\",\r\n\"value\":\"ü\"}\r\n";
        let utf16 = |unit: u16| -> Vec<u8> {
            let units = marked.encode_utf16().map(|other| if other == 0xfc { unit } else { other });
            units.flat_map(u16::to_le_bytes).collect()
        };
        for (input, expected) in [
            (marked.into(), "=ü."),
            (utf16(0xfc), "=ü."),
            (utf16(0xd800), "in, line 2 is not valid UTF-16LE: save it as UTF-8"),
            (b"{\"key\":\"a\",\"value\":\"\xfc\"}".to_vec(), "in, line 1 is not valid UTF-8: save it as UTF-8"),
        ] {
            assert_eq!(first(input, Format::Auto), expected);
        }
    }
}
