//! The text of a reply that a session keeps. A snapshot clones all of them, so a clone never allocates.

use std::sync::Arc;

/// Enough for the reply to a put. With the length and the variant's tag, this fills five words.
const INLINE_BYTES_MAX: usize = 38;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum ReplyText {
    /// Most replies are short. In an `Arc`, each would cost every node an allocation, and later an atomic operation on
    /// memory that has left the CPU's cache.
    Inline { len: u8, bytes: [u8; INLINE_BYTES_MAX] },
    /// Snapshots share a long one.
    Shared(Arc<str>),
}

impl ReplyText {
    pub(super) fn new(text: &str) -> Self {
        if text.len() > INLINE_BYTES_MAX {
            return Self::Shared(text.into());
        }
        let mut bytes = [0; INLINE_BYTES_MAX];
        bytes[..text.len()].copy_from_slice(text.as_bytes());
        Self::Inline { len: u8::try_from(text.len()).expect("the text is short"), bytes }
    }

    /// The length in bytes.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Inline { len, .. } => usize::from(*len),
            Self::Shared(text) => text.len(),
        }
    }

    pub(super) fn as_str(&self) -> &str {
        match self {
            Self::Inline { bytes, .. } => str::from_utf8(&bytes[..self.len()]).expect("a whole text was copied"),
            Self::Shared(text) => text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_any_length_stay_whole_and_only_long_ones_are_shared() {
        for character in ["a", "\0", "é", "€", "🦀"] {
            for count in 0..300 {
                let text = character.repeat(count);
                let kept = ReplyText::new(&text);
                let copy = kept.clone();
                assert_eq!(copy.as_str(), text);
                assert_eq!(copy.len(), text.len());
                assert_eq!(std::ptr::eq(kept.as_str(), copy.as_str()), text.len() > INLINE_BYTES_MAX);
            }
        }
    }
}
