//! The numbers that a schema allows, compared exactly as long as they are integers.

use std::cmp::Ordering;
use std::fmt;

use serde_json::Number;

use super::Schema;

/// A number without loss: every integer of 64 bits, and those that are written as floats.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Exact {
    Integer(i128),
    Real(f64),
}

/// The numbers between two ends.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Range {
    pub(crate) low: Option<Edge>,
    pub(crate) high: Option<Edge>,
}

/// One end of a range.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Edge {
    pub(crate) value: Exact,
    pub(crate) is_excluded: bool,
}

impl Schema {
    /// The numbers that the schema allows, by its bounds and by its format: a `uint32` is at most 4,294,967,295 without
    /// saying so. The ends of a range of integers are integers, and included.
    pub(crate) fn range(&self, is_integer: bool) -> Range {
        let edge = |bound: &Option<Number>, is_excluded| {
            bound.as_ref().map(|bound| Edge { value: Exact::new(bound), is_excluded })
        };
        // For integers, an end is rounded into the range: up (1) at the lower end, and down (-1) at the upper one.
        let whole = |edge: Edge, inwards| if is_integer { edge.whole(inwards) } else { edge };
        let bounds = &self.number;
        let (least, most) = self.format.as_deref().map(format_range).unwrap_or_default();
        let lows = [edge(&bounds.minimum, false), edge(&bounds.exclusive_minimum, true), least.map(Edge::at)];
        let highs = [edge(&bounds.maximum, false), edge(&bounds.exclusive_maximum, true), most.map(Edge::at)];
        // The tightest end on each side counts.
        Range {
            low: lows.into_iter().flatten().map(|edge| whole(edge, 1)).max_by(Edge::compare_low),
            high: highs.into_iter().flatten().map(|edge| whole(edge, -1)).min_by(Edge::compare_high),
        }
    }
}

/// The least and the greatest number of an integer format, where it has them.
pub(crate) fn format_range(format: &str) -> (Option<i128>, Option<i128>) {
    let signed = |bits: u32| (Some(-(1 << (bits - 1))), Some((1 << (bits - 1)) - 1));
    let unsigned = |bits: u32| (Some(0), Some((1 << bits) - 1));
    match format {
        "int8" => signed(8),
        "int16" => signed(16),
        "int32" => signed(32),
        "int64" | "int" => signed(64),
        "uint8" => unsigned(8),
        "uint16" => unsigned(16),
        "uint32" => unsigned(32),
        "uint64" | "uint" => unsigned(64),
        // The greatest of these is more than an `Exact` holds.
        "uint128" => (Some(0), None),
        _ => (None, None),
    }
}

impl Range {
    pub(crate) fn contains(&self, number: Exact) -> bool {
        let number = Edge { value: number, is_excluded: false };
        self.low.is_none_or(|low| low.compare_low(&number).is_le())
            && self.high.is_none_or(|high| high.compare_high(&number).is_ge())
    }
}

impl Edge {
    fn at(value: i128) -> Self {
        Self { value: Exact::Integer(value), is_excluded: false }
    }

    /// The outermost integer inside the range. `inwards` is 1 for a lower end and -1 for an upper end: a minimum of 1.5
    /// becomes 2, and an excluded maximum of 5 becomes 4.
    fn whole(self, inwards: i128) -> Self {
        let (value, is_excluded) = match self.value {
            Exact::Integer(value) => (value, self.is_excluded),
            // The conversion saturates: a bound outside the range of `i128` is clamped to it.
            Exact::Real(value) => ((if inwards > 0 { value.ceil() } else { value.floor() }) as i128, false),
        };
        Self::at(if is_excluded { value + inwards } else { value })
    }

    /// Orders lower ends: the one that leaves out more is greater.
    pub(crate) fn compare_low(&self, other: &Self) -> Ordering {
        self.value.compare(other.value).then(self.is_excluded.cmp(&other.is_excluded))
    }

    /// Orders upper ends: the one that leaves out more is less.
    pub(crate) fn compare_high(&self, other: &Self) -> Ordering {
        self.value.compare(other.value).then(other.is_excluded.cmp(&self.is_excluded))
    }
}

impl Exact {
    pub(crate) fn new(number: &Number) -> Self {
        /// 2^127, which is beyond every `i128`.
        const END: f64 = 1.701_411_834_604_692_3e38;
        let real = number.as_f64().unwrap_or(f64::NAN);
        match number.as_i128() {
            Some(integer) => Self::Integer(integer),
            None if real.fract() == 0.0 && real.abs() < END => Self::Integer(real as i128),
            None => Self::Real(real),
        }
    }

    pub(crate) fn is_integer(self) -> bool {
        match self {
            Self::Integer(_) => true,
            // The upper half of `u128`, and `i128::MIN`.
            Self::Real(value) => value.fract() == 0.0 && (i128::MIN as f64..=u128::MAX as f64).contains(&value),
        }
    }

    pub(crate) fn real(self) -> f64 {
        match self {
            Self::Integer(value) => value as f64,
            Self::Real(value) => value,
        }
    }

    pub(crate) fn compare(self, other: Self) -> Ordering {
        match (self, other) {
            (Self::Integer(one), Self::Integer(other)) => one.cmp(&other),
            (one, other) => one.real().total_cmp(&other.real()),
        }
    }
}

impl fmt::Display for Exact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(value) => write!(f, "{value}"),
            Self::Real(value) => write!(f, "{value}"),
        }
    }
}
