//! Digests of replies and of states, by which nodes and releases are compared.
//!
//! A digest has one sum for each field of the value's type. Two digests are compared only in the fields that both have,
//! so a release can add or drop a field. Sums do not depend on the order of a map or a set.

mod walk;

use std::collections::BTreeMap;

use serde::Serialize;

use self::walk::Walk;
use crate::rows::Totals;
use crate::rows::serde_context::{self, PLACEHOLDER_FIELD};
use crate::services::raft::Index;

/// The version of the rules by which digests are computed. Digests of different versions are not compared. Version 1 is
/// a checksum of the text of all replies.
pub(crate) const DIGEST_FORMAT: u32 = 2;

/// The greatest number of fields. Further ones are not compared.
const FIELDS_MAX: usize = 512;

/// The position of a field in [`Digest::fields`].
type FieldId = usize;

/// The root of the tree, which has no name and no values.
const ROOT: FieldId = 0;

/// A field outside the tree. It takes the values of all fields beyond [`FIELDS_MAX`].
const UNCOMPARED: FieldId = 1;

/// Whether a value is added to a digest, or subtracted from it.
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "tables"), allow(dead_code, reason = "only tables write rows"))]
pub(crate) enum Sign {
    Plus,
    Minus,
}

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
    /// The field below which [`Digest::add`] adds values.
    part: FieldId,
    /// How many scalars have been hashed. Long texts count as several.
    values: u64,
}

#[derive(Clone, Debug, Default)]
struct Field {
    name: Box<str>,
    /// The same name, if a struct has given it. It stays at one address, by which it is recognized quickly.
    static_name: Option<&'static str>,
    children: Vec<FieldId>,
    /// The wrapping sum of the hashes of this field's own scalars, without those of its children.
    sum: u64,
    /// The sum at the last savepoint.
    saved_sum: u64,
    /// The value itself, if it is a sum of hashes that the state keeps.
    running_sum: Option<u64>,
    /// For a method: the indices of its first and its last call.
    calls: Option<(Index, Index)>,
    /// The name of the last unit struct here. In the placeholder of a table, it names the types of the rows.
    unit_name: &'static str,
}

impl Default for Digest {
    fn default() -> Self {
        // The two fields are `ROOT` and `UNCOMPARED`.
        Self { fields: vec![Field::default(); 2], part: ROOT, values: 0 }
    }
}

