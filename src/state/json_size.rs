//! How long texts are as JSON, without encoding them.

/// Whether JSON escapes any byte of a text.
pub(super) fn has_escapes(text: &str) -> bool {
    // Without an early return, the compiler checks many bytes at once.
    text.bytes().fold(false, |any, byte| any | (byte < b' ') | (byte == b'"') | (byte == b'\\'))
}

/// About how long a text is as JSON, without its quotes.
pub(super) fn json_bytes(text: &str) -> u64 {
    text.len() as u64 + escapes(text)
}

/// About how many bytes JSON adds to a text.
pub(super) fn escapes(text: &str) -> u64 {
    if !has_escapes(text) {
        return 0;
    }
    // Removing a lease counts all its values in one step. Sums that fit in a byte let the compiler take many at once.
    let added_by_all = |bytes: &[u8]| u64::from(bytes.iter().fold(0_u8, |sum, byte| sum.wrapping_add(added_by(*byte))));
    let (chunks, rest) = text.as_bytes().as_chunks::<32>();
    chunks.iter().map(|chunk| added_by_all(chunk)).sum::<u64>() + added_by_all(rest)
}

/// How many bytes JSON adds to this one. It has no branches, for the same reason.
#[inline]
fn added_by(byte: u8) -> u8 {
    let has_letter = (byte == b'\n') | (byte == b'\r') | (byte == b'\t');
    let has_backslash = (byte < b' ') | (byte == b'"') | (byte == b'\\');
    // Other control characters take six bytes, such as `\u001b`.
    let has_number = (byte < b' ') & !has_letter;
    u8::from(has_backslash) | u8::from(has_number) << 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_counted_in_texts_of_any_length() {
        for (letter, added) in
            [("a", 0), ("é", 0), ("\"", 1), ("\\", 1), ("\n", 1), ("\r", 1), ("\t", 1), ("\u{1b}", 5)]
        {
            for count in [1, 31, 32, 33, 1_000] {
                assert_eq!(escapes(&letter.repeat(count)), added * count as u64, "{count} of {letter:?}");
            }
        }
    }
}
