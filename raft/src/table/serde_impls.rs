//! Tables for serde and JSON Schema. A table is a map or a set, except in the contexts of `rows::serde_context`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{self, Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{self, Serialize, SerializeMap, SerializeSeq, SerializeStruct, Serializer};

use super::codec::{Value, decode_key, decode_value, encode_key, row_type};
use super::key::Key;
use super::map::Table;
use super::set::TableSet;
use crate::reflect::TABLE_MARKER;
use crate::rows::serde_context::{self, KEYS_FIELD, PLACEHOLDER_FIELD, Representation};
use crate::rows::{Direction, InspectedType, KeyRange, RowType, key_kinds, key_parsers};

const NESTED: &str =
    "it contains a table. Use one table whose key is a tuple of both keys, and `prefix` to read a part";

/// Serializes a table with all its rows, by calling `write_rows`, unless the node is saving, hashing or inspecting its
/// state. For a snapshot, a stored table is frozen and written as a text that refers to it. For a digest, it is a
/// placeholder, and for an inspection a marker. Within a row of another table, it is an error.
fn serialize<K: Key + Serialize, V: Value, S: Serializer>(
    table: &Table<K, V>,
    serializer: S,
    write_rows: impl FnOnce(S) -> Result<S::Ok, S::Error>,
) -> Result<S::Ok, S::Error> {
    key_kinds::note::<K>(K::key_kind);
    // A format that does not describe itself could not tell a reference from rows.
    if !serializer.is_human_readable() {
        return write_rows(serializer);
    }
    match serde_context::representation(&table.raw, type_of_rows::<K, V>(), inspected_type::<K, V>()) {
        Representation::Inline => write_rows(serializer),
        Representation::Reference(text) => serializer.serialize_str(&text),
        Representation::Placeholder => {
            let mut placeholder = serializer.serialize_struct("Table", 2)?;
            placeholder.serialize_field(PLACEHOLDER_FIELD, &UnitStruct(row_type::<K, V>()))?;
            placeholder.serialize_field(KEYS_FIELD, &table.raw.totals().keys)?;
            placeholder.end()
        }
        Representation::Marker => serializer.serialize_unit_struct(TABLE_MARKER),
        Representation::Nested => Err(ser::Error::custom(NESTED)),
    }
}

/// A unit struct with this name. A digest notes the name, and adds nothing for it.
struct UnitStruct(&'static str);

impl Serialize for UnitStruct {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_unit_struct(self.0)
    }
}

impl<K: Key + Serialize, V: Value> Serialize for Table<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize(self, serializer, |serializer| {
            let mut map = serializer.serialize_map(Some(self.len()))?;
            let mut scan = self.raw.scan(KeyRange::all());
            // An unreadable row fails the snapshot, as it would in a map. An iterator would panic, and end the node.
            while let Some((key, value)) = scan.next(Direction::Forward) {
                let (key, value) = decode_row::<K, V>(&key, &value).map_err(ser::Error::custom)?;
                map.serialize_entry(&key, &value)?;
            }
            map.end()
        })
    }
}

impl<K: Key + Serialize> Serialize for TableSet<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize(&self.0, serializer, |serializer| {
            let mut keys = serializer.serialize_seq(Some(self.len()))?;
            for key in self {
                keys.serialize_element(&key)?;
            }
            keys.end()
        })
    }
}

impl<'de, K: Key + DeserializeOwned, V: Value> Deserialize<'de> for Table<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        TableVisitor { table: Self::new(), set_value: None }.read(deserializer)
    }
}

impl<'de, K: Key + DeserializeOwned> Deserialize<'de> for TableSet<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        TableVisitor { table: Table::new(), set_value: Some(|| ()) }.read(deserializer).map(Self)
    }
}

/// Reads a table from a reference or from its rows, which are a map for a `Table` and a sequence for a `TableSet`.
struct TableVisitor<K, V> {
    /// Collects the rows.
    table: Table<K, V>,
    /// For a `TableSet`, this makes the value that each key gets, which is `()`. `None` for a `Table`.
    set_value: Option<fn() -> V>,
}

