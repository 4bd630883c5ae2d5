//! Digests of replies and of states, by which nodes and programs are compared.
//!
//! A digest has one sum for each field of the value's type. Two digests are compared only in the fields that both have,
//! so a program can add or drop a field. Sums do not depend on the order of a map or a set.

mod walk;

use std::collections::BTreeMap;

use serde::Serialize;

use self::walk::Walk;
use crate::rows::Totals;
use crate::rows::serde_context::{self, PLACEHOLDER_FIELD};
use crate::services::raft::Index;

/// The version of the rules by which digests are computed. Those of another version are not judged. Version 1 was a
/// checksum of the text of all replies.
pub(crate) const DIGEST_FORMAT: u32 = 2;

/// The greatest number of fields. Further ones are not compared.
const FIELDS_MAX: usize = 512;

/// The places of the root, and of a field outside the tree that takes the values of those without room.
const ROOT: usize = 0;
const UNCOMPARED: usize = 1;

/// The sums of a digest by the paths of their fields, such as `seats.book/left`.
pub(crate) type Sums = BTreeMap<String, u32>;

/// The indices of the first and the last call of each method.
pub(crate) type Calls = BTreeMap<String, (Index, Index)>;

/// What nodes compare of a state; see [`Snapshot::add_to_digest`](crate::rsm::Snapshot::add_to_digest).
///
/// ```
/// use std::collections::HashMap;
///
/// use traitwire_raft::rsm::Digest;
///
/// let digest = |seats: &[(&str, u32)]| {
///     let mut digest = Digest::default();
///     digest.add("seats", &seats.iter().copied().collect::<HashMap<_, _>>());
///     digest
/// };
/// let booked = digest(&[("ada", 8), ("bob", 1)]);
/// assert_eq!(booked.difference(&digest(&[("bob", 1), ("ada", 8)])), None);
/// assert_eq!(booked.difference(&digest(&[("ada", 1), ("bob", 8)])).as_deref(), Some("seats/{}"));
/// ```
#[derive(Clone, Debug)]
pub struct Digest {
    /// A tree. Parents come before their children.
    fields: Vec<Field>,
    /// The field below which values are added.
    part: usize,
    values: u64,
}

#[derive(Clone, Debug, Default)]
struct Field {
    name: Box<str>,
    children: Vec<usize>,
    sum: u64,
    /// For a method: the indices of its first and its last call.
    calls: Option<(Index, Index)>,
}

impl Default for Digest {
    fn default() -> Self {
        Self { fields: vec![Field::default(); 2], part: ROOT, values: 0 }
    }
}

