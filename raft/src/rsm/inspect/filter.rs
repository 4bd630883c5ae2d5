//! Keeps the rows of a page for which the conditions of `where` hold.
//!
//! A condition is tested on the JSON of a row, outside the lock of the state. Numbers are compared as they are written,
//! so that those of over 53 bits stay exact.

mod parse;

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::value::RawValue;
use traitwire::log::Excerpt;
use traitwire::{RpcError, RpcResult};

use crate::services::state::StateRow;

/// The most conditions of a call, and the most bytes of each. Every row pays for them.
const CONDITIONS_MAX: usize = 16;
const CONDITION_BYTES_MAX: usize = 4_096;

/// The conditions of a call. All must hold.
#[derive(Default)]
pub(super) struct Filter(Vec<Condition>);

#[derive(Debug, PartialEq)]
struct Condition {
    subject: Subject,
    /// The names of fields and the positions in lists, from the outside in.
    path: Vec<String>,
    operator: Operator,
    operand: Operand,
}

/// Where a path begins.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Subject {
    Key,
    Value,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Contains,
}

/// The value in a condition. A form cannot tell 17 from "17", so the field that it meets decides which one is meant.
#[derive(Debug, PartialEq)]
struct Operand {
    /// What it means beside a text.
    text: String,
    /// What it means beside anything else. `None` if it is only a text.
    json: Option<String>,
}

impl Filter {
    pub(super) fn parse(conditions: &[String]) -> RpcResult<Self> {
        if conditions.len() > CONDITIONS_MAX {
            return Err(RpcError::invalid_argument(format!("a filter has at most {CONDITIONS_MAX} conditions")));
        }
        let mut parsed = Vec::new();
        for text in conditions {
            let refuse = |cause: &str| RpcError::invalid_argument(format!("the condition `{}` {cause}", Excerpt(text)));
            if text.len() > CONDITION_BYTES_MAX {
                return Err(refuse(&format!("has more than {CONDITION_BYTES_MAX} bytes")));
            }
            parsed.push(parse::condition(text).map_err(refuse)?);
        }
        Ok(Self(parsed))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The row, unless a condition is false for it. One that cannot be tested stays with an error: it might match.
    pub(super) fn keep(&self, mut row: StateRow) -> Option<StateRow> {
        let has_value = row.cut.is_none() && row.error.is_none();
        let has_key = row.error.is_none() || row.key.get() != "null";
        let mut is_untested = false;
        for condition in &self.0 {
            let holds = match condition.subject {
                Subject::Key if has_key => condition.holds_for(row.key.get()),
                Subject::Value if has_value => condition.holds_for(row.value.get()),
                Subject::Key | Subject::Value => {
                    is_untested = true;
                    continue;
                }
            };
            if !holds {
                return None;
            }
        }
        if is_untested && row.error.is_none() {
            row.error = Some("this row is too large to be tested by the filter".to_owned());
        }
        Some(row)
    }
}

impl Condition {
    fn holds_for(&self, json: &str) -> bool {
        // A field that a row lacks counts as null, since serde often leaves out a `None`.
        let field = field_at(json, &self.path).unwrap_or_else(|| "null".to_owned());
        let order = || self.operand.order_of(&field);
        match self.operator {
            Operator::Equal => self.operand.equals(&field),
            Operator::NotEqual => !self.operand.equals(&field),
            Operator::Less => order().is_some_and(Ordering::is_lt),
            Operator::LessOrEqual => order().is_some_and(Ordering::is_le),
            Operator::Greater => order().is_some_and(Ordering::is_gt),
            Operator::GreaterOrEqual => order().is_some_and(Ordering::is_ge),
            Operator::Contains => self.operand.is_within(&field),
        }
    }
}

impl Operand {
    fn equals(&self, field: &str) -> bool {
        if let Some(text) = text_of(field) {
            return text == self.text;
        }
        let Some(json) = &self.json else { return false };
        if let Some(order) = compare_numbers(field, json) {
            return order.is_eq();
        }
        let parse = |json| serde_json::from_str::<serde_json::Value>(json).ok();
        parse(json).is_some_and(|wanted| parse(field) == Some(wanted))
    }

    /// How a field compares with this. `None` if they have no order, such as null and a number.
    fn order_of(&self, field: &str) -> Option<Ordering> {
        let text = text_of(field);
        match &self.json {
            // A text that holds a number counts as that number, or "10" would be less than 9.
            Some(json) => compare_numbers(text.as_deref().unwrap_or(field), json),
            None => Some(text?.cmp(&self.text)),
        }
    }

