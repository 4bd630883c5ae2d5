//! A serializer that adds a value to the sums of a digest's fields.
//!
//! Each scalar is hashed with its position: the index of its entry, and the keys and list positions above it. Zero,
//! `false`, `None` and empty values add nothing, so it does not matter whether serde skips them.

use serde::ser::{self, Serialize, Serializer};

use super::{Digest, Field, FieldId, Sign, mix};

/// Deeper values are left out. No snapshot holds them.
const DEPTH_MAX: u16 = 1_024;

/// Deeper values count for the field at this depth, because a recursive type has endlessly many paths.
const PATH_DEPTH_MAX: u16 = 16;

/// A longer name, such as a key in a flattened map, gets no field. Its value counts for the field above it.
const NAME_BYTES_MAX: usize = 64;

/// serde does not say whether the order of a sequence matters. It does for types whose names begin like these.
const ORDERED_TYPES: [&str; 4] =
    ["&alloc::vec::Vec<", "&[", "&alloc::collections::vec_deque::", "&alloc::collections::linked_"];

/// The error of a `Serialize` implementation. What was added before it stays.
type Error = std::fmt::Error;

/// Adds one part of a value to a digest. Its methods descend into that part, or hash it.
pub(super) struct Walk<'a> {
    digest: &'a mut Digest,
    location: Location,
}

/// Where a walk is within the whole value.
#[derive(Clone, Copy)]
struct Location {
    /// The field to whose sum scalars are added.
    field: FieldId,
    /// A hash of the keys and list positions above. With it, a sum changes if two keys swap their values.
    position: u64,
    /// How many fields and keys are above.
    depth: u16,
    /// Whether texts and bytes count.
    includes_texts: bool,
    sign: Sign,
}

impl<'a> Walk<'a> {
    /// Begins at a field. `position` is the index of the entry for a reply, and 0 for a state.
    pub(super) fn new(digest: &'a mut Digest, field: FieldId, position: u64) -> Self {
        let location = Location { field, position: mix(position), depth: 0, includes_texts: true, sign: Sign::Plus };
        Self { digest, location }
    }

    pub(super) fn with_sign(mut self, sign: Sign) -> Self {
        self.location.sign = sign;
        self
    }

    /// Leaves out all texts and bytes from here on.
    pub(super) fn without_texts(mut self) -> Self {
        self.location.includes_texts = false;
        self
    }

    /// Adds a value, with all that it contains, at this location.
    pub(super) fn value<T: Serialize + ?Sized>(self, value: &T) {
        if self.location.depth <= DEPTH_MAX {
            // A reply or a state that cannot be serialized is reported where it is written.
            let _ = value.serialize(self);
        }
    }

    /// Descends into the field with this name, and creates it in the digest if it is new. If the path would be too deep
    /// or the name too long, the walk stays in its field, and treats the name like the key of a map.
    pub(super) fn field(mut self, name: &str) -> Self {
        if !self.can_have_field(name) {
            return self.at_key(hash(name.as_bytes()));
        }
        self.location.field = self.digest.child(self.location.field, name);
        self.location.depth += 1;
        self
    }

    #[inline]
    fn can_have_field(&self, name: &str) -> bool {
        self.location.depth < PATH_DEPTH_MAX && name.len() <= NAME_BYTES_MAX
    }

    /// Descends to an item of a list or a map, given its number or the hash of its key. The field stays the same.
    fn at_key(mut self, key: u64) -> Self {
        self.location.position = mix(self.location.position ^ mix(key));
        self.location.depth += 1;
        self
    }