impl<K: Key + DeserializeOwned, V: Value> TableVisitor<K, V> {
    /// Tells the deserializer which form to expect, and reads the table.
    fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Table<K, V>, D::Error> {
        key_parsers::remember(row_type::<K, V>(), |json| serde_json::from_str::<K>(json).map(|key| encode_key(&key)));
        // In a snapshot, a text that refers to a stored table may stand in place of the rows.
        let may_be_reference = deserializer.is_human_readable() && serde_context::is_restoring();
        if may_be_reference {
            deserializer.deserialize_any(self)
        } else if self.set_value.is_some() {
            deserializer.deserialize_seq(self)
        } else {
            deserializer.deserialize_map(self)
        }
    }
}

fn decode_row<K: Key, V: Value>(key: &[u8], value: &[u8]) -> Result<(K, V), String> {
    Ok((decode_key(key)?, decode_value(key, value)?))
}

/// What a node needs to know of the types of a `Table<K, V>`.
fn type_of_rows<K: Key, V: Value>() -> RowType {
    let check = |key: &[u8], value: &[u8]| decode_row::<K, V>(key, value).map(drop);
    RowType { name: row_type::<K, V>(), key_kind: K::key_kind, check }
}

/// What an operator needs of the types of a `Table<K, V>`.
fn inspected_type<K: Key + Serialize, V: Value>() -> InspectedType {
    InspectedType {
        name: row_type::<K, V>(),
        key_kind: K::key_kind,
        show_key: |key, show| decode_key::<K>(key).map(|key| show(&key)),
        show_value: |key, value, show| decode_value::<V>(key, value).map(|value| show(&value)),
        part_lengths: |key| decode_key::<K>(key).map(|key| key.part_lengths()),
    }
}

impl<'de, K: Key + DeserializeOwned, V: Value> Visitor<'de> for TableVisitor<K, V> {
    type Value = Table<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.set_value.is_some() { "a sequence" } else { "a map (a set becomes a `TableSet`)" })
    }

    /// Reads a reference: the text that stands for a stored table in a snapshot. Any other text is an error.
    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        // `None`: the text refers to no table of a snapshot that is being restored. `Some(Err(..))`: it does, but the
        // table has another kind of keys.
        match serde_context::resolve(text, type_of_rows::<K, V>()) {
            Some(Ok(raw)) => Ok(Table::from_raw(raw)),
            Some(Err(message)) => Err(E::custom(message)),
            None => Err(E::invalid_type(de::Unexpected::Str(text), &self)),
        }
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut rows: A) -> Result<Self::Value, A::Error> {
        while let Some((key, value)) = rows.next_entry()? {
            self.table.try_insert(&key, value).map_err(de::Error::custom)?;
        }
        Ok(self.table)
    }

    /// Reads the keys of a `TableSet`. For a `Table`, a sequence is an error.
    fn visit_seq<A: SeqAccess<'de>>(mut self, mut keys: A) -> Result<Self::Value, A::Error> {
        let Some(make_value) = self.set_value else {
            return Err(de::Error::invalid_type(de::Unexpected::Seq, &self));
        };
        while let Some(key) = keys.next_element()? {
            self.table.try_insert(&key, make_value()).map_err(de::Error::custom)?;
        }
        Ok(self.table)
    }
}

/// The methods of `JsonSchema` for a table with keys of the type `$key`, which has the same schema as `$other`. In a
/// contract, it also has the kind of its keys, since no schema shows how they are stored.
macro_rules! schema_of {
    ($other:ty, $key:ty $(, $prepare:expr)?) => {
        fn inline_schema() -> bool {
            <$other>::inline_schema()
        }

        fn schema_name() -> Cow<'static, str> {
            <$other>::schema_name()
        }

        fn schema_id() -> Cow<'static, str> {
            <$other>::schema_id()
        }

        fn json_schema(generator: &mut SchemaGenerator) -> Schema {
            $($prepare;)?
            let mut schema = <$other>::json_schema(generator);
            key_kinds::record::<$key>(&mut schema);
            schema
        }
    };
}

impl<K: JsonSchema, V: JsonSchema> JsonSchema for Table<K, V> {
    schema_of!(BTreeMap<K, V>, K);
}

impl<K: Key + JsonSchema> JsonSchema for TableSet<K> {
    schema_of!(BTreeSet<K>, K, key_kinds::note::<K>(K::key_kind));
}
