//! Compares numbers, strings, lists and single values: their bounds, formats and items.

use std::cmp::Reverse;

use super::message::{Change, Detail, MessageDiff, NARROWED, WIDENED};
use super::order::{Match, Unnamed};
use super::{Effect, Rule};
use crate::schema::bounds::{Moved, Number, count_moved, range_text};
use crate::schema::shape::{Object, Shape, Text, fixed_count, kind};
use crate::schema::{ArrayValidation, Count, Schema, Type};

/// The rules for allowing fewer values and for allowing more.
struct Rules {
    narrowed: Rule,
    widened: Rule,
}

const TYPE: Rules = Rules { narrowed: Rule::TypeNarrowed, widened: Rule::TypeWidened };
const BOUNDS: Rules = Rules { narrowed: Rule::BoundsTightened, widened: Rule::BoundsLoosened };

impl MessageDiff<'_> {
    /// Compares what two schemas allow of the kind `of`, such as strings, and reports the differences. A shape can have
    /// several alternatives of one kind, as an untagged enum does, so these are paired first.
    pub(super) fn compare_values_of_kind(&mut self, path: &str, of: Type, old: &Shape, new: &Shape) {
        match of {
            Type::Null => return,
            Type::Boolean => {}
            Type::Integer | Type::Number => {
                let several = "it chooses from several ranges of numbers";
                self.compare_alternatives(path, (&old.numbers, &new.numbers), several, Self::compare_numbers);
            }
            Type::String => {
                let several = "it chooses from several sorts of strings";
                self.compare_alternatives(path, (&old.texts, &new.texts), several, Self::compare_texts);
            }
            Type::Array => {
                let compare =
                    |diff: &mut Self, old: &ArrayValidation, new: &ArrayValidation| diff.compare_arrays(path, old, new);
                // Lists have no names to go by, so any two are equally similar.
                let matches = self.pair_up(&old.arrays, &new.arrays, compare, |_, _| 1);
                self.compare_matches(path, (old, new), |shape| &shape.arrays, &matches, Self::compare_arrays);
            }
            Type::Object => {
                let compare = |diff: &mut Self, old: &Object, new: &Object| diff.compare_objects(path, old, new);
                let matches = self.pair_up(&old.objects, &new.objects, compare, common_fields);
                self.compare_matches(path, (old, new), |shape| &shape.objects, &matches, Self::compare_objects);
            }
        }
        self.compare_listed_values(path, of, old, new);
    }

    /// Compares the listed values (`enum`, `const`) of the kind `of`, and reports those that are new or gone. If only
    /// one side has a general type, such as any string, that is reported as a change of type instead.
    fn compare_listed_values(&mut self, path: &str, of: Type, old: &Shape, new: &Shape) {
        match (old.is_listed(of), new.is_listed(of)) {
            // An enum has become a type without a list of values, or the other way round.
            (true, false) => return self.report_type_change(path, Rule::TypeWidened, WIDENED, old, new),
            (false, true) => return self.report_type_change(path, Rule::TypeNarrowed, NARROWED, old, new),
            _ => {}
        }
        let of_kind = |shape: &Shape| -> Vec<String> {
            let values = shape.values.iter().filter(|(_, value)| kind(value) == of);
            values.map(|(text, _)| text.clone()).collect()
        };
        // An `open` enum also reads values that it does not list.
        let old_values = of_kind(old);
        let new_values = of_kind(new);
        for value in old_values.iter().filter(|value| !new_values.contains(value)) {
            self.report_variant_removed(path, value, new.open);
        }
        for value in new_values.iter().filter(|value| !old_values.contains(value)) {
            self.report_variant_added(path, value, old.open);
        }
        if old.open && !new.open {
            self.report_no_longer_open(path);
        }
    }

    /// Compares two lists of alternatives, ignoring those that both have. If one is left on each side, `compare` gets
    /// the pair. If the rest cannot be paired like that, the change is reported as undecided with the text `several`.
    fn compare_alternatives<T: Unnamed + PartialEq>(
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
            // The whole kind is new or gone, which `compare_listed_values` reports.
            _ if old.is_empty() || new.is_empty() => {}
            _ => self.report_undecided(path, several),
        }
        let same = |(from, item): (usize, &T)| Some(Match::Same(from, new.iter().position(|other| other == item)?));
        let matches: Vec<Match> = old.iter().enumerate().filter_map(same).collect();
        self.compare_order(path, (old, new), &matches);
    }

    /// Compares two sorts of numbers, and notes on each change whether the values keep their form: they do between
    /// integers, but not between an integer and a float.
    fn compare_numbers(&mut self, path: &str, old: &Number, new: &Number) {
        // `is_other_type` is true for another format, such as `f32` and `f64`, and between an integer and a float.
        let keeps_form = (old.is_integer && new.is_integer) || !old.is_other_type(new);
        let detail = if keeps_form { Detail::Range } else { Detail::NumberForm };
        self.tag_changes_with(detail, |diff| diff.compare_number_ranges(path, old, new));
    }

    /// Reports how the allowed numbers have changed. If the type stays the same, its bounds are tighter or looser. If
    /// it changes, as from `u32` to `u64`, the type is narrowed or widened, or only its format differs if it allows the
    /// same numbers. Also compares `multipleOf`.
    fn compare_number_ranges(&mut self, path: &str, old: &Number, new: &Number) {
        // Whether `new` allows fewer numbers, more, or both. `Moved::default()` means neither.
        let moved = old.moved_to(new);
        if !old.is_other_type(new) {
            let what = ["the bounds of its value are tighter", "the bounds of its value are looser"];
            self.report_moved(path, BOUNDS, moved, what, (range_text(old.range), range_text(new.range)));
        } else if moved == Moved::default() {
            let change = Change::new(Rule::FormatChanged, Effect::Warns, path, "the format has changed");
            self.report(change.was(old).became(new));
        } else {
            let what = ["fewer numbers are allowed", "more numbers are allowed"];
            self.report_moved(path, TYPE, moved, what, (old.to_string(), new.to_string()));
        }
        let text = |number: &Number| number.multiple_of.as_ref().map(ToString::to_string);
        self.compare_constraint(path, "`multipleOf`", text(old), text(new));
    }

    /// Compares two sorts of strings: their lengths, patterns and formats.
    fn compare_texts(&mut self, path: &str, old: &Text, new: &Text) {
        self.compare_counts(path, "letters", old.rules.length, new.rules.length);
        // A pattern only limits which strings are allowed, and changes the form of none. That is what `Range` says.
        let before = old.rules.pattern.clone();
        let after = new.rules.pattern.clone();
        self.tag_changes_with(Detail::Range, |diff| diff.compare_constraint(path, "the pattern", before, after));
        let moved = format_moved(old, new);
        if moved != Moved::default() {
            let change = Change::new(Rule::FormatChanged, self.role.breaks(moved), path, "the format has changed");
            self.report(change.with_detail(Detail::TextFormat).was(format_text(old)).became(format_text(new)));
        }
    }

    /// Compares two lists or tuples. Another fixed length is a single finding, and the items are not compared then.
    fn compare_arrays(&mut self, path: &str, old: &ArrayValidation, new: &ArrayValidation) {
        let fixed_count_differs = matches!((fixed_count(old), fixed_count(new)), (Some(old), Some(new)) if old != new);
        let is_list = |array: &ArrayValidation| array.prefix_items.is_empty();
        if old.prefix_items.len() != new.prefix_items.len() || fixed_count_differs {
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
            let path = format!("{path}[{index}]");
            self.compare_zeros(&path, (before, true), (after, true));
            self.compare_schemas(&path, before, after);
        }
        // A tuple that allows no further items has no schema for them to compare.
        let is_full =
            |array: &ArrayValidation| !is_list(array) && array.count.max == Some(array.prefix_items.len() as u64);
        if !(is_full(old) && is_full(new)) {
            let anything = Schema::default();
            let items = |array: &'_ ArrayValidation| array.items.as_deref().unwrap_or(&anything).clone();
            self.compare_schemas(&format!("{path}[]"), &items(old), &items(new));
        }
        self.compare_counts(path, "items", old.count, new.count);
        let (rule, moved, what) = match (old.has_unique_items, new.has_unique_items) {
            (false, true) => (Rule::BoundsTightened, NARROWED, "its items must differ"),
            (true, false) => (Rule::BoundsLoosened, WIDENED, "its items need not differ any more"),
            (false, false) | (true, true) => return,
        };
        self.report(Change::new(rule, self.role.breaks(moved), path, what));
    }

    /// Matches old items to new ones when they have no names: first the equal ones, then the others with their closest
    /// match. `compare` is only run as a trial: items are equal if it finds nothing. A greater `similarity` is a closer
    /// match.
    fn pair_up<T>(
        &mut self,
        old: &[T],
        new: &[T],
        compare: impl Fn(&mut Self, &T, &T),
        similarity: impl Fn(&T, &T) -> usize,
    ) -> Vec<Match> {
        // With one item on each side there is no choice, and so no trial.
        if old.len() == 1 && new.len() == 1 {
            return vec![Match::Changed(0, 0)];
        }
        let mut matches = Vec::new();
        // The positions of the items without a match.
        let mut before: Vec<usize> = Vec::new();
        let mut after: Vec<usize> = (0..new.len()).collect();
        for (from, old_item) in old.iter().enumerate() {
            let equal = after.iter().position(|to| {
                self.count_steps(1);
                !self.has_given_up() && self.finds_nothing(|diff| compare(diff, old_item, &new[*to]))
            });
            match equal {
                Some(index) => matches.push(Match::Same(from, after.remove(index))),
                None => before.push(from),
            }
        }
        while !before.is_empty() && !after.is_empty() {
            self.count_steps(before.len() * after.len());
            if self.has_given_up() {
                break;
            }
            let candidates = before.iter().flat_map(|from| after.iter().map(move |to| (*from, *to)));
            // Among equally similar candidates, the first wins.
            let closest = candidates.max_by_key(|&(from, to)| (similarity(&old[from], &new[to]), Reverse((from, to))));
            let Some((from, to)) = closest else { break };
            // Items that have nothing in common are only paired if no others are left.
            let is_last = before.len() == 1 && after.len() == 1;
            if !is_last && similarity(&old[from], &new[to]) == 0 {
                break;
            }
            before.retain(|other| *other != from);
            after.retain(|other| *other != to);
            matches.push(Match::Changed(from, to));
        }
        matches.extend(before.into_iter().map(Match::Removed));
        matches.extend(after.into_iter().map(Match::Added));
        matches
    }

    /// Compares the matched `items` of two shapes and their order, and reports the others as variants.
    fn compare_matches<T: Unnamed>(
        &mut self,
        path: &str,
        (old, new): (&Shape, &Shape),
        items: fn(&Shape) -> &Vec<T>,
        matches: &[Match],
        compare: fn(&mut Self, &str, &T, &T),
    ) {
        let before = items(old);
        let after = items(new);
        for found in matches {
            match *found {
                Match::Same(..) => {}
                Match::Changed(from, to) => compare(self, path, &before[from], &after[to]),
                Match::Removed(from) => self.report_variant_removed(path, &before[from].text(), new.open),
                Match::Added(to) => self.report_variant_added(path, &after[to].text(), old.open),
            }
        }
        self.compare_order(path, (before, after), matches);
    }

    /// Compares the bounds on the number of `unit`, such as letters or items.
    pub(super) fn compare_counts(&mut self, path: &str, unit: &str, old: Count, new: Count) {
        let tighter = format!("the bounds of its {unit} are tighter");
        let looser = format!("the bounds of its {unit} are looser");
        let both = (format!("{old} {unit}"), format!("{new} {unit}"));
        self.report_moved(path, BOUNDS, count_moved(old, new), [&tighter, &looser], both);
    }

    /// Compares an optional constraint whose values cannot be ordered by strictness.
    fn compare_constraint(&mut self, path: &str, name: &str, old: Option<String>, new: Option<String>) {
        let (rule, moved, how) = match (&old, &new) {
            _ if old == new => return,
            (None, _) => (Rule::BoundsTightened, NARROWED, "new"),
            (_, None) => (Rule::BoundsLoosened, WIDENED, "gone"),
            (Some(old), Some(new)) => return self.report_undecided(path, format!("{name} was {old} and is {new}")),
        };
        let change = Change::new(rule, self.role.breaks(moved), path, format!("{name} is {how}"));
        self.report(Change { old, new, ..change });
    }

    /// Reports that fewer values are allowed, with the text `fewer`, or more, with the text `more`, or both. `old` and
    /// `new` describe what is allowed.
    fn report_moved(
        &mut self,
        path: &str,
        rules: Rules,
        moved: Moved,
        [fewer, more]: [&str; 2],
        (old, new): (String, String),
    ) {
        let mut report = |rule, moved, what: &str| {
            self.report(Change::new(rule, self.role.breaks(moved), path, what).was(&old).became(&new));
        };
        if moved.narrowed {
            report(rules.narrowed, NARROWED, fewer);
        }
        if moved.widened {
            report(rules.widened, WIDENED, more);
        }
    }
}

