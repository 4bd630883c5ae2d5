//! Which types of different messages are the same type.
//!
//! Two types are the same if they have the same name and the same schemas, and refer to types that are the same. So
//! types are grouped by name first. Then each group is split by schema until no group splits any more, because
//! splitting one group can distinguish the types that refer to it.

use std::collections::BTreeMap;

use serde_json::Value;

use super::derive::Occurrence;
use crate::references::with_references;
use crate::schema::DEFINITIONS;

/// The types of all messages.
pub(super) struct Types {
    /// The number of the type that each occurrence belongs to. Types are numbered in the order of their first
    /// occurrences.
    pub(super) numbers: Vec<usize>,
    /// The schemas of each type, one for each contract. References lead to the numbers of types.
    pub(super) forms: Vec<[Option<Value>; 2]>,
}

impl Types {
    /// Finds out which of `occurrences` are the same type.
    pub(super) fn new(occurrences: &[Occurrence]) -> Self {
        let mut groups: BTreeMap<&str, usize> = BTreeMap::new();
        let mut numbers_by_name = Vec::new();
        for occurrence in occurrences {
            let next_number = groups.len();
            numbers_by_name.push(*groups.entry(&occurrence.name).or_insert(next_number));
        }
        // `forms` has one entry for each group. Groups only split, so an unchanged count means that none has.
        let mut count_before = groups.len();
        let mut types = Self::split(occurrences, &numbers_by_name);
        while types.forms.len() != count_before {
            count_before = types.forms.len();
            types = Self::split(occurrences, &types.numbers);
        }
        types
    }

    /// Splits groups of occurrences by their schemas. `groups` has the group of each occurrence. Two references count
    /// as equal if they lead into the same group.
    fn split(occurrences: &[Occurrence], groups: &[usize]) -> Self {
        let mut numbers = Vec::new();
        let mut forms: Vec<[Option<Value>; 2]> = Vec::new();
        let mut types_by_group: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        let group_of = |occurrence: usize| groups[occurrence].to_string();
        for (occurrence, group) in occurrences.iter().zip(groups) {
            // The schemas for reading and for writing, with references that lead to groups instead of occurrences.
            let own_forms = occurrence.forms.clone().map(|form| form.map(|schema| retargeted(schema, &group_of)));
            // The types into which this group has split so far. The occurrence joins one whose schemas `agree` with its
            // own wherever both have one, or else begins a new type.
            let candidates = types_by_group.entry(*group).or_default();
            if let Some(number) = candidates.iter().copied().find(|number| agree(&forms[*number], &own_forms)) {
                // This occurrence may have a form that the earlier ones lack.
                for (known, own) in forms[number].iter_mut().zip(own_forms) {
                    if known.is_none() {
                        *known = own;
                    }
                }
                numbers.push(number);
            } else {
                let number = forms.len();
                forms.push(own_forms);
                candidates.push(number);
                numbers.push(number);
            }
        }
        Self { numbers, forms }
    }
}

/// Whether the schemas are equal as far as both are known.
fn agree(one: &[Option<Value>; 2], other: &[Option<Value>; 2]) -> bool {
    one.iter().zip(other).all(|(one, other)| one.is_none() || other.is_none() || one == other)
}

/// `schema` with the number in each reference mapped through `target`.
pub(super) fn retargeted(schema: Value, target: &dyn Fn(usize) -> String) -> Value {
    with_references(schema, &|at| match at.parse() {
        Ok(at) => format!("{DEFINITIONS}{}", target(at)),
        // A reference that a hand-written schema makes, and that leads nowhere.
        Err(_) => format!("{DEFINITIONS}{at}"),
    })
}
