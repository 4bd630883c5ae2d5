//! New texts. The caller checks them against the schema, and asks again if necessary.

use fastrand::Rng;

use super::{pattern, pick};
use crate::example::format_sample;
use crate::schema::Schema;

/// There are few of these, so that two calls often mean the same thing.
const ORDINARY: [&str; 8] = ["a", "a", "b", "b", "c", "d", "ada", "bob"];

/// Texts that programs easily get wrong.
const ODD: [&str; 22] = [
    " ",
    "A",
    " a ",
    "a b",
    "a/b",
    "a:b,c=d",
    "a@b.c",
    "é",
    "İß",
    "1",
    "-0",
    "\0",
    "'\"\\/\u{8}\u{c}\n\r\t",
    "\u{7f}\u{80}\u{9f}",
    "\u{2028}\u{2029}",
    "\u{feff}\u{202e}\u{200d}",
    "e\u{301}\u{1f1e9}\u{1f1ea}",
    "\u{10ffff}\u{fffd}\u{ffff}",
    "__proto__",
    "null",
    "${x}%s%n",
    "a/../b",
];

/// The longest text that a schema can demand.
const REQUIRED_CHARS_MAX: u64 = 1 << 20;

/// A text for the field `name` that a service probably accepts.
pub(super) fn ordinary(schema: &Schema, random: &mut Rng, name: &str) -> Result<String, String> {
    if let Some(text) = of_fixed_form(schema, random)? {
        return Ok(text);
    }
    // A field such as `contact_email` probably has that format, even if its schema is silent.
    let last_word = name.rsplit('_').next().unwrap_or_default();
    let text = match of_format(last_word, random) {
        Some(text) => text,
        // Some texts are new, or no collection could grow beyond a few entries.
        None if random.u8(..4) == 0 => (0..random.usize(3..=8)).map(|_| random.lowercase()).collect(),
        None => (*pick(random, &ORDINARY)).to_owned(),
    };
    Ok(with_allowed_length(schema, text))
}

pub(super) fn edge(schema: &Schema, random: &mut Rng, long_chars: usize) -> Result<String, String> {
    if let Some(text) = of_fixed_form(schema, random)? {
        return Ok(text);
    }
    let text = match random.u8(..10) {
        0 | 1 => String::new(),
        2 => "x".repeat(long_chars),
        // Wherever a program cuts this text by bytes, it does so within a character for two of the three shifts.
        3 | 4 => "x".repeat(random.usize(..3)) + &"€".repeat(long_chars / *pick(random, &[3, 20])),
        5 => (0..random.usize(..40)).map(|_| random.char(..)).collect(),
        _ => (*pick(random, &ODD)).to_owned(),
    };
    Ok(with_allowed_length(schema, text))
}

/// A text of the schema's pattern, encoding or format. `None` if it has none of them.
fn of_fixed_form(schema: &Schema, random: &mut Rng) -> Result<Option<String>, String> {
    let rules = &schema.string;
    if rules.length.min > REQUIRED_CHARS_MAX {
        return Err(format!("it needs over {REQUIRED_CHARS_MAX} characters"));
    }
    let least_chars = rules.length.min as usize;
    let text = match (rules.content_encoding.as_deref(), &rules.pattern) {
        (Some("base64"), _) => "AAAA".repeat(least_chars / 4) + *pick(random, &["", "AA==", "/+8=", "AAAA"]),
        (Some("base16"), _) => {
            let digits = if least_chars == 0 { 2 * random.usize(..3) } else { least_chars.next_multiple_of(2) };
            (0..digits).map(|_| char::from(*pick(random, b"0123456789abcdefABCDEF"))).collect()
        }
        (_, Some(pattern)) => pattern::text_of(pattern, least_chars, random)?,
        (_, None) => return Ok(schema.format.as_deref().and_then(|format| of_format(format, random))),
    };
    Ok(Some(text))
}

/// One of several texts of a format, if that is known.
fn of_format(format: &str, random: &mut Rng) -> Option<String> {
    let sample = format_sample(format)?;
    let number = random.u8(..8);
    let date = *pick(random, &["1969-12-31", "1970-01-01", "2024-02-29", "2030-01-31", "2030-12-31", "9999-12-31"]);
    let time = *pick(random, &["00:00:00", "12:30:00", "23:59:59"]);
    Some(match format {
        "date-time" => format!("{date}T{time}Z"),
        "partial-date-time" => format!("{date}T{time}"),
        "date" => date.to_owned(),
        "time" => format!("{time}Z"),
        "partial-time" => time.to_owned(),
        "email" => format!("user{number}@example.invalid"),
        // A server may connect to these, so they are reserved names and addresses that lead nowhere.
        "hostname" => format!("host{number}.invalid"),
        "uri" | "url" => format!("https://example.invalid/{number}"),
        "ip" | "ipv4" => format!("192.0.2.{number}"),
        "ipv6" => format!("2001:db8::{number}"),
        "uuid" => format!("00000000-0000-4000-8000-{:012x}", random.u8(..)),
        _ => sample.to_owned(),
    })
}

/// Whether a text has the punctuation of the schema's format, such as the four hyphens of a UUID.
pub(super) fn resembles_format(schema: &Schema, text: &str) -> bool {
    let Some(sample) = schema.format.as_deref().and_then(format_sample) else { return true };
    let mut rest = text.chars();
    sample.chars().filter(char::is_ascii_punctuation).all(|mark| rest.any(|character| character == mark))
}

/// Pads or cuts a text.
fn with_allowed_length(schema: &Schema, text: String) -> String {
    let allowed = schema.string.length;
    let length = (text.chars().count() as u64).max(allowed.min).min(allowed.max.unwrap_or(u64::MAX));
    text.chars().chain(std::iter::repeat('x')).take(length as usize).collect()
}
