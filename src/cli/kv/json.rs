//! Scans JSON text without parsing it, for `kv import` and `kv txn`.

/// Follows a text byte by byte, and knows which bytes belong to its strings.
#[derive(Default)]
pub(super) struct Strings {
    is_open: bool,
    /// Whether the last byte was a backslash that escapes the next one.
    is_escaped: bool,
}

impl Strings {
    /// Takes the next byte, and returns whether a string is open after it.
    pub(super) fn advance(&mut self, byte: u8) -> bool {
        if self.is_escaped {
            self.is_escaped = false;
        } else if byte == b'"' {
            self.is_open = !self.is_open;
        } else if byte == b'\\' && self.is_open {
            self.is_escaped = true;
        }
        self.is_open
    }
}

/// Rewrites numbers such as `3.0` to `3`: JSON Schema calls both an integer, but serde only the second. This works on
/// the text, because parsing it into a `Value` would round large numbers, and hide duplicate fields.
pub(super) fn without_zero_fractions(json: &str) -> String {
    let mut plain = String::new();
    // The text before this position has been copied or skipped.
    let mut copied = 0;
    let mut strings = Strings::default();
    for (place, byte) in json.bytes().enumerate() {
        let is_in_string = strings.advance(byte);
        if byte == b'.' && !is_in_string {
            let rest = json[place + 1..].trim_start_matches('0');
            // The fraction had only zeros if the number ends after them.
            let has_only_zeros = rest.trim_start().starts_with([',', '}', ']']);
            if has_only_zeros {
                plain += &json[copied..place];
                copied = json.len() - rest.len();
            }
        }
    }
    plain + &json[copied..]
}

#[cfg(test)]
mod tests {
    use super::without_zero_fractions;

    #[test]
    fn only_whole_numbers_lose_their_fractions() {
        assert_eq!(
            without_zero_fractions(r#"["\"1.0,\\",0.0,1.05,1.0e3,9007199254740993.00 ]"#),
            r#"["\"1.0,\\",0,1.05,1.0e3,9007199254740993 ]"#
        );
    }
}
