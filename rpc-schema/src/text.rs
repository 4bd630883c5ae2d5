//! Text as people save it: the one reader for files that somebody has written or edited.

use std::borrow::Cow;
use std::io::{self, ErrorKind};
use std::path::Path;

/// The byte order mark in UTF-8, with which editors on Windows begin a file.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Reads a file with [`decode`].
///
/// # Errors
/// If the file cannot be read, or is not text.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&std::fs::read(path)?).map(Cow::into_owned)
}

/// The text in UTF-8, or in UTF-16 with a byte order mark. The mark is left out, and line ends stay as they are.
///
/// # Errors
/// For any other encoding.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let invalid = |why: &str| io::Error::new(ErrorKind::InvalidData, format!("{why}: save it as UTF-8"));
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, rest) = bytes.as_chunks();
        let text: Option<String> = char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok).collect();
        match text {
            // UTF-32 can begin with the same byte order mark, and then decodes to a text with zeros.
            Some(text) if rest.is_empty() && !text.contains('\0') => Ok(Cow::Owned(text)),
            _ => Err(invalid("this is UTF-32, or damaged UTF-16")),
        }
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ if is_utf16(bytes) => Err(invalid("this is UTF-16 without a byte order mark")),
        _ => {
            let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
            std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
                invalid(&format!("line {line} is not UTF-8"))
            })
        }
    }
}

/// Whether a text begins as UTF-16 does: with its byte order mark, or with two ASCII characters of two bytes each.
pub fn is_utf16(bytes: &[u8]) -> bool {
    // 9 is the tab and 126 the tilde: the range has all ASCII characters that a text uses.
    matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [9..=126, 0, 9..=126, 0, ..] | [0, 9..=126, 0, 9..=126, ..])
}

/// The message for a text that is not the expected JSON. serde only says what it has expected, so this adds what a
/// person has written there instead.
pub fn json_mistake(text: &str, error: &serde_json::Error) -> String {
    if text.trim().is_empty() {
        return "it is empty".to_owned();
    }
    match json_syntax_hint(text, error) {
        Some(hint) => format!("{error}: {hint}"),
        None => error.to_string(),
    }
}

/// Names the usual mistakes, by what stands at the position of a syntax error.
pub fn json_syntax_hint(text: &str, error: &serde_json::Error) -> Option<&'static str> {
    if !error.is_syntax() {
        return None;
    }
    let line = text.lines().nth(error.line().saturating_sub(1))?;
    // Columns count bytes, from 1.
    let found = line.get(error.column().saturating_sub(1)..)?.chars().next()?;
    match found {
        '/' | '#' => Some("JSON has no comments"),
        '`' => Some("remove the fence of the Markdown block"),
        '“' | '”' | '„' | '‘' | '’' | '\'' => Some("JSON needs straight double quotes"),
        '\u{a0}' => Some("this is a no-break space, as web pages have them"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "{\"a\":\"grün 🌲\"}\r\n";

    fn utf16(mark: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("{mark}{TEXT}").encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn the_forms_of_windows_give_the_same_text() {
        let marked = format!("\u{feff}{TEXT}").into_bytes();
        for bytes in [TEXT.into(), marked, utf16("\u{feff}", u16::to_le_bytes), utf16("\u{feff}", u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).unwrap(), TEXT);
        }
    }

    #[test]
    fn the_usual_mistakes_in_json_are_named() {
        for (text, expected) in [
            ("\n", "it is empty"),
            ("// why\n{}", "line 1 column 1: JSON has no comments"),
            ("{\"ä\": 1 # why\n}", "JSON has no comments"),
            ("```json\n{}\n```", "remove the fence of the Markdown block"),
            ("{\n“a”: 1}", "line 2 column 1: JSON needs straight double quotes"),
            ("{\u{a0}}", "as web pages have them"),
            ("[1,]", "trailing comma at line 1 column 4"),
        ] {
            let error = serde_json::from_str::<serde_json::Value>(text).unwrap_err();
            let message = json_mistake(text, &error);
            assert!(message.ends_with(expected), "{text}: {message}");
        }
    }

    #[test]
    fn other_encodings_are_named() {
        let cut = utf16("\u{feff}", u16::to_le_bytes)[..7].to_vec();
        for (bytes, expected) in [
            (utf16("", u16::to_le_bytes), "UTF-16 without a byte order mark"),
            (utf16("", u16::to_be_bytes), "UTF-16 without a byte order mark"),
            (cut, "damaged UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0".to_vec(), "UTF-32"),
            (b"{\n\"gr\xfcn\"".to_vec(), "line 2 is not UTF-8"),
        ] {
            let error = decode(&bytes).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
