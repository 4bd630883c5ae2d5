//! Scans JSON text without parsing it, for `kv import` and `kv txn`.

/// Follows a text byte by byte, and knows which bytes belong to its strings.
#[derive(Default)]
pub(super) struct Strings {
    is_open: bool,
    is_escaped: bool,
}

impl Strings {
    /// Takes the next byte, and returns whether a string is open after it.
    pub(super) fn contain(&mut self, byte: u8) -> bool {
        self.is_open ^= byte == b'"' && !self.is_escaped;
        self.is_escaped = self.is_open && byte == b'\\' && !self.is_escaped;
        self.is_open
    }
}

/// Writes `3.0` as `3`: JSON Schema calls both an integer, but serde only the second. A detour through a parsed value
/// would round large numbers, and hide duplicate fields.
pub(super) fn without_zero_fractions(json: &str) -> String {
    let (mut plain, mut copied, mut strings) = (String::new(), 0, Strings::default());
    for (place, byte) in json.bytes().enumerate() {
        if !strings.contain(byte) && byte == b'.' {
            let rest = json[place + 1..].trim_start_matches('0');
            if rest.trim_start().starts_with([',', '}', ']']) {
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
