//! One schema for what is read and for what is written.
//!
//! A field with a default may be absent when it is read, but is always written. The catalogue has two documents for
//! such a type, `Name` and `Name.written`. Protobuf has one message for both: otherwise the first default in a type
//! would change the types of all fields that refer to it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::catalogue::WRITTEN;
use crate::references::with_references;
use crate::schema::{Alternatives, DEFINITIONS, Definitions, Schema};

/// The types of a contract, with one schema for both forms of each.
pub(super) fn united(types: &BTreeMap<String, Value>) -> Definitions {
    let mut united = Definitions::new();
    // `Name` comes before `Name.written`.
    for (name, schema) in types {
        let schema = parsed(schema);
        let name = base(name);
        let both = match united.remove(name) {
            Some(read) => both(read, schema),
            None => schema,
        };
        united.insert(name.to_owned(), both);
    }
    united
}

/// A schema whose references lead to the types of [`united`].
pub(super) fn parsed(schema: &Value) -> Schema {
    Schema::parse(&with_references(schema.clone(), &|name| format!("{DEFINITIONS}{}", base(name))))
}

fn base(name: &str) -> &str {
    name.strip_suffix(WRITTEN).unwrap_or(name)
}

/// Unites the schema by which a type is read with the one by which it is written. The result has the fields of either,
/// and requires only those that both require.
///
/// Fields, items and alternatives are taken out of both schemas and united one by one. What remains must be equal. If
/// it is not, the result is a schema with an unsupported `$ref`, which gets a type for all JSON.
fn both(mut read: Schema, mut written: Schema) -> Schema {
    if read == written {
        return read;
    }
    let mut properties = std::mem::take(&mut read.object.properties);
    for (name, written) in std::mem::take(&mut written.object.properties) {
        match properties.iter_mut().find(|(known, _)| *known == name) {
            Some((_, read)) => *read = both(std::mem::take(read), written),
            None => properties.push((name, written)),
        }
    }
    let mut required = std::mem::take(&mut read.object.required);
    required.retain(|name| written.object.required.contains(name));
    written.object.required.clear();
    let items = match (read.array.items.take(), written.array.items.take()) {
        (Some(read), Some(written)) => Some(Box::new(both(*read, *written))),
        (read, written) => read.or(written),
    };
    let alternatives = both_alternatives(&mut read.alternatives, &mut written.alternatives);
    // The documentation may differ.
    written.description.clone_from(&read.description);
    written.default.clone_from(&read.default);
    written.examples.clone_from(&read.examples);
    written.aliases.clone_from(&read.aliases);
    written.is_deprecated = read.is_deprecated;
    if read != written {
        let unsupported = BTreeMap::from([("$ref".to_owned(), json!("read and written in different forms"))]);
        return Schema { description: read.description, unsupported, ..Schema::default() };
    }
    read.object.properties = properties;
    read.object.required = required;
    read.array.items = items;
    read.alternatives = alternatives;
    read
}

/// Empties `read` and `written`, and returns their alternatives united in pairs: the first with the first, and so on.
/// If the numbers of alternatives differ, it returns an empty list and changes nothing, so that the caller finds the
/// two schemas unequal.
fn both_alternatives(read: &mut Vec<Alternatives>, written: &mut Vec<Alternatives>) -> Vec<Alternatives> {
    let counts = |groups: &[Alternatives]| groups.iter().map(|group| group.schemas.len()).collect::<Vec<_>>();
    if counts(read) != counts(written) {
        return Vec::new();
    }
    let groups = std::mem::take(read).into_iter().zip(std::mem::take(written));
    let united = groups.map(|(read, written)| Alternatives {
        is_exclusive: read.is_exclusive && written.is_exclusive,
        schemas: read.schemas.into_iter().zip(written.schemas).map(|(read, written)| both(read, written)).collect(),
    });
    united.collect()
}