impl Digest {
    /// Adds a value under a name. This takes about as long as serializing it.
    pub fn add<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) {
        let field = self.child(self.part, name);
        Walk::new(self, field, 0).value(value);
    }

    /// A hash of some bytes that is the same in all versions. A state that is too large for [`Digest::add`] keeps a
    /// wrapping sum of the hashes of its records, and adds that. To hash several parts, pass each result as the next
    /// seed.
    pub fn hash(seed: u64, bytes: &[u8]) -> u64 {
        xxhash_rust::xxh3::xxh3_64_with_seed(bytes, seed)
    }

    /// The path of a field that both digests have, and in which they differ.
    pub fn difference(&self, other: &Self) -> Option<String> {
        difference(&self.sums(), &other.sums()).map(str::to_owned)
    }

    /// The digest that `add` makes, with the sums that tables keep in place of their rows.
    pub(crate) fn without_rows(add: impl FnOnce(&mut Self)) -> (Self, Totals) {
        let mut digest = Self::default();
        let (tables, totals) = serde_context::digest(|| add(&mut digest));
        if tables > 0 {
            // The names keep apart what releases with other tables or other fields have written.
            let paths = digest.sums().into_keys().filter(|path| path.ends_with(PLACEHOLDER_FIELD));
            let places = paths.fold(0, |seed, path| Self::hash(seed, path.as_bytes()));
            digest.add(&format!("the keys of tables ({:08x})", places as u32), &totals.keys);
            digest.add(&format!("the values of tables ({:08x})", (places ^ totals.fields) as u32), &totals.values);
        }
        (digest, totals)
    }

    /// Adds values below a name.
    pub(crate) fn add_part(&mut self, name: &str, add: impl FnOnce(&mut Self)) {
        let (outer, part) = (self.part, self.child(self.part, name));
        self.part = part;
        add(self);
        self.part = outer;
    }

    /// Adds what the call of a method at an index has returned.
    pub(crate) fn add_reply<T: Serialize + ?Sized>(&mut self, method: &str, index: Index, reply: &T) {
        let field = self.called(method, index);
        Walk::new(self, field, index).value(reply);
    }

    /// Adds the error of a call without the texts in it, so that they can be reworded.
    pub(crate) fn add_error<T: Serialize + ?Sized>(&mut self, method: &str, index: Index, error: &T) {
        let field = self.called(method, index);
        Walk::new(self, field, index).without_texts().field("error").value(error);
    }

    fn called(&mut self, method: &str, index: Index) -> usize {
        let field = self.child(ROOT, method);
        self.fields[field].calls.get_or_insert((index, index)).1 = index;
        field
    }

    /// A field that has no room gets none later either, so each sum is complete.
    fn child(&mut self, parent: usize, name: &str) -> usize {
        let known = self.fields[parent].children.iter().find(|child| *self.fields[**child].name == *name);
        if let Some(child) = known {
            return *child;
        }
        let child = self.fields.len();
        if child >= FIELDS_MAX {
            return UNCOMPARED;
        }
        self.fields.push(Field { name: name.into(), ..Field::default() });
        self.fields[parent].children.push(child);
        child
    }

    /// How many values were added, which tells how long that took.
    pub(crate) fn values(&self) -> u64 {
        self.values
    }

    pub(crate) fn sums(&self) -> Sums {
        let mut sums = Sums::new();
        self.add_sums_to(&mut sums);
        sums
    }

    /// Adds the sums of this digest to those of earlier entries.
    pub(crate) fn add_sums_to(&self, sums: &mut Sums) {
        let mut paths = vec![String::new(); self.fields.len()];
        for (place, field) in self.fields.iter().enumerate() {
            let path = std::mem::take(&mut paths[place]);
            for child in &field.children {
                let name = &self.fields[*child].name;
                paths[*child] = if place == ROOT { name.to_string() } else { format!("{path}/{name}") };
            }
            // Another node may still have a map there, whose sum is that of its keys.
            let is_table = field.children.iter().any(|child| *self.fields[*child].name == *PLACEHOLDER_FIELD);
            if place > UNCOMPARED && !is_table {
                let sum = sums.entry(path).or_default();
                *sum = sum.wrapping_add(field.sum as u32);
            }
        }
    }

    /// Adds the calls of this digest to earlier ones.
    pub(crate) fn add_calls_to(&self, calls: &mut Calls) {
        for field in self.fields[ROOT].children.iter().map(|child| &self.fields[*child]) {
            if let Some((first, last)) = field.calls {
                calls.entry(field.name.to_string()).or_insert((first, last)).1 = last;
            }
        }
    }
}

/// The output function of SplitMix64.
#[inline]
pub(in crate::rsm) fn mix(state: u64) -> u64 {
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The path of a field that both have, and in which they differ.
pub(crate) fn difference<'a>(own: &'a Sums, other: &Sums) -> Option<&'a str> {
    differences(own, other).next()
}

/// All such paths.
pub(crate) fn differences<'a>(own: &'a Sums, other: &Sums) -> impl Iterator<Item = &'a str> {
    own.iter().filter(|(path, sum)| other.get(*path).is_some_and(|it| it != *sum)).map(|(path, _)| path.as_str())
}

#[cfg(test)]
mod tests;
