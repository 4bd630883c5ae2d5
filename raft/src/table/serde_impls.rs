//! Tables for serde and JSON Schema. Only a node sees something else than a map or a set; see `rows::serde_context`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{self, Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{self, Serialize, SerializeMap, SerializeSeq, SerializeStruct, Serializer};

use super::codec::{Value, decode, decode_key};
use super::key::Key;
use super::map::Table;
use super::set::TableSet;
use crate::rows::serde_context::{self, Form, PLACEHOLDER_FIELD};

const NESTED: &str =
    "it contains a table. Use one table whose key is a tuple of both keys, and `prefix` to read a part";

fn serialize<K: Key, V, S: Serializer>(
    table: &Table<K, V>,
    serializer: S,
    write_rows: impl FnOnce(S) -> Result<S::Ok, S::Error>,
) -> Result<S::Ok, S::Error> {
    // A format that does not describe itself could not tell a reference from rows.
    match if serializer.is_human_readable() { serde_context::form(&table.raw, K::key_kind) } else { Form::Rows } {
        Form::Rows => write_rows(serializer),
        Form::Reference(text) => serializer.serialize_str(&text),
        Form::Marker => {
            let mut marker = serializer.serialize_struct("Table", 1)?;
            marker.serialize_field(PLACEHOLDER_FIELD, &())?;
            marker.end()
        }
        Form::Nested => Err(ser::Error::custom(NESTED)),
    }
}

impl<K: Key + Serialize, V: Value> Serialize for Table<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize(self, serializer, |serializer| {
            let mut map = serializer.serialize_map(Some(self.len()))?;
            self.iter().try_for_each(|(key, value)| map.serialize_entry(&key, &value))?;
            map.end()
        })
    }
}

impl<K: Key + Serialize> Serialize for TableSet<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize(&self.0, serializer, |serializer| {
            let mut keys = serializer.serialize_seq(Some(self.len()))?;
            self.iter().try_for_each(|key| keys.serialize_element(&key))?;
            keys.end()
        })
    }
}

impl<'de, K: Key + DeserializeOwned, V: Value> Deserialize<'de> for Table<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Reader { table: Self::new(), value_of_keys: None }.read(deserializer)
    }
}

impl<'de, K: Key + DeserializeOwned> Deserialize<'de> for TableSet<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Reader { table: Table::new(), value_of_keys: Some(()) }.read(deserializer).map(Self)
    }
}

struct Reader<K, V> {
    table: Table<K, V>,
    /// Only a set has one.
    value_of_keys: Option<V>,
}

impl<K: Key + DeserializeOwned, V: Value> Reader<K, V> {
    fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Table<K, V>, D::Error> {
        match self.value_of_keys {
            _ if deserializer.is_human_readable() && serde_context::is_restoring() => {
                deserializer.deserialize_any(self)
            }
            Some(_) => deserializer.deserialize_seq(self),
            None => deserializer.deserialize_map(self),
        }
    }
}

impl<'de, K: Key + DeserializeOwned, V: Value> Visitor<'de> for Reader<K, V> {
    type Value = Table<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.value_of_keys.is_some() { "a sequence" } else { "a map (a set becomes a `TableSet`)" })
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        let table = serde_context::resolve(text, &K::key_kind(), |key, value| {
            decode_key::<K>(key).and(decode::<V>(key, value)).map(drop)
        });
        table.ok_or_else(|| E::invalid_type(de::Unexpected::Str(text), &self))?.map(Table::from_raw).map_err(E::custom)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut rows: A) -> Result<Self::Value, A::Error> {
        while let Some((key, value)) = rows.next_entry()? {
            self.table.try_insert(&key, &value).map_err(de::Error::custom)?;
        }
        Ok(self.table)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut keys: A) -> Result<Self::Value, A::Error> {
        let Some(value) = self.value_of_keys.take() else {
            return Err(de::Error::invalid_type(de::Unexpected::Seq, &self));
        };
        while let Some(key) = keys.next_element()? {
            self.table.try_insert(&key, &value).map_err(de::Error::custom)?;
        }
        Ok(self.table)
    }
}

macro_rules! schema_of {
    ($other:ty) => {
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
            <$other>::json_schema(generator)
        }
    };
}

impl<K: JsonSchema, V: JsonSchema> JsonSchema for Table<K, V> {
    schema_of!(BTreeMap<K, V>);
}

impl<K: Key + JsonSchema> JsonSchema for TableSet<K> {
    schema_of!(BTreeSet<K>);
}
