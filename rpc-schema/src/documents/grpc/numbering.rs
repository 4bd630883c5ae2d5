//! Gives each field its number: the explicit one, else the one in the file of numbers, else the next free one.
//!
//! The *file of numbers* is the JSON file in which `schema bless` records the numbers. *Recorded* means found there.

use std::collections::{BTreeMap, BTreeSet};

use super::names::{Names, snake};
use super::table::{Element, Field, Label, Table, Type};
use crate::GrpcOptions;
use crate::catalogue::numbers::{Numbered, NumbersFile, ServiceNumbers, TypeNumbers};

/// The greatest number that Protobuf allows.
const NUMBER_MAX: u32 = (1 << 29) - 1;

/// The numbers that Protobuf keeps for itself.
const IMPLEMENTATION_NUMBERS: std::ops::RangeInclusive<u32> = 19_000..=19_999;

impl Table {
    /// Numbers and names the fields of all types. The error says what is wrong.
    pub(super) fn number(&mut self, options: GrpcOptions) -> Result<(), String> {
        // Without a file of numbers the text is empty, which parses as a file without entries.
        let (name, text) = options.numbers.unwrap_or_default();
        let file = NumbersFile::parse(name, text).map_err(|error| error.to_string())?;
        let none = ServiceNumbers::default();
        let own = file.services.get(&self.path()).unwrap_or(&none);
        // A type that the services of a package share has the same numbers in all of them.
        let is_in_package = |path: &str| path.rsplit_once('.').is_some_and(|(package, _)| package == self.package);
        let in_package = file.services.iter().filter(|(path, _)| is_in_package(path)).map(|(_, numbers)| numbers);
        let sources: Vec<&ServiceNumbers> = std::iter::once(own).chain(in_package).collect();
        let former_names = self.former_names(own);
        for (at, declared) in self.types.iter_mut().enumerate() {
            if declared.is_imported() {
                continue;
            }
            // A renamed type takes its numbers from the entry under its former name.
            let names: Vec<&str> =
                former_names.iter().filter(|(index, _)| *index == at).map(|(_, name)| *name).collect();
            let is_renamed = !names.is_empty() && !names.contains(&declared.name.as_str());
            let recorded_name = if is_renamed { names[0] } else { &declared.name };
            let recorded = sources.iter().find_map(|service| service.types.get(recorded_name));
            declared.number(&recorded.cloned().unwrap_or_default(), &mut self.unrecorded)?;
        }
        Ok(())
    }

    /// Pairs the indexes of the current types with the names that were recorded for the same places, so that a renamed
    /// type keeps its numbers. If a method took `Order` and now takes `Purchase`, the index of `Purchase` is paired
    /// with `Order`. The search walks both sets of types side by side, from the methods through the fields.
    fn former_names<'a>(&self, recorded: &'a ServiceNumbers) -> BTreeSet<(usize, &'a str)> {
        let mut pending = Vec::new();
        for method in &self.methods {
            if let Some(before) = method.names.iter().find_map(|name| recorded.methods.get(name)) {
                let messages = [method.request, method.response].into_iter().chain(method.error);
                // `before` has the recorded type names in the same order, separated by spaces.
                pending.extend(messages.zip(before.split(' ')));
            }
        }
        let mut links = BTreeSet::new();
        while let Some((at, name)) = pending.pop() {
            let Some(before) = recorded.types.get(name) else { continue };
            let is_new = links.insert((at, name));
            if !is_new {
                continue;
            }
            for field in &self.types[at].fields {
                if let Element::Enum(inner) | Element::Message(inner) = field.element
                    && let Some(recorded_field) = field.find(before)
                {
                    pending.push((inner, recorded_field.element()));
                }
            }
        }
        links
    }

    /// The messages of each method, and the number and type of each field, as the file of numbers and the contract
    /// record them.
    pub(super) fn numbers(&self) -> ServiceNumbers {
        let methods = self.methods.iter().flat_map(|method| {
            let messages = [method.request, method.response].into_iter().chain(method.error);
            let messages = messages.map(|at| self.types[at].name.as_str()).collect::<Vec<_>>().join(" ");
            method.names.iter().map(move |name| (name.clone(), messages.clone()))
        });
        let types = self.types.iter().filter(|declared| !declared.is_imported()).map(|declared| {
            let fields = declared.fields.iter().map(|field| {
                let element = field.element.name(&self.types);
                let type_text = match field.label {
                    _ if declared.is_enum() => String::new(),
                    Label::Single | Label::Optional => element.to_owned(),
                    Label::Repeated => format!("repeated {element}"),
                    Label::Map(key) => format!("map<{}> {element}", key.name(&self.types)),
                };
                (field.key.clone(), Numbered { number: field.number, type_text })
            });
            (declared.name.clone(), TypeNumbers { fields: fields.collect(), reserved: declared.reserved.clone() })
        });
        ServiceNumbers { methods: methods.collect(), types: types.collect() }
    }
}

