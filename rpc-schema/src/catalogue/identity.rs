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
        let mut names: BTreeMap<&str, usize> = BTreeMap::new();
        let by_name = occurrences.iter().map(|occurrence| {
            let next = names.len();
            *names.entry(&occurrence.name).or_insert(next)
        });
        let mut types = Self::split(occurrences, &by_name.collect::<Vec<_>>());
        let mut count = names.len();
        while types.forms.len() != count {
            count = types.forms.len();
            types = Self::split(occurrences, &types.numbers);
        }
        types
    }

    /// Splits the types `numbers` by their schemas, in which references lead to `numbers`.
    fn split(occurrences: &[Occurrence], numbers: &[usize]) -> Self {
        let mut forms: Vec<[Option<Value>; 2]> = Vec::new();
        let mut parts: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        let target = |at: usize| numbers[at].to_string();
        let part_of = |(occurrence, number): (&Occurrence, &usize)| {
            let own = occurrence.forms.clone().map(|form| form.map(|schema| retargeted(schema, &target)));
            let parts = parts.entry(*number).or_default();
            let Some(part) = parts.iter().copied().find(|part| agree(&forms[*part], &own)) else {
                parts.push(forms.len());
                forms.push(own);
                return forms.len() - 1;
            };
            for (known, own) in forms[part].iter_mut().zip(own) {
                *known = known.take().or(own);
            }
            part
        };
        let numbers = occurrences.iter().zip(numbers).map(part_of).collect();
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
