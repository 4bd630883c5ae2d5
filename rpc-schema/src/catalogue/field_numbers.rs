//! The numbers of fields in `.proto` files, which the lock keeps. The JSON on the wire does not contain them, but
//! Protobuf's tools compare files by them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::SchemaError;

/// The greatest number that Protobuf allows.
const NUMBER_MAX: u32 = (1 << 29) - 1;

/// The numbers that Protobuf keeps for itself.
const IMPLEMENTATION_NUMBERS: std::ops::RangeInclusive<u32> = 19_000..=19_999;

/// The numbers of the fields of all Protobuf messages, by the full names of the messages. A number is never used for
/// another field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FieldNumbers {
    messages: BTreeMap<String, MessageNumbers>,
}

/// The numbers of the fields of one message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MessageNumbers {
    /// The number of each field, by its name in JSON.
    #[serde(default)]
    pub(crate) fields: BTreeMap<String, u32>,
    /// The numbers of removed fields, and the names that the fields had.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) reserved: BTreeMap<u32, String>,
}

impl FieldNumbers {
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// The numbers of a message with these fields. Known fields keep their numbers, and new ones get the next free
    /// numbers. A removed field that comes back is a new one, because its type may have changed. The numbers of removed
    /// fields are reserved. The result is not stored: `record` does that.
    pub(crate) fn for_message(&self, message: &str, fields: &[&str]) -> MessageNumbers {
        let mut numbers = self.messages.get(message).cloned().unwrap_or_default();
        let (fields_left, removed): (BTreeMap<_, _>, BTreeMap<_, _>) =
            numbers.fields.into_iter().partition(|(name, _)| fields.contains(&name.as_str()));
        numbers.fields = fields_left;
        numbers.reserved.extend(removed.into_iter().map(|(name, number)| (number, name)));
        let mut last = numbers.numbers().max().unwrap_or(0);
        for name in fields {
            if !numbers.fields.contains_key(*name) {
                last = following(last);
                numbers.fields.insert((*name).to_owned(), last);
            }
        }
        numbers
    }

    /// Records the numbers of a message that has or had fields.
    pub(crate) fn record(&mut self, message: String, numbers: MessageNumbers) {
        if numbers != MessageNumbers::default() {
            self.messages.insert(message, numbers);
        }
    }

    /// Fails if Protobuf would reject a number, or if two fields have the same.
    pub(crate) fn check(&self) -> Result<(), SchemaError> {
        for (message, numbers) in &self.messages {
            let mut all: Vec<u32> = numbers.numbers().collect();
            all.sort_unstable();
            let problem = if let Some(pair) = all.windows(2).find(|pair| pair[0] == pair[1]) {
                format!("two fields have the number {}", pair[0])
            } else if let Some(number) = all.iter().find(|number| !is_valid(**number)) {
                format!("{number} is not a valid number of a field")
            } else {
                continue;
            };
            return Err(SchemaError::Document(format!("it has wrong numbers for {message}: {problem}")));
        }
        Ok(())
    }
}

impl MessageNumbers {
    /// All numbers that must not be given to another field.
    fn numbers(&self) -> impl Iterator<Item = u32> {
        self.fields.values().chain(self.reserved.keys()).copied()
    }
}

/// Whether Protobuf allows a field to have this number.
pub(crate) fn is_valid(number: u32) -> bool {
    (1..=NUMBER_MAX).contains(&number) && !is_reserved(number)
}

fn is_reserved(number: u32) -> bool {
    IMPLEMENTATION_NUMBERS.contains(&number)
}

/// The number for the field after the one with the number `last`.
pub(crate) fn following(last: u32) -> u32 {
    let next = last.saturating_add(1);
    if is_reserved(next) { IMPLEMENTATION_NUMBERS.end() + 1 } else { next }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::FieldNumbers;

    /// The numbers after a message had each of these lists of fields in turn.
    fn after(versions: &[&[&str]]) -> serde_json::Value {
        let mut numbers = FieldNumbers::default();
        for fields in versions {
            numbers.record("Message".to_owned(), numbers.for_message("Message", fields));
        }
        json!(numbers)["Message"].take()
    }

    #[test]
    fn fields_keep_their_numbers_and_new_ones_follow() {
        assert_eq!(after(&[&["b", "a"]]), json!({ "fields": { "b": 1, "a": 2 } }));
        assert_eq!(after(&[&["b", "a"], &["a", "c", "b"]]), json!({ "fields": { "b": 1, "a": 2, "c": 3 } }));
    }

    #[test]
    fn the_number_of_a_removed_field_stays_reserved() {
        let removed = json!({ "fields": { "a": 1 }, "reserved": { "2": "b" } });
        assert_eq!(after(&[&["a", "b"], &["a"]]), removed);
        let added = json!({ "fields": { "a": 1, "c": 3 }, "reserved": { "2": "b" } });
        assert_eq!(after(&[&["a", "b"], &["a"], &["a", "c"]]), added);
        let back = json!({ "fields": { "a": 1, "b": 3 }, "reserved": { "2": "b" } });
        assert_eq!(after(&[&["a", "b"], &["a"], &["b", "a"]]), back);
    }

    #[test]
    fn the_numbers_that_protobuf_uses_itself_are_left_out() {
        let known = json!({ "Message": { "fields": { "a": 18_999 } } });
        let numbers: FieldNumbers = serde_json::from_value(known).expect("it is valid");
        assert_eq!(numbers.for_message("Message", &["a", "b", "c"]).fields["c"], 20_001);
    }

    #[test]
    fn numbers_that_protobuf_would_reject_are_reported() {
        let problem = |fields| {
            let numbers: FieldNumbers =
                serde_json::from_value(json!({ "M": { "fields": fields } })).expect("it parses");
            numbers.check().map_err(|error| error.to_string())
        };
        assert_eq!(problem(json!({ "a": 1, "b": 536_870_911 })), Ok(()));
        let twice = Err("it has wrong numbers for M: two fields have the number 2".to_owned());
        assert_eq!(problem(json!({ "a": 2, "b": 2 })), twice);
        for number in [0, 19_500, 536_870_912] {
            let error = format!("it has wrong numbers for M: {number} is not a valid number of a field");
            assert_eq!(problem(json!({ "a": number })), Err(error));
        }
    }
}
