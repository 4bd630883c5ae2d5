//! Notices a null that Protobuf cannot carry.
//!
//! Protobuf has no null, so a field that is null is left out. That is right for an `Option`. But a patch may tell
//! "remove this" from "leave it as it is" by an `Option<Option<T>>`, whose schema is the same. Only the type can say
//! which it is, so a message in doubt is decoded before and after its way through Protobuf.

use memchr::memmem;
use schemars::generate::SchemaSettings;
use serde_json::Value;
use traitwire_schema::{MessageDecoder, SchemaOf};

/// What the type of a message may mean by a null.
#[derive(Debug)]
pub(super) struct Nulls {
    /// The fields that serde may leave out, as JSON with their quotes. Any other null is simply how it writes `None`.
    optional_keys: Vec<String>,
    decoder: MessageDecoder,
}

impl Nulls {
    pub(super) fn new(schema: SchemaOf, decoder: MessageDecoder) -> Self {
        let mut generator = SchemaSettings::draft2020_12().for_serialize().into_generator();
        let mut optional_keys = Vec::new();
        add_optional_keys(schema(&mut generator).as_value(), &mut optional_keys);
        for definition in generator.definitions().values() {
            add_optional_keys(definition, &mut optional_keys);
        }
        Self { optional_keys, decoder }
    }

    /// The first field in `json` that is null although serde may leave it out.
    pub(super) fn first_in_doubt(&self, json: &[u8]) -> Option<&str> {
        memmem::find_iter(json, b"null").find_map(|offset| {
            let before = json[..offset].trim_ascii_end().strip_suffix(b":")?.trim_ascii_end();
            let key = self.optional_keys.iter().find(|key| before.ends_with(key.as_bytes()))?;
            Some(key.trim_matches('"'))
        })
    }

    /// Whether the type keeps a null of `sent` that it does not find in `arriving`. The nulls are only counted, since
    /// a hash map has another order each time.
    pub(super) fn is_any_lost(&self, sent: &[u8], arriving: &[u8]) -> bool {
        let count = |json: &[u8]| {
            let rewritten = self.decoder.rewrite?(std::str::from_utf8(json).ok()?)?;
            Some(rewritten.matches("null").count())
        };
        count(sent).zip(count(arriving)).is_some_and(|(sent, arriving)| arriving < sent)
    }
}

/// Adds the properties that are not required, of a schema and of all schemas inside of it.
fn add_optional_keys(schema: &Value, keys: &mut Vec<String>) {
    if let Some(properties) = schema["properties"].as_object() {
        let required = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
        let names = properties.keys().map(|name| Value::from(name.as_str()));
        keys.extend(names.filter(|name| !required.contains(name)).map(|name| name.to_string()));
    }
    let members = schema.as_object().into_iter().flat_map(|object| object.values());
    for part in members.chain(schema.as_array().into_iter().flatten()) {
        add_optional_keys(part, keys);
    }
}
