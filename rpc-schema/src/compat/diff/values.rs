//! Compares numbers, strings, lists and single values: their bounds, formats and items.

use std::cmp::Reverse;

use super::message::{Change, Detail, MessageDiff, NARROWED, WIDENED};
use super::{Effect, Rule};
use crate::schema::bounds::{Moved, Number, count_moved, range_text};
use crate::schema::shape::{Object, Shape, Text, fixed_count, kind};
use crate::schema::{ArrayValidation, Count, Schema, Type};

/// The rules for allowing fewer values and for allowing more.
type Rules = (Rule, Rule);
const TYPE: Rules = (Rule::TypeNarrowed, Rule::TypeWidened);
const BOUNDS: Rules = (Rule::BoundsTightened, Rule::BoundsLoosened);

impl MessageDiff<'_> {
    /// Compares what two schemas allow of one kind of values.
    pub(super) fn values_of_kind(&mut self, path: &str, of: Type, old: &Shape, new: &Shape) {
        match of {
            Type::Null => return,
            Type::Boolean => {}
            Type::Integer | Type::Number => {
                let several = "it chooses from several ranges of numbers";
                self.only_difference(path, (&old.numbers, &new.numbers), several, Self::numbers);
            }
            Type::String => {
                let several = "it chooses from several sorts of strings";
                self.only_difference(path, (&old.texts, &new.texts), several, Self::texts);
            }
            Type::Array => {
                let pairs = self.pairs((&old.arrays, &new.arrays), |diff, a, b| diff.arrays(path, a, b), |_, _| 1);
                self.compare_pairs(path, (old, new), pairs, Self::arrays, |_| "a list".to_owned());
            }
            Type::Object => {
                let common = |old: &Object, new: &Object| {
                    old.properties.keys().filter(|name| new.properties.contains_key(*name)).count()
                };
                let pairs = self.pairs((&old.objects, &new.objects), |diff, a, b| diff.objects(path, a, b), common);
                self.compare_pairs(path, (old, new), pairs, Self::objects, |object| {
                    let names: Vec<&str> = object.properties.keys().map(String::as_str).collect();
                    let names = if names.is_empty() { "any fields".to_owned() } else { names.join(", ") };
                    format!("an object with {names}")
                });
            }
        }
        self.single_values(path, of, old, new);
    }

    /// Compares the single values of a kind, and single values with all values.
    fn single_values(&mut self, path: &str, of: Type, old: &Shape, new: &Shape) {
        let allows_all = |shape: &Shape| match of {
            Type::Boolean => shape.boolean,
            Type::Integer | Type::Number => !shape.numbers.is_empty(),
            Type::String => !shape.texts.is_empty(),
            Type::Null | Type::Array | Type::Object => false,
        };
        match (allows_all(old), allows_all(new)) {
            // An enum has become a type without a list of values, or the other way round.
            (false, true) => return self.typed(path, Rule::TypeWidened, WIDENED, old, new),
            (true, false) => return self.typed(path, Rule::TypeNarrowed, NARROWED, old, new),
            _ => {}
        }
        let of_kind = |shape: &Shape| -> Vec<String> {
            let values = shape.values.iter().filter(|(_, value)| kind(value) == of);
            values.map(|(text, _)| text.clone()).collect()
        };
        let (old_values, new_values) = (of_kind(old), of_kind(new));
        for value in old_values.iter().filter(|value| !new_values.contains(value)) {
            self.variant_removed(path, value, new.open);
        }
        for value in new_values.iter().filter(|value| !old_values.contains(value)) {
            self.variant_added(path, value, old.open);
        }
        if old.open && !new.open {
            self.no_longer_open(path);
        }
    }

    /// Compares what only one of two unions has, if that is one thing on each side.
    fn only_difference<T: PartialEq>(
        &mut self,
        path: &str,
        (old, new): (&[T], &[T]),
        several: &str,
        compare: fn(&mut Self, &str, &T, &T),
    ) {
        let before: Vec<&T> = old.iter().filter(|item| !new.contains(item)).collect();
        let after: Vec<&T> = new.iter().filter(|item| !old.contains(item)).collect();
        match (before.as_slice(), after.as_slice()) {
            ([before], [after]) => compare(self, path, before, after),
            ([], []) => {}
            _ if old.is_empty() || new.is_empty() => {}
            _ => self.undecided(path, several),
        }
    }

    fn numbers(&mut self, path: &str, old: &Number, new: &Number) {
        let keeps_form = (old.is_integer && new.is_integer) || !old.is_other_type(new);
        let detail = if keeps_form { Detail::Range } else { Detail::NumberForm };
        self.detailed(detail, |diff| diff.number_ranges(path, old, new));
    }

    fn number_ranges(&mut self, path: &str, old: &Number, new: &Number) {
        let moved = old.moved_to(new);
        if !old.is_other_type(new) {
            let what = ["the bounds of its value are tighter", "the bounds of its value are looser"];
            self.moved(path, BOUNDS, moved, what, (range_text(old.range), range_text(new.range)));
        } else if moved == Moved::default() {
            let change = Change::new(Rule::FormatChanged, Effect::Warns, path, "the format has changed");
            self.report(change.was(old).became(new));
        } else {
            let what = ["fewer numbers are allowed", "more numbers are allowed"];
            self.moved(path, TYPE, moved, what, (old.to_string(), new.to_string()));
        }
        let text = |number: &Number| number.multiple_of.as_ref().map(ToString::to_string);
        self.optional(path, "`multipleOf`", text(old), text(new));
    }

    fn texts(&mut self, path: &str, old: &Text, new: &Text) {
        self.counts(path, "letters", old.rules.length, new.rules.length);
        let (before, after) = (old.rules.pattern.clone(), new.rules.pattern.clone());
        self.detailed(Detail::Range, |diff| diff.optional(path, "the pattern", before, after));
        let format = |text: &Text| {
            let rules = [&text.rules.content_encoding, &text.rules.content_media_type, &text.format];
            let words: Vec<&str> = rules.into_iter().flatten().map(String::as_str).collect();
            if words.is_empty() { "string".to_owned() } else { words.join(", ") }
        };
        let (old, new) = (format(old), format(new));
        if old != new {
            let change = Change::new(Rule::FormatChanged, Effect::Warns, path, "the format has changed");
            self.report(change.with_detail(Detail::TextFormat).was(old).became(new));
        }
    }

    fn arrays(&mut self, path: &str, old: &ArrayValidation, new: &ArrayValidation) {
        let fixed = fixed_count(old).zip(fixed_count(new)).filter(|(old, new)| old != new);
        let is_list = |array: &ArrayValidation| array.prefix_items.is_empty();
        if old.prefix_items.len() != new.prefix_items.len() || fixed.is_some() {
            let text = |array: &ArrayValidation| match (is_list(array), fixed_count(array)) {
                (true, None) => "list".to_owned(),
                (true, Some(count)) => format!("list of {count}"),
                (false, _) => format!("tuple of {}", array.prefix_items.len()),
            };
            let breaks = self.role.breaks(Moved { narrowed: true, widened: true });
            let change = Change::new(Rule::StructureChanged, breaks, path, "its number of items has changed");
            return self.report(change.was(text(old)).became(text(new)));
        }
        for (index, (before, after)) in old.prefix_items.iter().zip(&new.prefix_items).enumerate() {
            self.schemas(&format!("{path}[{index}]"), before, after);
        }
        let is_full =
            |array: &ArrayValidation| !is_list(array) && array.count.max == Some(array.prefix_items.len() as u64);
        if !(is_full(old) && is_full(new)) {
            let anything = Schema::default();
            let items = |array: &'_ ArrayValidation| array.items.as_deref().unwrap_or(&anything).clone();
            self.schemas(&format!("{path}[]"), &items(old), &items(new));
        }
        self.counts(path, "items", old.count, new.count);
        let (rule, moved, what) = match (old.has_unique_items, new.has_unique_items) {
            (false, true) => (Rule::BoundsTightened, NARROWED, "its items must differ"),
            (true, false) => (Rule::BoundsLoosened, WIDENED, "its items need not differ any more"),
            (false, false) | (true, true) => return,
        };
        self.report(Change::new(rule, self.role.breaks(moved), path, what));
    }

    /// Matches old items to new ones when they have no names. Equal ones are left out; the others are paired with their
    /// closest match.
    fn pairs<'t, T>(
        &mut self,
        (old, new): (&'t [T], &'t [T]),
        compare: impl Fn(&mut Self, &T, &T),
        common: impl Fn(&T, &T) -> usize,
    ) -> Vec<(Option<&'t T>, Option<&'t T>)> {
        if let ([old], [new]) = (old, new) {
            return vec![(Some(old), Some(new))];
        }
        let (mut before, mut after): (Vec<&T>, Vec<&T>) = (old.iter().collect(), new.iter().collect());
        before.retain(|old| {
            let same = after.iter().position(|new| {
                self.spend(1);
                !self.has_given_up() && self.finds_nothing(|diff| compare(diff, old, new))
            });
            same.map(|index| after.remove(index)).is_none()
        });
        let mut pairs = Vec::new();
        while !before.is_empty() && !after.is_empty() {
            self.spend(before.len() * after.len());
            if self.has_given_up() {
                break;
            }
            let all = (0..before.len()).flat_map(|i| (0..after.len()).map(move |j| (i, j)));
            let is_last = before.len() == 1 && after.len() == 1;
            let nearest = all.max_by_key(|(i, j)| (common(before[*i], after[*j]), Reverse((*i, *j))));
            let Some((i, j)) = nearest.filter(|(i, j)| is_last || common(before[*i], after[*j]) > 0) else {
                break;
            };
            pairs.push((Some(before.remove(i)), Some(after.remove(j))));
        }
        pairs.extend(before.into_iter().map(|old| (Some(old), None)));
        pairs.extend(after.into_iter().map(|new| (None, Some(new))));
        pairs
    }

    fn compare_pairs<T>(
        &mut self,
        path: &str,
        (old, new): (&Shape, &Shape),
        pairs: Vec<(Option<&T>, Option<&T>)>,
        compare: fn(&mut Self, &str, &T, &T),
        text: fn(&T) -> String,
    ) {
        for pair in pairs {
            match pair {
                (Some(before), Some(after)) => compare(self, path, before, after),
                (Some(removed), None) => self.variant_removed(path, &text(removed), new.open),
                (None, Some(added)) => self.variant_added(path, &text(added), old.open),
                (None, None) => {}
            }
        }
    }

    pub(super) fn counts(&mut self, path: &str, of: &str, old: Count, new: Count) {
        let what = ["tighter", "looser"].map(|how| format!("the bounds of its {of} are {how}"));
        let both = (format!("{old} {of}"), format!("{new} {of}"));
        self.moved(path, BOUNDS, count_moved(old, new), what.each_ref().map(String::as_str), both);
    }

    /// Compares an optional constraint whose values cannot be ordered by strictness.
    fn optional(&mut self, path: &str, name: &str, old: Option<String>, new: Option<String>) {
        let (rule, moved, how) = match (&old, &new) {
            _ if old == new => return,
            (None, _) => (Rule::BoundsTightened, NARROWED, "new"),
            (_, None) => (Rule::BoundsLoosened, WIDENED, "gone"),
            (Some(old), Some(new)) => return self.undecided(path, format!("{name} was {old} and is {new}")),
        };
        let change = Change::new(rule, self.role.breaks(moved), path, format!("{name} is {how}"));
        self.report(Change { old, new, ..change });
    }

    /// Reports that fewer values are allowed, or more, or both.
    fn moved(
        &mut self,
        path: &str,
        (narrowed, widened): Rules,
        moved: Moved,
        [fewer, more]: [&str; 2],
        (old, new): (String, String),
    ) {
        let mut report = |rule, moved, what: &str| {
            self.report(Change::new(rule, self.role.breaks(moved), path, what).was(&old).became(&new));
        };
        if moved.narrowed {
            report(narrowed, NARROWED, fewer);
        }
        if moved.widened {
            report(widened, WIDENED, more);
        }
    }
}
