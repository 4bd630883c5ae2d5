//! Keeps the arguments of a replay in step with its replies.
//!
//! Suppose that `add` returned the id 3, and a later call finished job 3. In a replay without the first two jobs, `add`
//! returns 1, so that call must finish job 1. The same holds for a server that draws its ids at random.

use serde_json::Value;

/// Numbers and texts of the original run, each with what the replay has returned in its place.
#[derive(Default)]
pub(super) struct Renames(Vec<Rename>);

struct Rename {
    old: Value,
    new: Value,
}

impl Renames {
    /// Compares a message of the original run with that of the replay.
    pub(super) fn learn(&mut self, old: &Value, new: &Value) {
        match (old, new) {
            (Value::Number(_), Value::Number(_)) | (Value::String(_), Value::String(_)) if old != new => {
                self.0.push(Rename { old: old.clone(), new: new.clone() });
            }
            // In lists of different lengths, the same position may hold another thing.
            (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
                for (old, new) in old.iter().zip(new) {
                    self.learn(old, new);
                }
            }
            (Value::Object(old), Value::Object(_)) => {
                for (name, old) in old {
                    self.learn(old, &new[name]);
                }
            }
            _ => {}
        }
    }

    /// Replaces the old values in arguments. The first rename of a value counts, which is where an id was issued.
    pub(super) fn apply(&self, value: &Value) -> Value {
        match value {
            Value::Array(items) => items.iter().map(|item| self.apply(item)).collect(),
            Value::Object(fields) => fields.iter().map(|(name, field)| (name.clone(), self.apply(field))).collect(),
            _ => self.0.iter().find(|rename| rename.old == *value).map_or(value, |rename| &rename.new).clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn arguments_follow_the_replies() {
        for (old, new, expected) in [
            (json!(3), json!(1), json!({ "ids": [1, 2], "name": "a" })),
            (json!({ "x": 3, "y": 2 }), json!({ "x": 2, "y": 1 }), json!({ "ids": [2, 1], "name": "a" })),
            (json!(["a"]), json!(["b"]), json!({ "ids": [3, 2], "name": "b" })),
            (json!([2, 3]), json!([3]), json!({ "ids": [3, 2], "name": "a" })),
            (json!(3), json!(null), json!({ "ids": [3, 2], "name": "a" })),
        ] {
            let mut renames = Renames::default();
            renames.learn(&old, &new);
            assert_eq!(renames.apply(&json!({ "ids": [3, 2], "name": "a" })), expected, "{old} became {new}");
        }
    }
}
