//! A name for each type. If types give themselves the same name, the name of what surrounds them is added.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::conflict::{is_usable, is_usable_name};
use super::derive::{Occurrence, READ, Root, WRITE};
use super::identity::Types;
use crate::references::{alias, subschemas, subschemas_mut};
use crate::schema::dedup;

/// What distinguishes types with the same name, in the order in which it is tried.
#[derive(Clone, Copy)]
enum Qualifier {
    /// The service, as in `KvReply`, unless one of the types belongs to several.
    Service,
    /// The prefix of the service, as in `V2Reply`, for two versions of a trait.
    Prefix,
    /// The type arguments of a generic type, as in `Page_of_string`.
    TypeArguments,
    /// The first method that uses the type, as in `GetItem`.
    Method,
    /// Whether the type is in the arguments, the reply or the error of that method, as in `ReplyItem`.
    Role,
}

const QUALIFIERS: &[Qualifier] =
    &[Qualifier::Service, Qualifier::Prefix, Qualifier::TypeArguments, Qualifier::Method, Qualifier::Role];

/// A unique name for each of `types`, by its number. `roots` are the messages of all methods, and `occurrences` the
/// uses of named types in them.
pub(super) fn type_names(roots: &[Root], occurrences: &[Occurrence], types: &Types) -> Vec<String> {
    // The occurrences of each type. They all have the name that the type gives itself.
    let mut places = vec![Vec::new(); types.forms.len()];
    for (occurrence, number) in occurrences.iter().zip(&types.numbers) {
        places[*number].push(occurrence);
    }
    let mut numbers_by_name: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (number, places) in places.iter().enumerate() {
        numbers_by_name.entry(&places[0].name).or_default().push(number);
    }
    // A type whose name is unique and valid keeps it, whatever the others are called.
    let (unique, others): (Vec<_>, Vec<_>) =
        numbers_by_name.into_iter().partition(|(name, numbers)| numbers.len() == 1 && is_usable_name(name));
    let names = vec![String::new(); places.len()];
    let mut namer = Namer { roots, types, places, taken: BTreeSet::new(), names };
    for (name, numbers) in unique.into_iter().chain(others) {
        namer.assign(&numbers, name, QUALIFIERS);
    }
    namer.names
}

struct Namer<'a> {
    roots: &'a [Root],
    types: &'a Types,
    /// The occurrences of each type.
    places: Vec<Vec<&'a Occurrence>>,
    /// The names that are assigned so far.
    taken: BTreeSet<String>,
    /// The name of each type, which is empty until it is assigned.
    names: Vec<String>,
}