    /// Whether this is a part of a text, an item of a list, or a part of the JSON of an object.
    fn is_within(&self, field: &str) -> bool {
        if let Some(text) = text_of(field) {
            return text.contains(&self.text);
        }
        if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(field) {
            return items.iter().any(|item| self.equals(item.get()));
        }
        field.starts_with('{') && field.contains(&self.text)
    }
}

/// The text that some JSON is, if it is one.
fn text_of(json: &str) -> Option<String> {
    serde_json::from_str(json).ok()
}

/// The JSON at the end of a path.
fn field_at(json: &str, path: &[String]) -> Option<String> {
    let Some((segment, rest)) = path.split_first() else { return Some(json.to_owned()) };
    // A text is entered if it holds JSON, as a payload often does.
    let inner = text_of(json);
    let json = inner.as_deref().unwrap_or(json);
    let child = match serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
        Ok(fields) => *fields.get(segment)?,
        Err(_) => {
            let position: usize = segment.parse().ok()?;
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            *items.get(position)?
        }
    };
    field_at(child.get(), rest)
}

/// Compares two numbers. Integers are compared exactly. Returns `None` if either text is not a number.
fn compare_numbers(left: &str, right: &str) -> Option<Ordering> {
    if let (Ok(left), Ok(right)) = (left.parse::<u128>(), right.parse::<u128>()) {
        return Some(left.cmp(&right));
    }
    if let (Ok(left), Ok(right)) = (left.parse::<i128>(), right.parse::<i128>()) {
        return Some(left.cmp(&right));
    }
    let left: f64 = serde_json::from_str(left).ok()?;
    let right: f64 = serde_json::from_str(right).ok()?;
    left.partial_cmp(&right)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::reflect::json::Json;
    use crate::rsm::inspect::row;

    const JOB: &str = r#"{"attempts":3,"id":9007199254740993,"state":"failed","due":"2027-01-02T10:00:00Z","count":"10",
        "worker":null,"tags":["a",10],"share":0.5,"a.b":true,"payload":"{\"to\":\"ada@example.org\",\"n\":[1,2]}"}"#;

    fn filter(condition: &str) -> Filter {
        Filter::parse(&[condition.to_owned()]).unwrap()
    }

    #[test]
    fn a_condition_holds_as_a_person_would_read_it() {
        for (condition, expected) in [
            ("attempts > 2", true),
            ("attempts>3", false),
            ("attempts >= 3.0", true),
            ("attempts < 10", true),
            ("attempts <= -1", false),
            ("attempts == 3", true),
            (r#"attempts = "3""#, false),
            ("id = 9007199254740993", true),
            ("id = 9007199254740992", false),
            ("share < 1", true),
            ("state = failed", true),
            (r#"state != "failed""#, false),
            ("state > 2", false),
            ("due >= 2027-01-02", true),
            ("count > 9", true),
            (r#"count > "9""#, false),
            ("count = 10", true),
            ("worker = null", true),
            ("worker < 1", false),
            ("missing = null", true),
            ("missing != 1", true),
            ("tags contains 10", true),
            ("tags contains 1", false),
            ("tags.0 = a", true),
            (r#"tags = ["a", 10]"#, true),
            (r#""a.b" = true"#, true),
            ("payload.to contains @example.org", true),
            ("payload.n.1 > 1", true),
            ("$value contains failed", true),
            ("$value.attempts = 3", true),
            ("$key.0 = ada", true),
            ("$key.1 > 7", false),
        ] {
            let job = row(r#"["ada",7]"#.to_owned(), Ok(Json::Whole(JOB.to_owned())));
            assert_eq!(filter(condition).keep(job).is_some(), expected, "{condition}");
        }
    }

    #[test]
    fn a_row_that_cannot_be_tested_stays_with_an_error() {
        for value in [|| Ok(Json::Cut("{".to_owned())), || Err("unreadable".to_owned())] {
            let kept = filter("attempts > 2").keep(row("1".to_owned(), value()));
            assert!(kept.unwrap().error.is_some());
            assert!(filter("$key = 2").keep(row("1".to_owned(), value())).is_none());
        }
    }

    #[test]
    fn a_bad_condition_is_refused_with_its_cause() {
        for (condition, expected) in [
            ("", "must begin with a field"),
            ("a..b = 1", "must begin with a field"),
            ("$row = 1", "only `$key` and `$value`"),
            ("attempts", "needs one of"),
            ("attempts is 2", "needs one of"),
            ("attempts containsx", "needs one of"),
            ("attempts >", "has no value"),
            ("attempts => 2", "in double quotes"),
            ("attempts > 2 and state = failed", "one comparison"),
            ("state = 'failed'", "in double quotes"),
            (r#"state = "failed"#, "in double quotes"),
            (&"a".repeat(5_000), "more than 4096 bytes"),
        ] {
            let error = Filter::parse(&[condition.to_owned()]).err().unwrap();
            assert!(error.message().contains(expected), "{condition}: {error}");
        }
    }
}