    /// A second walk at the same location, which can descend while this one stays.
    fn reborrow(&mut self) -> Walk<'_> {
        Walk { digest: self.digest, location: self.location }
    }

    /// Hashes a scalar with its position, and adds that to the sum of the field. Zero adds nothing.
    fn add(&mut self, value: u64) {
        // `values` counts the work of hashing, and is not a part of any sum.
        self.digest.values += 1;
        if value != 0 {
            let sum = &mut self.digest.fields[self.location.field].sum;
            let hash = mix(self.location.position ^ mix(value));
            *sum = match self.location.sign {
                Sign::Plus => sum.wrapping_add(hash),
                Sign::Minus => sum.wrapping_sub(hash),
            };
        }
    }

    /// Ends the walk with a scalar.
    fn scalar(mut self, value: u64) -> Result<(), Error> {
        self.add(value);
        Ok(())
    }

    /// Descends into a variant of an enum. Its name is added to the enum's own field first: two different variants are
    /// different fields, which would not be compared.
    fn variant(mut self, name: &str) -> Self {
        self.add(hash(name.as_bytes()));
        self.field(name)
    }

    /// The hash of a map's key, which may have any type. The key is summed in a temporary field.
    fn hash_key<T: Serialize + ?Sized>(&mut self, key: &T) -> u64 {
        // Beyond `PATH_DEPTH_MAX`, a walk creates no fields. So the whole key is in one sum, whose field stays last.
        let depth = self.location.depth.max(PATH_DEPTH_MAX) + 1;
        // A key has the same hash whether its value is added or subtracted.
        let location =
            Location { field: self.digest.fields.len(), position: 0, depth, sign: Sign::Plus, ..self.location };
        self.digest.fields.push(Field::default());
        Walk { digest: self.digest, location }.value(key);
        self.digest.fields.pop().map_or(0, |field| field.sum)
    }

    /// Begins a sequence or a map.
    fn items(self, kind: Kind) -> Items<'a> {
        Items { walk: self, kind, count: 0, next_value: None }
    }
}

/// The hash of a text. That of an empty one is zero, so it adds nothing.
fn hash(bytes: &[u8]) -> u64 {
    if bytes.is_empty() { 0 } else { Digest::hash(0, bytes) }
}

/// Hashes all integers as `i128`, so that a release can widen a type.
macro_rules! integers {
    ($($method:ident: $type:ty),*) => {
        $(fn $method(self, value: $type) -> Result<(), Error> {
            self.serialize_i128(i128::from(value))
        })*
    };
}

impl<'a> Serializer for Walk<'a> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Items<'a>;
    type SerializeTuple = Items<'a>;
    type SerializeTupleStruct = Items<'a>;
    type SerializeTupleVariant = Items<'a>;
    type SerializeMap = Items<'a>;
    type SerializeStruct = Fields<'a>;
    type SerializeStructVariant = Fields<'a>;

    integers!(serialize_bool: bool, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_i128(self, value: i128) -> Result<(), Error> {
        self.serialize_u128(value.cast_unsigned())
    }

    fn serialize_u128(self, value: u128) -> Result<(), Error> {
        let low = value as u64;
        let high = (value >> 64) as u64;
        // Without the odd multiplier, equal halves would cancel out, and -1 would be the same as 0.
        self.scalar(low ^ high.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    fn serialize_f32(self, value: f32) -> Result<(), Error> {
        self.serialize_f64(value.into())
    }

    /// Processors differ in the sign and the bits of the NaN that they compute.
    fn serialize_f64(self, value: f64) -> Result<(), Error> {
        self.scalar(if value.is_nan() { u64::MAX } else { value.to_bits() })
    }

    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<(), Error> {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Error> {
        /// Hashing this many bytes takes as long as adding a scalar.
        const BYTES_PER_VALUE: u64 = 64;
        // `values` counts the work of hashing, in which a long text weighs as much as several scalars.
        self.digest.values += value.len() as u64 / BYTES_PER_VALUE;
        if self.location.includes_texts { self.scalar(hash(value)) } else { Ok(()) }
    }

    fn serialize_none(self) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<(), Error> {
        // This tells `Some(0)` from `None`, which both add nothing else.
        self.add(hash(b"some"));
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_unit_struct(self, name: &'static str) -> Result<(), Error> {
        self.digest.fields[self.location.field].unit_name = name;
        Ok(())
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Error> {
        self.scalar(hash(variant.as_bytes()))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(variant).value(value);
        Ok(())
    }

    /// Adds a collection as a list if its type has an order, like `Vec`, and otherwise as a set: a `HashSet` iterates
    /// in another order on each node. std's collections call this method, which unlike `serialize_seq` shows the type.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, collection: I) -> Result<(), Error> {
        let is_ordered = ORDERED_TYPES.iter().any(|name| std::any::type_name::<I>().starts_with(name));
        let mut items = self.items(if is_ordered { Kind::List } else { Kind::Set });
        for item in collection {
            items.add_item(&item);
        }
        Ok(())
    }

    /// A sequence of an unknown type may be in a different order on each node, so it counts as a set.
    fn serialize_seq(self, _: Option<usize>) -> Result<Items<'a>, Error> {
        Ok(self.items(Kind::Set))
    }

    fn serialize_tuple(self, _: usize) -> Result<Items<'a>, Error> {
        Ok(self.items(Kind::List))
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Items<'a>, Error> {
        Ok(self.items(Kind::Tuple))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Items<'a>, Error> {
        Ok(self.variant(variant).items(Kind::Tuple))
    }

    /// A struct with a flattened field is a map of unknown length.
    fn serialize_map(self, length: Option<usize>) -> Result<Items<'a>, Error> {
        Ok(self.items(if length.is_some() { Kind::Set } else { Kind::Flattened }))
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Fields<'a>, Error> {
        Ok(Fields { walk: self, count: 0 })
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'a>, Error> {
        Ok(Fields { walk: self.variant(variant), count: 0 })
    }
}

/// How the items of a sequence or a map become fields.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// The items have positions. They are the field `[]`.
    List,
    /// The items have keys, or no order. They are the field `{}`.
    Set,
    /// Each item is a field, named by its number.
    Tuple,
    /// Each item is a field, named by its key.
    Flattened,
}