impl Field {
    /// What is recorded under the key of the field, or else under an alias.
    fn find<'a>(&self, recorded: &'a TypeNumbers) -> Option<&'a Numbered> {
        std::iter::once(&self.key).chain(&self.aliases).find_map(|key| recorded.fields.get(key))
    }
}

impl Type {
    /// Numbers, sorts and names the fields. Those that get a new number are added to `unrecorded`. Also reserves the
    /// numbers of removed fields. Fails if a number is invalid or used twice, or if none is left.
    fn number(&mut self, recorded: &TypeNumbers, unrecorded: &mut Vec<String>) -> Result<(), String> {
        let owner = &self.name;
        let is_enum = self.is_enum();
        // Protobuf allows any `i32` for a value of an enum, but for a field only the numbers in the error below.
        let is_allowed = |number: u32| if is_enum { i32::try_from(number).is_ok() } else { is_valid(number) };
        // Explicit and recorded numbers come first, because new fields are numbered above all of them.
        let mut taken: BTreeMap<u32, String> = BTreeMap::new();
        let mut new = Vec::new();
        for field in &mut self.fields {
            let key = &field.key;
            let before = field.find(recorded).map(|before| before.number.into());
            let Some(wanted) = field.explicit.clone().or(before) else {
                unrecorded.push(format!("{owner}.{key}"));
                new.push(field);
                continue;
            };
            let number = wanted.as_u64().and_then(|number| u32::try_from(number).ok());
            field.number = number.filter(|number| is_allowed(*number)).ok_or_else(|| {
                format!("`{owner}.{key}` has the number {wanted}: use 1 to 536,870,911, but not 19,000 to 19,999")
            })?;
            if let Some(other) = taken.insert(field.number, key.clone()) {
                return Err(format!("`{other}` and `{key}` of `{owner}` both have the number {wanted}: change one"));
            }
        }
        // Every recorded number that no field has now is reserved.
        let before = recorded.fields.iter().map(|(key, field)| (field.number, key.clone()));
        self.reserved = before.chain(recorded.reserved.clone()).collect();
        self.reserved.retain(|number, _| !taken.contains_key(number));
        let mut last = taken.keys().chain(self.reserved.keys()).copied().max().unwrap_or(0);
        for field in new {
            last = following(last);
            if !is_allowed(last) {
                return Err(format!("`{owner}` has no greater number left: give `{}` an explicit one", field.key));
            }
            field.number = last;
        }
        self.fields.sort_by_key(|field| field.number);
        // If two keys have the same snake case, the field with the lower number keeps it, and the other gets `_2`.
        // The values of enums get their final names later, from their package.
        let mut names = Names::default();
        for field in &mut self.fields {
            field.name = names.claim(&snake(&field.key), "_");
        }
        Ok(())
    }
}

/// Whether Protobuf allows a field to have this number.
fn is_valid(number: u32) -> bool {
    (1..=NUMBER_MAX).contains(&number) && !is_reserved(number)
}

fn is_reserved(number: u32) -> bool {
    IMPLEMENTATION_NUMBERS.contains(&number)
}

/// The number for the field after the one with the number `last`.
fn following(last: u32) -> u32 {
    let next = last.saturating_add(1);
    if is_reserved(next) { IMPLEMENTATION_NUMBERS.end() + 1 } else { next }
}

#[cfg(test)]
mod tests {
    use super::{following, is_valid};

    #[test]
    fn the_numbers_that_protobuf_uses_itself_are_left_out() {
        assert_eq!([1, 18_998, 18_999].map(following), [2, 18_999, 20_000]);
        assert_eq!([0, 1, 19_500, 536_870_911, 536_870_912].map(is_valid), [false, true, false, true, false]);
    }
}
