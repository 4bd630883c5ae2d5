//! Where the next page of a map begins.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// The text of a cursor begins with one of these.
const WHOLE: char = 'k';
const INCOMPLETE: char = 'p';

#[derive(Debug, PartialEq)]
pub(super) struct Cursor {
    /// The lowest key that the page may have: a sort key, or the text of a key of a `SortedMap`.
    pub(super) first_key: Vec<u8>,
    /// Whether an earlier page could not read all keys of the map. Rows may be missing then, even if the map shrinks.
    pub(super) is_incomplete: bool,
}

impl Cursor {
    pub(super) fn at(first_key: Vec<u8>) -> Self {
        Self { first_key, is_incomplete: false }
    }

    /// The end of an incomplete listing. No sort key begins with so high a byte.
    pub(super) fn after_all_keys() -> Self {
        Self { first_key: vec![u8::MAX], is_incomplete: true }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let encoded = text.strip_prefix([WHOLE, INCOMPLETE])?;
        let first_key = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        Some(Self { first_key, is_incomplete: text.starts_with(INCOMPLETE) })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.is_incomplete { INCOMPLETE } else { WHOLE };
        write!(formatter, "{mark}{}", URL_SAFE_NO_PAD.encode(&self.first_key))
    }
}
