//! Bounds of numbers, lengths and counts, and which of two are tighter.

use std::cmp::Ordering;
use std::fmt;

use crate::schema::{Count, Edge, Exact, Range, Schema, Type};

/// The numbers that a schema allows.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Number {
    pub(crate) is_integer: bool,
    pub(crate) format: Option<String>,
    pub(crate) range: Range,
    pub(crate) multiple_of: Option<serde_json::Number>,
}

/// How one set of values became another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Moved {
    /// Some values are no longer in it.
    pub(crate) narrowed: bool,
    /// Some values are new in it.
    pub(crate) widened: bool,
}

impl Number {
    /// All numbers.
    pub(crate) fn any() -> Self {
        Self { is_integer: false, format: None, range: Range::default(), multiple_of: None }
    }

    /// The numbers of the type `name` that `schema` allows.
    pub(crate) fn new(name: Type, schema: &Schema) -> Self {
        let is_integer = name == Type::Integer;
        let format = schema.format.clone();
        let multiple_of = schema.number.multiple_of.clone();
        Self { is_integer, format, range: schema.range(is_integer), multiple_of }
    }

    /// Whether it has another name: another format, or not an integer any more.
    pub(crate) fn is_other_type(&self, other: &Self) -> bool {
        self.is_integer != other.is_integer || self.format != other.format
    }

    /// Whether `new` allows fewer numbers, further numbers, or both.
    pub(crate) fn moved_to(&self, new: &Self) -> Moved {
        let low = compare_ends(self.range.low, new.range.low, Edge::compare_low, Ordering::Less);
        let high = compare_ends(self.range.high, new.range.high, Edge::compare_high, Ordering::Greater);
        // `low` and `high` compare the new end with the old one: `Greater` means that it has moved up.
        Moved {
            narrowed: low.is_gt() || high.is_lt() || !new.keeps_digits_of(self),
            widened: low.is_lt() || high.is_gt() || !self.keeps_digits_of(new),
        }
    }

    /// Whether each number of `written` is read as this type without rounding.
    fn keeps_digits_of(&self, written: &Self) -> bool {
        if self.is_integer {
            return written.is_integer;
        }
        let Some(bits) = self.significant_bits() else { return true };
        if !written.is_integer {
            return written.significant_bits().is_some_and(|written_bits| written_bits <= bits);
        }
        let exact = -(1 << bits)..=1 << bits;
        let is_exact =
            |end: Option<Edge>| matches!(end, Some(Edge { value: Exact::Integer(end), .. }) if exact.contains(&end));
        is_exact(written.range.low) && is_exact(written.range.high)
    }

    /// The precision of a float. `None` if the schema does not name one.
    fn significant_bits(&self) -> Option<u32> {
        match self.format.as_deref() {
            Some("float") => Some(f32::MANTISSA_DIGITS),
            Some("double") => Some(f64::MANTISSA_DIGITS),
            _ => None,
        }
    }
}

/// How the new end of a range compares to the old one; `missing` is how a missing end compares to all others.
fn compare_ends(
    old: Option<Edge>,
    new: Option<Edge>,
    compare: fn(&Edge, &Edge) -> Ordering,
    missing: Ordering,
) -> Ordering {
    match (old, new) {
        (None, None) => Ordering::Equal,
        (Some(_), None) => missing,
        (None, Some(_)) => missing.reverse(),
        (Some(old), Some(new)) => compare(&new, &old),
    }
}

/// How the range of allowed counts changed.
pub(crate) fn count_moved(old: Count, new: Count) -> Moved {
    let old_max = old.max.unwrap_or(u64::MAX);
    let new_max = new.max.unwrap_or(u64::MAX);
    Moved { narrowed: new.min > old.min || new_max < old_max, widened: new.min < old.min || new_max > old_max }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plain = if self.is_integer { "integer" } else { "number" };
        f.write_str(self.format.as_deref().unwrap_or(plain))
    }
}

/// A range in words, such as `from 0 to 9`.
pub(crate) fn range_text(range: Range) -> String {
    let edge = |edge: Edge| format!("{}{}", edge.value, if edge.is_excluded { " (excluded)" } else { "" });
    match (range.low.map(edge), range.high.map(edge)) {
        (None, None) => "any number".to_owned(),
        (Some(low), None) => format!("from {low}"),
        (None, Some(high)) => format!("up to {high}"),
        (Some(low), Some(high)) => format!("from {low} to {high}"),
    }
}
