//! Finds lists that serde accepted in place of objects.
//!
//! [`Strict`](super::strict::Strict) prevents this wherever it can watch. But serde buffers the content of untagged and
//! internally tagged enums and of flattened structs, and reads structs from that buffer, where a list of the fields in
//! their order will do. So the decoded value is encoded again and compared.

use serde_json::Value;

/// The path to a list in `json` that became an object in `value`.
pub(super) fn misplaced_list(json: &str, value: &dyn erased_serde::Serialize) -> Option<String> {
    let sent: Value = serde_json::from_str(json).ok()?;
    let understood = serde_json::to_value(value).ok()?;
    let mut path = String::new();
    if find(&sent, &understood, &mut path) { Some(path) } else { None }
}

/// Whether the caller's JSON, `sent`, has a list where `understood`, the decoded value encoded again, has an object. If
/// so, the steps to that list have been appended to `path`.
fn find(sent: &Value, understood: &Value, path: &mut String) -> bool {
    match (sent, understood) {
        // This is a misplaced list, unless `[x]` has merely become `x`, as with a type that accepts one value or many.
        (Value::Array(list), Value::Object(_)) => !matches!(list.as_slice(), [one] if one == understood),
        (Value::Array(sent), Value::Array(understood)) if sent.len() == understood.len() => {
            for (index, (sent, understood)) in sent.iter().zip(understood).enumerate() {
                if find_below(sent, understood, path, &format!("[{index}]")) {
                    return true;
                }
            }
            false
        }
        (Value::Object(sent), Value::Object(understood)) => {
            for (name, sent) in sent {
                let Some(understood) = understood.get(name) else { continue };
                let dot = if path.is_empty() { "" } else { "." };
                if find_below(sent, understood, path, &format!("{dot}{name}")) {
                    return true;
                }
            }
            false
        }
        _ => false,
    }
}

/// Whether a list in `sent` is an object in `understood`, for values that are one `step` below `path`. If so, `path`
/// leads to that list afterwards; otherwise it is unchanged.
fn find_below(sent: &Value, understood: &Value, path: &mut String, step: &str) -> bool {
    let length = path.len();
    path.push_str(step);
    let found = find(sent, understood, path);
    if !found {
        path.truncate(length);
    }
    found
}
