//! Compares what becomes of `0`, `false` and `""` on their way by gRPC.
//!
//! Protobuf leaves out such a value unless its field is `optional`. A reader whose field is an `Option`, or has another
//! default, then gets something else. The recorded numbers do not say which fields are `optional`, but the schemas do.

use serde_json::{Value, json};

use super::Rule;
use super::message::{Change, Detail, MessageDiff, Wire};
use crate::documents::grpc::omits_zero;
use crate::schema::bounds::Moved;
use crate::schema::shape::Shape;
use crate::schema::{Definitions, Exact, Schema};

/// The schema of a field in a Protobuf message, and whether its JSON is required.
type Place<'a> = (&'a Schema, bool);

impl MessageDiff<'_> {
    /// Reports a field whose zero one side leaves out, and the other side does not put back.
    pub(super) fn compare_zeros(&mut self, path: &str, old: Place<'_>, new: Place<'_>) {
        if self.wire == Wire::Json {
            return;
        }
        let moved = Moved {
            narrowed: sends_zero_as_absent(old, self.old) && !reads_absent_as_zero(new.0, self.new),
            widened: sends_zero_as_absent(new, self.new) && !reads_absent_as_zero(old.0, self.old),
        };
        if moved != Moved::default() {
            let what = "gRPC leaves out its `0`, `false` or empty value, which then arrives as `None` or as the \
                default: keep it as it was, and add another field";
            let change = Change::new(Rule::DefaultChanged, self.role.breaks(moved), path, what);
            self.report(change.with_detail(Detail::Protobuf));
        }
    }
}

fn sends_zero_as_absent((schema, is_required): Place<'_>, definitions: &Definitions) -> bool {
    omits_zero(schema, definitions, is_required) && allows_zero(&Shape::new(schema, definitions))
}

/// A `NonZeroU32` or a `Uuid` has no such value, so it can become an `Option`.
fn allows_zero(shape: &Shape) -> bool {
    shape.boolean
        || shape.values.values().any(is_zero)
        || shape.numbers.iter().any(|number| number.range.contains(Exact::Integer(0)))
        || shape.texts.iter().any(|text| text.format.is_none() && text.rules.length.min == 0)
        || shape.arrays.iter().any(|bytes| bytes.count.min == 0)
}

fn reads_absent_as_zero(schema: &Schema, definitions: &Definitions) -> bool {
    match &schema.default {
        Some(default) => is_zero(default),
        // A schema omits a default that `skip_serializing_if` skips, which is usually an empty value.
        None => !Shape::new(schema, definitions).null,
    }
}

fn is_zero(value: &Value) -> bool {
    [json!(false), json!(0), json!(0.0), json!(""), json!([])].contains(value)
}