/// The items of a sequence or a map.
pub(super) struct Items<'a> {
    walk: Walk<'a>,
    kind: Kind,
    /// How many items of a sequence have been added.
    count: u64,
    /// The location of the value whose key came last.
    next_value: Option<Location>,
}

impl Items<'_> {
    /// Adds the next item of a sequence. Each item of a tuple has a field of its own, named by its number. Those of a
    /// list share the field `[]`, and are hashed with their positions. Those of a set share the field `{}`, and are
    /// hashed without, so their order does not matter.
    fn add_item<T: Serialize + ?Sized>(&mut self, value: &T) {
        let number = self.count;
        self.count += 1;
        // Each item of a list or a set adds 1 to the collection's own field, so that an item of zero counts too.
        match self.kind {
            Kind::Tuple => self.walk.reborrow().field(&number.to_string()).value(value),
            Kind::List => {
                self.walk.add(1);
                // The position is the new count, so it begins at 1.
                self.walk.reborrow().field("[]").at_key(self.count).value(value);
            }
            Kind::Set | Kind::Flattened => {
                self.walk.add(1);
                self.walk.reborrow().field("{}").value(value);
            }
        }
    }
}

/// Implements serde's traits for sequences, which differ only in the name of their method.
macro_rules! sequences {
    ($($trait:ident: $method:ident),*) => {
        $(impl ser::$trait for Items<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.add_item(value);
                Ok(())
            }

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        })*
    };
}

sequences!(SerializeSeq: serialize_element, SerializeTuple: serialize_element);
sequences!(SerializeTupleStruct: serialize_field, SerializeTupleVariant: serialize_field);

impl ser::SerializeMap for Items<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        // The keys of a flattened struct are the names of its fields.
        if self.kind == Kind::Flattened
            && let Ok(serde_json::Value::String(name)) = serde_json::to_value(key)
        {
            self.next_value = Some(self.walk.reborrow().field(&name).location);
            return Ok(());
        }
        let key_hash = self.walk.hash_key(key);
        // The map's own sum gets the number 1 at this key, so that a key leaves a trace even if its value, such as 0,
        // adds nothing.
        self.walk.reborrow().at_key(key_hash).add(1);
        // The value is summed in the field `{}` below the map, tied to its key.
        self.next_value = Some(self.walk.reborrow().field("{}").at_key(key_hash).location);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let location = self.next_value.take().ok_or(std::fmt::Error)?;
        Walk { digest: self.walk.digest, location }.value(value);
        Ok(())
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}

/// The fields of a struct.
pub(super) struct Fields<'a> {
    walk: Walk<'a>,
    /// How many have been added or skipped.
    count: usize,
}

impl Fields<'_> {
    /// Descends into the next field, as [`Walk::field`] does.
    #[inline]
    fn next(&mut self, name: &'static str) -> Walk<'_> {
        let number = self.count;
        self.count += 1;
        let mut walk = self.walk.reborrow();
        if !walk.can_have_field(name) {
            return walk.field(name);
        }
        walk.location.field = walk.digest.struct_field(walk.location.field, number, name);
        walk.location.depth += 1;
        walk
    }
}

/// Implements serde's traits for structs and struct variants.
macro_rules! structs {
    ($($trait:ident),*) => {
        $(impl ser::$trait for Fields<'_> {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
                self.next(name).value(value);
                Ok(())
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Error> {
                // The field is created all the same, so that it is compared with a node that has a value there.
                self.next(name);
                Ok(())
            }

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        })*
    };
}

structs!(SerializeStruct, SerializeStructVariant);
