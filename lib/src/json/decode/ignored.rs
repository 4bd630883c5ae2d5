//! Removes the members of a message that its type ignores.
//!
//! Serde itself says what it skips, so nothing that a method can see is ever removed. A schema would not know of
//! aliases, and encoding the message again would reorder a hash set. Unknown members stay where serde buffers an object
//! first, as for a flattened field or an internally tagged enum.

use std::ops::Range;

use super::slot::Slot;
use super::strict::Seen;

/// `json` without the members that the type of `slot` ignores. It stays as it is if it does not fit that type.
pub(super) fn remove(json: &str, slot: &mut dyn Slot) -> String {
    let seen = Seen::default();
    seen.skipped_values.replace(Some(Vec::new()));
    if slot.fill_exactly(json, &seen).is_err() {
        return json.to_owned();
    }
    let skipped = seen.skipped_values.take().unwrap_or_default();
    without_members(json, &skipped).unwrap_or_else(|| json.to_owned())
}

/// `json` without the members whose values are at these addresses. `None` if one of them is not within the text.
fn without_members(json: &str, values: &[Range<usize>]) -> Option<String> {
    let mut kept = String::with_capacity(json.len());
    let mut rest = json;
    for value in values {
        let offset = value.start.checked_sub(rest.as_ptr().addr())?;
        // A skipped item of a list has no name, and stays.
        let Some(before) = strip_name(rest.get(..offset)?) else { continue };
        kept.push_str(before.trim_ascii_end());
        rest = rest.get(offset + value.len()..)?.trim_ascii_start();
        // One comma goes with the member: that after it, or for the last member that before it.
        if let Some(after_comma) = rest.strip_prefix(',') {
            rest = after_comma;
        } else if kept.ends_with(',') {
            kept.pop();
        }
    }
    kept.push_str(rest);
    Some(kept)
}

/// Removes the `"name":` at the end of a text. `None` if there is none.
fn strip_name(text: &str) -> Option<&str> {
    let mut text = text.trim_ascii_end().strip_suffix(':')?.trim_ascii_end().strip_suffix('"')?;
    loop {
        (text, _) = text.rsplit_once('"')?;
        // A quote within the name follows a backslash, and the one that opens it never does.
        if !text.ends_with('\\') {
            return Some(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    #[serde(default)]
    struct Order {
        #[serde(alias = "n")]
        count: u8,
        parts: Vec<Order>,
        labels: BTreeMap<String, Value>,
    }

    #[test]
    fn only_what_serde_skips_is_removed() {
        for (json, expected) in [
            (r#"{"trace":1}"#, "{}"),
            (r#"{"a":1,"b":{"c":[]},"n":2.0,"d":"}","e\\":null}"#, r#"{"n":2.0}"#),
            (r#"{"parts":[{"x":1},{"count":1,"x":2}]}"#, r#"{"parts":[{},{"count":1}]}"#),
            (r#"{"labels":{"x":{"y":1}},"x":1}"#, r#"{"labels":{"x":{"y":1}}}"#),
            (r#"{"x":1,"count":"many"}"#, r#"{"x":1,"count":"many"}"#),
        ] {
            assert_eq!(remove(json, &mut None::<Order>), expected);
        }
    }

    proptest! {
        #[test]
        fn any_name_is_removed_from_any_place(names in prop::collection::vec(r#"count|[\\":, é]{0,3}"#, 0..5)) {
            let part: Value = names.iter().map(|name| (name.clone(), json!(1))).collect();
            let known = if part.get("count").is_some() { json!({ "count": 1 }) } else { json!({}) };
            let order = json!({ "parts": [part, part] });
            for text in [format!("{order}"), format!("{order:#}")] {
                let kept: Value = serde_json::from_str(&remove(&text, &mut None::<Order>)).unwrap();
                prop_assert_eq!(kept, json!({ "parts": [known, known] }));
            }
        }
    }
}
