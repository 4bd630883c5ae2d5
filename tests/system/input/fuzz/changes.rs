//! Arguments with one change, which makes most of them invalid.

use fastrand::Rng;
use serde_json::{Value, json};
use traitwire_schema::generator::Generator;

use super::{EDGE_PERCENT, LONG_TEXT_CHARS};

/// `good` with one change at a random place. The result may still be valid.
pub(super) fn changed(good: &Value, random: &mut Rng) -> Value {
    let mut changed = good.clone();
    let mut place = random.usize(..places(good));
    change(&mut changed, &mut place, &mut |value| *value = variant(value, random));
    changed
}

/// Any value, which is sometimes deeply nested.
fn strange(random: &mut Rng) -> Value {
    let value = Generator::new(random.u64(..), EDGE_PERCENT, LONG_TEXT_CHARS).any_value();
    let depth = if random.u8(..16) == 0 { 100 } else { 0 };
    (0..depth).fold(value, |inner, level| if level % 2 == 0 { json!([inner]) } else { json!({ "a": inner }) })
}

/// How many values there are in `value`, itself included.
fn places(value: &Value) -> usize {
    1 + match value {
        Value::Array(array) => array.iter().map(places).sum::<usize>(),
        Value::Object(object) => object.values().map(places).sum::<usize>(),
        _ => 0,
    }
}

/// Changes the value at a place, counted as by [`places`].
fn change(value: &mut Value, left: &mut usize, how: &mut dyn FnMut(&mut Value)) {
    if *left == 0 {
        how(value);
        *left = usize::MAX;
        return;
    }
    *left -= 1;
    let inner: &mut dyn Iterator<Item = &mut Value> = match value {
        Value::Array(array) => &mut array.iter_mut(),
        Value::Object(object) => &mut object.values_mut(),
        _ => return,
    };
    for value in inner {
        if *left == usize::MAX {
            return;
        }
        change(value, left, how);
    }
}

/// Something else than `value`, of the same kind or not.
fn variant(value: &Value, random: &mut Rng) -> Value {
    match value {
        Value::Object(object) if !object.is_empty() && random.u8(..3) > 0 => {
            let mut object = object.clone();
            if random.bool() {
                let name = object.keys().nth(random.usize(..object.len())).expect("it is below the length").clone();
                object.remove(&name);
            } else {
                object.insert("a field of another version".to_owned(), strange(random));
            }
            Value::Object(object)
        }
        Value::Array(array) if random.bool() => {
            let mut array = array.clone();
            array.push(strange(random));
            Value::Array(array)
        }
        Value::String(text) if random.bool() => format!("{text}é").repeat(random.usize(0..3)).into(),
        Value::Number(number) if random.bool() => {
            let number = number.as_u64().unwrap_or(0);
            [json!(number as f64), json!(number as f64 + 0.5), json!(number.to_string()), json!([number])]
                [random.usize(..4)]
            .clone()
        }
        _ => strange(random),
    }
}