/// How the strings that a format allows have changed. Two formats share nothing, unless one is known to be wider.
fn format_moved(old: &Text, new: &Text) -> Moved {
    /// Pairs of a format and one that allows all its strings.
    const WIDER: [(&str, &str); 3] = [("ipv4", "ip"), ("ipv6", "ip"), ("uri", "uri-reference")];
    let allows_all_of = |wide: &Option<String>, narrow: &Option<String>| match (narrow, wide) {
        (_, None) => true,
        (None, Some(_)) => false,
        (Some(narrow), Some(wide)) => narrow == wide || WIDER.contains(&(narrow, wide)),
    };
    // In another encoding, or in none, the same string stands for other bytes.
    let reads = |reader: &Text, written: &Text| {
        reader.rules.content_encoding == written.rules.content_encoding
            && allows_all_of(&reader.rules.content_media_type, &written.rules.content_media_type)
            && allows_all_of(&reader.format, &written.format)
    };
    Moved { narrowed: !reads(new, old), widened: !reads(old, new) }
}

/// The format of a string in the words of a finding.
fn format_text(text: &Text) -> String {
    let rules = [&text.rules.content_encoding, &text.rules.content_media_type, &text.format];
    let words: Vec<&str> = rules.into_iter().flatten().map(String::as_str).collect();
    if words.is_empty() { "string".to_owned() } else { words.join(", ") }
}

/// How many names of fields two objects share.
fn common_fields(old: &Object, new: &Object) -> usize {
    old.properties.keys().filter(|name| new.properties.contains_key(*name)).count()
}
