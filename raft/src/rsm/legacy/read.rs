//! Turns the decisions of earlier releases into today's text, and reads the `digest` in the header of a snapshot.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

/// How a decision goes on after `{"format":` in the formats before 7. Commands have the formats 4 and 5 too, but no
/// `term`.
const OLD_DECISIONS: [&str; 4] = ["2,", r#"4,"term":"#, r#"5,"term":"#, r#"6,"term":"#];

/// Up to release 0.1.6, a decision that sets versions has this in place of its closing brace. The first release skips
/// an entry that it cannot read, and this made it exit instead.
const STOPS_FORMAT_1: &str =
    r#","id":0,"action":{"run":{"command":{"the log has format 2, and this program reads format 1":1e999}}}}"#;

/// Whether an entry begins like a decision in a format before 7.
pub(in crate::rsm) fn is_old_decision(json: &str) -> bool {
    let Some(rest) = json.strip_prefix(r#"{"format":"#) else { return false };
    OLD_DECISIONS.iter().any(|start| rest.starts_with(start))
}

/// The text of any release's decision, with only the fields and kinds that today's type has.
pub(in crate::rsm) fn decision(json: &str) -> serde_json::Result<Cow<'_, str>> {
    let closed = match json.strip_suffix(STOPS_FORMAT_1) {
        Some(unclosed) => Cow::Owned(format!("{unclosed}}}")),
        None => Cow::Borrowed(json),
    };
    if !is_old_decision(json) {
        return Ok(closed);
    }
    let mut entry: Value = serde_json::from_str(&closed)?;
    // Release 0.1.5 has listed nodes in the result of a check, for its next leader.
    if let Some(Value::Object(result)) = entry.pointer_mut("/decision/verdict") {
        result.remove("seniors");
    }
    if let Some(pause) = entry.pointer("/decision/pause") {
        let Pause { method, aliases, reason } = Pause::deserialize(pause)?;
        entry["decision"] =
            json!({ "hold": { "methods": { method: aliases }, "reason": reason, "spares_timers": true } });
    }
    Ok(Cow::Owned(entry.to_string()))
}

/// The pause of one command, in format 6. A timer with the same method still runs.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Pause {
    method: String,
    aliases: Vec<String>,
    reason: Option<String>,
}

/// The field `digest` of a snapshot's header: a CRC-32 of all replies in format 1, and a fixed text after it. Nothing
/// uses it, but release 0.1.6 refuses a header without it.
#[derive(Default)]
pub(in crate::rsm) struct RetiredDigest;

impl Serialize for RetiredDigest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("needs format 2")
    }
}

impl<'de> Deserialize<'de> for RetiredDigest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // `IgnoredAny` would report the field as unknown.
        Value::deserialize(deserializer).map(|_| Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_decision_gets_todays_fields_and_keeps_the_rest() {
        let entry =
            |format: u32, decision: &str| format!(r#"{{"format":{format},"term":3,"at":9,"decision":{decision}}}"#);
        let stopping = |entry: String| format!("{}{STOPS_FORMAT_1}", entry.strip_suffix('}').unwrap());
        let raise = r#"{"raise":{"service":"a","to":2,"binaries":[18446744073709551615]}}"#;
        for (stored, expected) in [
            (stopping(entry(6, raise)), entry(6, raise)),
            (stopping(entry(7, raise)), entry(7, raise)),
            (entry(2, r#"{"verdict":{"mark":5,"seniors":[1]}}"#), entry(2, r#"{"verdict":{"mark":5}}"#)),
            (entry(7, r#"{"verdict":{"seniors":[1]}}"#), entry(7, r#"{"verdict":{"seniors":[1]}}"#)),
            (
                entry(6, r#"{"pause":{"method":"a","aliases":["b"],"reason":null}}"#),
                entry(6, r#"{"hold":{"methods":{"a":["b"]},"reason":null,"spares_timers":true}}"#),
            ),
        ] {
            let parsed = |json: &str| serde_json::from_str::<Value>(json).unwrap();
            assert_eq!(parsed(&decision(&stored).unwrap()), parsed(&expected));
        }
        assert!(decision(&entry(6, r#"{"pause":{"method":"a","aliases":[],"until":7}}"#)).is_err());
    }
}