impl Namer<'_> {
    /// Names the types `numbers`, which are all called `name` so far. Tries `qualifiers` in turn to tell them apart.
    fn assign(&mut self, numbers: &[usize], name: &str, qualifiers: &[Qualifier]) {
        if numbers.len() <= 1 || qualifiers.is_empty() {
            for number in numbers {
                // `claim` adds a number to a name that is taken.
                self.names[*number] = self.claim(name);
            }
            return;
        }
        let remaining = &qualifiers[1..];
        // The longer name of each type. If the qualifier does not apply, there are no names, and so no groups.
        let qualified = self.qualified(qualifiers[0], numbers, name).unwrap_or_default();
        let mut groups: Vec<(String, Vec<usize>)> = Vec::new();
        for (number, name) in numbers.iter().zip(qualified) {
            match groups.iter_mut().find(|(known, _)| *known == name) {
                Some((_, group)) => group.push(*number),
                None => groups.push((name, vec![*number])),
            }
        }
        // A qualifier that distinguishes nothing would only make the names longer.
        if groups.len() < 2 {
            self.assign(numbers, name, remaining);
            return;
        }
        for (name, group) in groups {
            self.assign(&group, &name, remaining);
        }
    }

    /// A longer name for each of the types `numbers`, which are all called `name`: `Reply` becomes `KvReply` with
    /// `Qualifier::Service`. `None` if the qualifier does not apply. `Service` and `Prefix` do not if several services
    /// use one of the types, and `TypeArguments` does not unless all are instances of one generic type.
    fn qualified(&self, qualifier: Qualifier, numbers: &[usize], name: &str) -> Option<Vec<String>> {
        let each_has_one_service = || numbers.iter().all(|number| self.is_in_one_service(*number));
        // Takes the word that goes before `name` from the first message that uses a type.
        let word: fn(&Root) -> &'static str = match qualifier {
            Qualifier::TypeArguments => {
                let arguments = self.type_arguments(numbers)?;
                return Some(arguments.iter().map(|arguments| format!("{name}_of_{arguments}")).collect());
            }
            Qualifier::Service | Qualifier::Prefix if !each_has_one_service() => return None,
            Qualifier::Service => |root| root.service.name,
            Qualifier::Prefix => |root| root.service.prefix,
            Qualifier::Method => |root| root.method.name.rsplit('.').next().unwrap_or_default(),
            Qualifier::Role => |root| root.role.as_str(),
        };
        let first_uses = numbers.iter().map(|number| self.root(self.places[*number][0]));
        Some(first_uses.map(|root| format!("{}{name}", pascal(word(root)))).collect())
    }

    fn root(&self, place: &Occurrence) -> &Root {
        &self.roots[place.root]
    }

    fn is_in_one_service(&self, number: usize) -> bool {
        let places = &self.places[number];
        let first = self.root(places[0]).service;
        places.iter().all(|place| std::ptr::eq(self.root(place).service, first))
    }

    /// The type arguments of each of the types `numbers`, if these are instances of one generic type.
    fn type_arguments(&self, numbers: &[usize]) -> Option<Vec<String>> {
        let schemas = |contract: usize| {
            let schemas = numbers.iter().map(|number| self.types.forms[*number][contract].as_ref());
            schemas.collect::<Option<Vec<&Value>>>()
        };
        let instances = schemas(READ).or_else(|| schemas(WRITE))?;
        // Instances of a generic type have one shape, and differ where they use their type arguments.
        let mut found = Vec::new();
        if !differences(&instances, &mut found) {
            return None;
        }
        // An entry of `found` is a place where the instances differ, with the subschema that each has there. This names
        // those of the instance `index`, as in `string_and_uint64`.
        let arguments = |index: usize| {
            let mut words = found.iter().map(|schemas| self.type_word(schemas[index])).collect::<Option<Vec<_>>>()?;
            dedup(&mut words);
            Some(words.join("_and_"))
        };
        (0..numbers.len()).map(arguments).collect()
    }

    /// A type argument as a part of a name, such as `string` or `Array_of_Entry`.
    fn type_word(&self, schema: &Value) -> Option<String> {
        // A mere reference leads to the number of a type, which gives its own name.
        if let Some(reference) = alias(schema) {
            let number: usize = reference.parse().ok()?;
            return Some(self.places.get(number)?[0].name.clone());
        }
        // A nullable type is named after its non-null part.
        if let Some(first) = schema.get("anyOf").and_then(|schemas| schemas.get(0)) {
            return self.type_word(first);
        }
        let kind = schema.get("type")?;
        // `type` is a name, or a list such as `["string", "null"]`.
        let first_kind = kind.as_str().or_else(|| kind.get(0)?.as_str())?;
        match first_kind {
            "array" => Some(format!("Array_of_{}", self.type_word(schema.get("items")?)?)),
            kind => Some(schema.get("format").and_then(Value::as_str).unwrap_or(kind).to_owned()),
        }
    }

    /// Marks a name as taken and returns it: `wish`, with `_` for each character that a URL or file name cannot have,
    /// and with a number from 2 on if another type has it.
    fn claim(&mut self, wish: &str) -> String {
        let wish: String = wish.chars().map(|letter| if is_usable(letter) { letter } else { '_' }).collect();
        let wish = if wish.is_empty() { "_".to_owned() } else { wish };
        let numbered = (2..).map(|number| format!("{wish}{number}"));
        let mut wishes = std::iter::once(wish.clone()).chain(numbered);
        let name = wishes.find(|name| !self.taken.contains(name)).expect("there are more numbers than types");
        self.taken.insert(name.clone());
        name
    }
}

/// Collects the parts in which schemas of the same shape differ. False if they have different shapes.
///
/// The shape of a schema is all of it but its subschemas. An entry of `found` has one part from each of `schemas`.
fn differences<'a>(schemas: &[&'a Value], found: &mut Vec<Vec<&'a Value>>) -> bool {
    let shape = |schema: &Value| {
        let mut shape = schema.clone();
        for part in subschemas_mut(&mut shape) {
            *part = Value::Null;
        }
        shape
    };
    let first = shape(schemas[0]);
    if schemas[1..].iter().any(|schema| shape(schema) != first) {
        return false;
    }
    // The subschemas of each schema. Equal shapes have equally many, so they are compared by position.
    let parts: Vec<Vec<&Value>> = schemas.iter().map(|schema| subschemas(schema)).collect();
    for index in 0..parts[0].len() {
        let part: Vec<&Value> = parts.iter().map(|parts| parts[index]).collect();
        if part.iter().all(|schema| *schema == part[0]) {
            continue;
        }
        // If the parts have one shape, they differ further down, and the recursive call collects that.
        let have_same_shape = differences(&part, found);
        if !have_same_shape {
            found.push(part);
        }
    }
    true
}

/// A name in one word: `raft.append_entries.reply` as `RaftAppendEntriesReply`.
pub(crate) fn pascal(name: &str) -> String {
    name.split(|letter: char| !letter.is_ascii_alphanumeric()).map(capitalized).collect()
}

fn capitalized(word: &str) -> String {
    let mut capitalized = word.to_owned();
    if let Some(first) = capitalized.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    capitalized
}