impl Digest {
    /// Adds a value under a name. This takes about as long as serializing it.
    pub fn add<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) {
        let field = self.child(self.part, name);
        Walk::new(self, field, 0).value(value);
    }

    /// Like [`Digest::add`], for a wrapping sum of the hashes of records. A rerun then sees what each call adds to it.
    #[doc(hidden)]
    pub fn add_running_sum(&mut self, name: &str, sum: u64) {
        self.add(name, &sum);
        let field = self.child(self.part, name);
        self.fields[field].running_sum = Some(sum);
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

    /// The digest that `add` makes, with the totals of tables in place of their rows. Also returns those totals.
    pub(crate) fn without_rows(add: impl FnOnce(&mut Self)) -> (Self, Totals) {
        let mut digest = Self::default();
        // Within this call, a table serializes as a placeholder, and its totals are summed up instead of its rows.
        let totals = serde_context::digest(|| add(&mut digest));
        (digest, totals)
    }

    /// The tables of a digest [without rows](Digest::without_rows): the path of each, and the types of its rows.
    pub(crate) fn tables(&self) -> Vec<(String, &'static str)> {
        let table = |(path, field): (String, &Field)| {
            let path = path.strip_suffix(PLACEHOLDER_FIELD)?.trim_end_matches('/');
            Some((path.to_owned(), field.unit_name))
        };
        self.paths("").into_iter().zip(&self.fields).filter_map(table).collect()
    }

    /// Adds the two fields by which nodes compare tables until `rsm` has version 5: the sum of the hashes of the keys
    /// of all tables, and that of their values. Does nothing if there is no table.
    ///
    /// Releases may differ in their tables, or in the fields of their rows. So the names of the two fields include a
    /// hash of those, as in `the keys of tables (5f3a09c1)`, and only fields with equal names are compared. The keys
    /// are then compared only if two nodes have the same tables, and the values only if their rows also have the same
    /// fields.
    pub(crate) fn add_table_totals(&mut self, totals: &Totals) {
        // Each table has left a placeholder field in the digest. `totals.fields` is a hash of the field names in rows.
        let table_paths: Vec<_> = self.sums().into_keys().filter(|path| path.ends_with(PLACEHOLDER_FIELD)).collect();
        if table_paths.is_empty() {
            return;
        }
        let paths_hash = table_paths.iter().fold(0, |seed, path| Self::hash(seed, path.as_bytes()));
        self.add(&format!("the keys of tables ({:08x})", paths_hash as u32), &totals.keys);
        self.add(&format!("the values of tables ({:08x})", (paths_hash ^ totals.fields) as u32), &totals.values);
    }

    /// Adds or subtracts the value of a row. The paths of its fields begin with a slash.
    pub(super) fn add_row<T: Serialize>(&mut self, key: &[u8], value: &T, sign: Sign) {
        let field = self.struct_field(ROOT, 0, "");
        Walk::new(self, field, Self::hash(0, key)).with_sign(sign).value(value);
    }

    /// Sets all sums to zero, and keeps their fields.
    pub(super) fn clear_sums(&mut self) {
        for field in &mut self.fields {
            field.sum = 0;
        }
    }

    /// Notes the sums, so that [`Digest::return_to_savepoint`] can take back what is added from now on.
    pub(super) fn take_savepoint(&mut self) {
        for field in &mut self.fields {
            field.saved_sum = field.sum;
        }
    }

    pub(super) fn return_to_savepoint(&mut self) {
        for field in &mut self.fields {
            field.sum = field.saved_sum;
        }
    }

    /// Puts all values that `add` adds below a name, so that their paths begin with it.
    pub(crate) fn add_part(&mut self, name: &str, add: impl FnOnce(&mut Self)) {
        let outer_part = self.part;
        self.part = self.child(outer_part, name);
        add(self);
        self.part = outer_part;
    }

    /// Adds what the call of a method at an index has returned.
    pub(crate) fn add_reply<T: Serialize + ?Sized>(&mut self, method: &str, index: Index, reply: &T) {
        let field = self.note_call(method, index);
        Walk::new(self, field, index).value(reply);
    }

    /// Adds the error of a call without the texts in it, so that they can be reworded.
    pub(crate) fn add_error<T: Serialize + ?Sized>(&mut self, method: &str, index: Index, error: &T) {
        let field = self.note_call(method, index);
        Walk::new(self, field, index).without_texts().field("error").value(error);
    }

    /// Records `index` as the last call of a method, and returns the field of that method.
    fn note_call(&mut self, method: &str, index: Index) -> FieldId {
        let field = self.child(ROOT, method);
        let (_first, last) = self.fields[field].calls.get_or_insert((index, index));
        *last = index;
        field
    }

    /// Finds or creates the field `name` below `parent`. Once the digest has `FIELDS_MAX` fields, a new name gets
    /// [`UNCOMPARED`] instead, which takes values without comparing them.
    ///
    /// Such a name gets no field later either, so no sum lacks a part of its values.
    fn child(&mut self, parent: FieldId, name: &str) -> FieldId {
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

    /// Like [`Digest::child`], for the field of a struct with this number. That is usually its number among the
    /// children too, which saves comparing names.
    #[inline]
    fn struct_field(&mut self, parent: FieldId, number: usize, name: &'static str) -> FieldId {
        if let Some(&child) = self.fields[parent].children.get(number)
            && self.fields[child].static_name.is_some_and(|known| std::ptr::eq(known, name))
        {
            return child;
        }
        let child = self.child(parent, name);
        self.fields[child].static_name = Some(name);
        child
    }

    /// One number for all sums. It is linear in them, so the difference of two totals tells what was added in between,
    /// whatever was there before. The totals of tables are left out, since each depends on all their rows.
    pub(crate) fn total(&self) -> u64 {
        let mut path_hashes = vec![0; self.fields.len()];
        let mut total = 0_u64;
        // Parents come before their children, so each field has its hash when its turn comes.
        for (id, field) in self.fields.iter().enumerate() {
            for &child in &field.children {
                path_hashes[child] = Self::hash(path_hashes[id], self.fields[child].name.as_bytes());
            }
            if self.is_table(field) {
                continue;
            }
            for &child in &field.children {
                let sum = self.fields[child].running_sum.unwrap_or(self.fields[child].sum);
                // An odd factor loses no bit of the sum.
                total = total.wrapping_add(sum.wrapping_mul(path_hashes[child] | 1));
            }
        }
        total
    }

    /// How many values were added, as a measure of how long that took.
    pub(crate) fn values(&self) -> u64 {
        self.values
    }

    /// The sum of each field, by its path.
    pub(crate) fn sums(&self) -> Sums {
        let mut sums = Sums::new();
        self.add_sums_to(&mut sums);
        sums
    }

    /// Adds the sum of each field to `sums`, under its path, such as `seats.book/left`. `sums` may already hold those
    /// of earlier entries.
    pub(crate) fn add_sums_to(&self, sums: &mut Sums) {
        self.add_sums_below("", sums);
    }

    /// The same with a prefix before each path.
    pub(crate) fn add_sums_below(&self, prefix: &str, sums: &mut Sums) {
        for (id, (field, path)) in self.fields.iter().zip(self.paths(prefix)).enumerate() {
            // A table has no sum, because another node may still have a map there, whose sum is that of its keys.
            if id == ROOT || id == UNCOMPARED || self.is_table(field) {
                continue;
            }
            let sum = sums.entry(path).or_default();
            *sum = sum.wrapping_add(field.sum as u32);
        }
    }

    /// The path of each field, by its id.
    fn paths(&self, prefix: &str) -> Vec<String> {
        let mut paths = vec![String::new(); self.fields.len()];
        // Parents come before their children, so each field has its path when its turn comes.
        for (id, field) in self.fields.iter().enumerate() {
            for &child in &field.children {
                let name = &self.fields[child].name;
                paths[child] = if id == ROOT { [prefix, name].concat() } else { [&paths[id], "/", name].concat() };
            }
        }
        paths
    }

    /// Whether a field holds the placeholder of a table.
    fn is_table(&self, field: &Field) -> bool {
        field.children.iter().any(|&child| *self.fields[child].name == *PLACEHOLDER_FIELD)
    }

    /// Notes in `calls`, for each method of this digest, the log indices of its first and its last call. A method that
    /// `calls` already has from earlier entries keeps its first index.
    pub(crate) fn add_calls_to(&self, calls: &mut Calls) {
        for &child in &self.fields[ROOT].children {
            let method = &self.fields[child];
            if let Some((first, last)) = method.calls {
                let (_, known_last) = calls.entry(method.name.to_string()).or_insert((first, last));
                *known_last = last;
            }
        }
    }
}

/// Scrambles a number, so that close inputs give unrelated results. This is the output function of SplitMix64.
#[inline]
pub(in crate::rsm) fn mix(state: u64) -> u64 {
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The first of the [`differences`].
pub(crate) fn difference<'a>(own: &'a Sums, other: &Sums) -> Option<&'a str> {
    differences(own, other).next()
}

/// The paths of all fields that both have, and in which they differ.
pub(crate) fn differences<'a>(own: &'a Sums, other: &Sums) -> impl Iterator<Item = &'a str> {
    own.iter().filter_map(|(path, own_sum)| {
        let other_sum = other.get(path)?;
        (own_sum != other_sum).then_some(path.as_str())
    })
}

#[cfg(test)]
mod tests;
