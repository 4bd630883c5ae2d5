//! Compares the order of the variants of an untagged enum.
//!
//! serde takes the first variant that can read a value. So a variant that gets ahead of another one can take its
//! values, although both schemas allow the same JSON.

use super::Rule;
use super::message::{Change, Detail, MessageDiff, NARROWED};
use crate::schema::shape::{More, Number, Object, Shape, Text, fixed_count, kind};
use crate::schema::{ArrayValidation, Definitions, Schema, Type};

/// What has become of a variant, by its positions in the old and in the new enum.
#[derive(Clone, Copy)]
pub(super) enum Match {
    Same(usize, usize),
    Changed(usize, usize),
    Removed(usize),
    Added(usize),
}

/// A variant that only its form tells from the others.
pub(super) trait Unnamed {
    /// Whether this can read some value of `written`. In doubt, it can.
    fn may_read(&self, written: &Self, types: Sides<'_>) -> bool;

    /// The variant in the words of a finding.
    fn text(&self) -> String;
}

/// The types to which a reading and a written variant refer.
#[derive(Clone, Copy)]
pub(super) struct Sides<'a> {
    reader: &'a Definitions,
    written: &'a Definitions,
}

impl MessageDiff<'_> {
    /// Reports each variant whose values an earlier one can take, unless that was so before.
    pub(super) fn compare_order<T: Unnamed>(&mut self, path: &str, (old, new): (&[T], &[T]), matches: &[Match]) {
        let mut origins: Vec<Match> = (0..new.len()).map(Match::Added).collect();
        for found in matches {
            if let Match::Same(_, to) | Match::Changed(_, to) = *found {
                origins[to] = *found;
            }
        }
        let within_old = Sides { reader: self.old, written: self.old };
        let across = Sides { reader: self.new, written: self.old };
        for origin in &origins {
            let (Match::Same(from, to) | Match::Changed(from, to)) = *origin else { continue };
            let written = &old[from];
            for (rival, rival_origin) in new[..to].iter().zip(&origins) {
                if matches!(*rival_origin, Match::Same(rival_from, _) if rival_from < from) {
                    continue;
                }
                self.count_steps(1);
                if self.has_given_up() {
                    return;
                }
                let could_take = matches!(*rival_origin, Match::Changed(rival_from, _)
                    if rival_from < from && old[rival_from].may_read(written, within_old));
                if !could_take && rival.may_read(written, across) {
                    self.report_overtaken(path, &written.text(), &rival.text());
                    break;
                }
            }
        }
    }

    fn report_overtaken(&mut self, path: &str, variant: &str, rival: &str) {
        let what = format!("{variant} can be taken for {rival}, which is tried first");
        let change = Change::new(Rule::TaggingChanged, self.role.breaks(NARROWED), path, what);
        // Only the reader differs. Each value is written as before.
        self.report(change.with_detail(Detail::Range).was(variant).became(rival));
    }
}

impl Unnamed for Number {
    fn may_read(&self, written: &Self, _: Sides<'_>) -> bool {
        // A float is written with a point or an exponent, even if it is whole.
        !self.is_integer || written.is_integer
    }

    fn text(&self) -> String {
        self.to_string()
    }
}

impl Unnamed for Text {
    fn may_read(&self, _: &Self, _: Sides<'_>) -> bool {
        true
    }

    fn text(&self) -> String {
        Shape { texts: vec![self.clone()], ..Shape::default() }.to_string()
    }
}

impl Unnamed for ArrayValidation {
    fn may_read(&self, written: &Self, types: Sides<'_>) -> bool {
        let counts = fixed_count(self).zip(fixed_count(written));
        let mut items = self.prefix_items.iter().zip(&written.prefix_items);
        // Two lists of any items share the empty one.
        counts.is_none_or(|(own, other)| own == other) && items.all(|(own, other)| types.may_share_a_value(own, other))
    }

    fn text(&self) -> String {
        "a list".to_owned()
    }
}

impl Unnamed for Object {
    fn may_read(&self, written: &Self, types: Sides<'_>) -> bool {
        let writes_other_keys = matches!(written.more, More::Map { .. }) || !written.flattened.is_empty();
        // An optional field of both sides proves nothing, since the value may lack it.
        self.required.union(&written.required).all(|name| {
            match (self.properties.get(name), written.properties.get(name), &self.more) {
                (Some(own), Some(other), _) => types.may_share_a_value(own, other),
                (None, Some(other), More::Map { values, .. }) => types.may_share_a_value(values, other),
                (Some(_), None, _) => writes_other_keys,
                (None, _, _) => !self.is_closed(),
            }
        })
    }

    fn text(&self) -> String {
        let names: Vec<&str> = self.properties.keys().map(String::as_str).collect();
        let names = if names.is_empty() { "any fields".to_owned() } else { names.join(", ") };
        format!("an object with {names}")
    }
}

impl Sides<'_> {
    /// Whether some value may fit both schemas. Only their kinds and their listed values can rule that out.
    fn may_share_a_value(self, reader: &Schema, written: &Schema) -> bool {
        let reader = Shape::new(reader, self.reader);
        let written = Shape::new(written, self.written);
        let shares = |of: &Type| {
            let mut common = reader.values.iter().filter(|(text, _)| written.values.contains_key(*text));
            !reader.is_listed(*of) || !written.is_listed(*of) || common.any(|(_, value)| kind(value) == *of)
        };
        reader.any || reader.open || written.any || reader.kinds().intersection(&written.kinds()).any(shares)
    }
}
