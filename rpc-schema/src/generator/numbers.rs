//! New numbers. The caller checks them against the schema, and asks again if necessary.

use fastrand::Rng;
use serde_json::{Number, Value};

use super::pick;
use crate::schema::{Edge, Exact, Schema};

/// The smallest come most often, because ids and counts of a young state are small.
const SMALL_INTEGERS: [i128; 16] = [0, 0, 1, 1, 1, 1, 2, 2, 2, 3, 3, 5, 10, 60, 100, 1_000];

/// Amounts that a service probably accepts. One is often large enough for several others.
const PLAUSIBLE_INTEGERS: [i128; 12] = [0, 1, 1, 1, 2, 2, 3, 5, 10, 60, 100, 1_000];

/// The numbers of bits at which the integer types end, and the exact integers of a float.
const WIDTHS: [u32; 8] = [7, 8, 15, 16, 31, 32, 53, 63];

pub(super) fn small_integer(schema: &Schema, random: &mut Rng) -> Value {
    let (low, high) = integer_ends(schema);
    let small = *pick(random, &SMALL_INTEGERS);
    let is_negative = high <= 0 || (low < 0 && random.u8(..6) == 0);
    let integer = if is_negative { high.min(0) - small } else { low.max(0) + small };
    nearest_allowed(schema, integer)
}

pub(super) fn plausible_integer(schema: &Schema, random: &mut Rng) -> Value {
    nearest_allowed(schema, *pick(random, &PLAUSIBLE_INTEGERS))
}

pub(super) fn edge_integer(schema: &Schema, random: &mut Rng) -> Value {
    let (low, high) = integer_ends(schema);
    let near_width = (1 << *pick(random, &WIDTHS)) + random.i128(-1..=1);
    let of_any_size = i128::from(random.u64(..) >> random.u32(..64));
    let moderate = random.i128(0..=400);
    let edges = [low, high, high, high - 1, 0, -1, near_width, of_any_size, moderate];
    nearest_allowed(schema, *pick(random, &edges))
}

/// The least and the greatest integer that the schema allows, and that a `Value` holds.
fn integer_ends(schema: &Schema) -> (i128, i128) {
    let least = i128::from(i64::MIN);
    let greatest = i128::from(u64::MAX);
    let end = |edge: Option<Edge>| match edge?.value {
        Exact::Integer(end) => Some(end.clamp(least, greatest)),
        Exact::Real(_) => None,
    };
    let range = schema.range(true);
    (end(range.low).unwrap_or(least), end(range.high).unwrap_or(greatest))
}

fn nearest_allowed(schema: &Schema, integer: i128) -> Value {
    let (low, high) = integer_ends(schema);
    let step = schema.number.multiple_of.as_ref().and_then(Number::as_i128).unwrap_or(1).max(1);
    let rounded_down = integer.max(low).min(high).div_euclid(step) * step;
    let allowed = if rounded_down < low { rounded_down + step } else { rounded_down };
    Number::from_i128(allowed).map_or(Value::Null, Value::Number)
}

pub(super) fn small_float(schema: &Schema, random: &mut Rng) -> Value {
    let (low, high) = float_ends(schema);
    // Sums of tenths are inexact, and so depend on their order.
    let small = *pick(random, &[0.0, 1.0, 1.0, 2.0, 0.1, 0.2, 0.3, 0.5, 2.5, 100.0, -1.0]);
    if (low..=high).contains(&small) {
        return small.into();
    }
    let start = low.max(high.min(0.0) - 100.0);
    let end = high.min(start + 100.0);
    (start + (end - start) * random.f64()).into()
}

pub(super) fn edge_float(schema: &Schema, random: &mut Rng) -> Value {
    let (low, high) = float_ends(schema);
    let edges = [low, high, 0.0, -1.0, 1e-30, 1e19, 1.0 / 3.0];
    pick(random, &edges).max(low).min(high).into()
}

/// Whether `number` is within the range of the Rust type behind `schema`, if that is `f32` or `f64`.
pub(super) fn fits_float_type(schema: &Schema, number: &Number) -> bool {
    number.as_f64().is_some_and(|number| number.abs() <= largest_float(schema))
}

/// The schema of an `f32` states no range, but serde refuses a larger number, or reads it as infinity.
fn largest_float(schema: &Schema) -> f64 {
    if schema.format.as_deref() == Some("float") { f64::from(f32::MAX) } else { f64::MAX }
}

fn float_ends(schema: &Schema) -> (f64, f64) {
    let largest = largest_float(schema);
    let range = schema.range(false);
    (range.low.map_or(-largest, |edge| edge.value.real()), range.high.map_or(largest, |edge| edge.value.real()))
}
