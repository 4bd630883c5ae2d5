//! Finds the fields of an object that have another name.
//!
//! A reader takes an optional field under an unknown name for an absent one. No call fails, so only this check shows
//! that the value is lost.

use super::fields::Field;
use super::message::{Change, MessageDiff, Role};
use super::{Breaks, Rule};
use crate::schema::shape::Object;

/// The fields that only one of two objects has, and that object. A renamed field is taken out of the list.
type Unmatched<'a, 'o> = (&'a mut Vec<&'o String>, &'a Object);

impl MessageDiff<'_> {
    /// Reports each removed field whose name is an alias of an added one, or its name in another case.
    pub(super) fn report_renames_by_name(
        &mut self,
        path: &str,
        (removed, old): Unmatched<'_, '_>,
        (added, new): Unmatched<'_, '_>,
    ) {
        let mut by_alias = Vec::new();
        for after in added.iter() {
            let aliases = Field::new(new, after, self.new).aliases;
            by_alias.extend(removed.iter().filter(|before| aliases.contains(before)).map(|before| (*before, *after)));
        }
        let mut by_case = Vec::new();
        for after in added.iter() {
            by_case
                .extend(removed.iter().find(|before| has_same_letters(before, after)).map(|before| (*before, *after)));
        }
        for (before, after) in by_alias.into_iter().chain(by_case) {
            if removed.contains(&before) && added.contains(&after) {
                removed.retain(|name| *name != before);
                added.retain(|name| *name != after);
                self.report_renamed(path, (before, old), (after, new));
            }
        }
    }

    /// Reports each removed field that means the same as an added one.
    pub(super) fn report_renames_by_type(
        &mut self,
        path: &str,
        (removed, old): Unmatched<'_, '_>,
        (added, new): Unmatched<'_, '_>,
    ) {
        let candidates = self.alike_fields(path, (removed, old), (added, new));
        for before in removed.clone() {
            let successors: Vec<&String> =
                candidates.iter().filter(|(from, _)| *from == before).map(|(_, after)| *after).collect();
            let is_contested = |after: &String| candidates.iter().any(|(from, to)| *to == after && *from != before);
            match successors[..] {
                [] => {}
                [after] if !is_contested(after) => {
                    removed.retain(|name| *name != before);
                    added.retain(|name| *name != after);
                    self.report_renamed(path, (before, old), (after, new));
                }
                // A required field breaks its callers by being gone and new.
                _ if old.required.contains(before) => {}
                _ => {
                    let names: Vec<&str> = successors.iter().map(|name| name.as_str()).collect();
                    let what = format!("the field `{}` may have the place of `{before}`", names.join("` or `"));
                    let change = Change::new(Rule::FieldRenamed, Breaks::BOTH, &format!("{path}.{before}"), what);
                    self.report(change.was(before).became(names.join(" or ")));
                }
            }
        }
    }

    /// Reports each alias that the field `name` has lost. Callers may send it, but no server writes it.
    pub(super) fn compare_aliases(&mut self, path: &str, name: &str, old: &Field, new: &Field) {
        if self.role == Role::Response {
            return;
        }
        for alias in old.aliases.iter().filter(|alias| *alias != name && !new.aliases.contains(alias)) {
            let what = format!("the alias `{alias}` of `{name}` is gone");
            self.report(Change::new(Rule::FieldRenamed, Breaks::BACKWARD, path, what).was(alias).became(name));
        }
    }

    /// All pairs of a removed and an added field that differ only in their names.
    fn alike_fields<'o, 'n>(
        &mut self,
        path: &str,
        (removed, old): (&[&'o String], &Object),
        (added, new): (&[&'n String], &Object),
    ) -> Vec<(&'o String, &'n String)> {
        let new_fields: Vec<Field> = added.iter().map(|name| Field::new(new, name, self.new)).collect();
        let mut pairs = Vec::new();
        for before in removed {
            let old_field = Field::new(old, before, self.old);
            for (after, new_field) in added.iter().zip(&new_fields) {
                // Each trial counts against the limit on the work for one message.
                self.count_steps(1);
                if old_field.required != new_field.required || old_field.default != new_field.default {
                    continue;
                }
                if self.finds_nothing(|diff| diff.compare_schemas(path, &old_field.schema, &new_field.schema)) {
                    pairs.push((*before, *after));
                }
            }
        }
        pairs
    }

    /// Reports that the field `before` is now called `after`. If the old name is still an alias, also compares the two
    /// fields.
    fn report_renamed(&mut self, path: &str, (before, old): (&str, &Object), (after, new): (&str, &Object)) {
        let field = Field::new(new, after, self.new);
        let is_alias = field.aliases.iter().any(|alias| alias == before);
        // Even an optional field is lost if the reader only knows its other name.
        let breaks = match self.role {
            Role::Request => Breaks { backward: !is_alias, forward: true },
            Role::Response => Breaks { backward: true, forward: !is_alias },
        };
        let alias = if is_alias { ", which is still read" } else { "" };
        let what = format!("the field `{after}` has the place of `{before}`{alias}");
        let change = Change::new(Rule::FieldRenamed, breaks, &format!("{path}.{before}"), what);
        self.report(change.was(before).became(after));
        if is_alias {
            let before = Field::new(old, before, self.old);
            self.compare_field(&format!("{path}.{after}"), after, before, field);
        }
    }
}

/// Whether two names differ only as `rename_all` makes them, such as `min_price` and `minPrice`.
fn has_same_letters(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|letter| !matches!(letter, '_' | '-')).flat_map(char::to_lowercase)
    }
    letters(one).eq(letters(other))
}
