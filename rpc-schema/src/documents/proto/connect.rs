//! The methods as clients of the Connect protocol call them, with messages in Protobuf's JSON.
//!
//! That differs from the JSON of the services in two ways ([ProtoJSON](https://protobuf.dev/programming-guides/json)):
//! integers of 64 bits are strings, and fields that are zero or empty may be absent.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::kinds::{Described, Kind, Place};
use super::messages::is_plain;
use super::{forms, names};
use crate::schema::{Definitions, Schema};
use crate::{Catalogue, Contract, MethodDescriptor};

/// A method, and what its messages are in Protobuf.
#[derive(Debug)]
pub struct ConnectMethod {
    /// The method.
    pub descriptor: &'static MethodDescriptor,
    arguments: Schema,
    reply: Schema,
    definitions: Arc<Definitions>,
}

/// The form of JSON that a message is translated into.
#[derive(Clone, Copy, PartialEq, Eq)]
enum To {
    Service,
    Protobuf,
}

impl Catalogue {
    /// The methods by their paths in the Connect protocol, such as `traitwire.kv.Kv/Get`, which are their full names in
    /// the `.proto` files.
    pub fn connect_methods(&self) -> BTreeMap<String, ConnectMethod> {
        let contract = Contract::new(self);
        // As in the `.proto` files, a type has one schema for the form that is read and the one that is written.
        let definitions = Arc::new(forms::united(&contract.types));
        let mut methods = BTreeMap::new();
        for (service, package) in contract.services.iter().zip(names::packages(&contract.services)) {
            let service_name = names::service(service);
            for (name, method) in names::methods(service) {
                let Some((_, descriptor)) = self.method(&method.name) else { continue };
                let connect = ConnectMethod {
                    descriptor,
                    arguments: forms::parsed(&method.arguments),
                    reply: forms::parsed(&method.reply),
                    definitions: definitions.clone(),
                };
                methods.insert(format!("{package}.{service_name}/{name}"), connect);
            }
        }
        methods
    }
}

impl ConnectMethod {
    /// Turns arguments in Protobuf's JSON into those of the service.
    pub fn read_arguments(&self, arguments: &mut Value) {
        translate(vec![arguments], &self.arguments, &self.definitions, To::Service, None);
    }

    /// Turns a reply, or an item of a stream, into Protobuf's JSON.
    pub fn write_reply(&self, reply: &mut Value) {
        translate(vec![reply], &self.reply, &self.definitions, To::Protobuf, None);
    }
}

/// Rewrites `values`, which all have the type `schema`, in place into the JSON of `to`: 64-bit integers become strings
/// or numbers, and the service gets the required fields that Protobuf omits when they are zero. `place` says what kind
/// of field the values are; it is `None` for whole messages, items of lists and values of maps.
fn translate(values: Vec<&mut Value>, schema: &Schema, definitions: &Definitions, to: To, place: Option<Place>) {
    // This ends the recursion through a recursive type.
    if values.is_empty() {
        return;
    }
    let described = Described::new(schema, definitions);
    // Where Protobuf has no exact type, the `.proto` file has one for all JSON, and the values stay as they are.
    let is_exact = match &described.kind {
        Kind::Any(_) => false,
        // Only a field can be `repeated` or `map`, and only a plain one: where empty means the same as absent.
        Kind::List(_) | Kind::Map(_) => place.is_some_and(|place| is_plain(schema, &described, place)),
        // Protobuf reads null as an absent field. A variant, an item or a whole message cannot be absent.
        Kind::Scalar(_) | Kind::Message(_) => {
            !described.is_nullable || matches!(place, Some(Place::Required | Place::Optional))
        }
    };
    if !is_exact {
        return;
    }
    match described.kind {
        Kind::Scalar("int64" | "uint64") => {
            for value in values {
                translate_integer(value, to);
            }
        }
        Kind::Scalar(_) | Kind::Any(_) => {}
        Kind::List(items) => {
            let all = values.into_iter().filter_map(Value::as_array_mut).flatten().collect();
            translate(all, &items, definitions, to, None);
        }
        Kind::Map(content) => {
            let all = values.into_iter().filter_map(Value::as_object_mut).flat_map(|map| map.values_mut());
            translate(all.collect(), &content, definitions, to, None);
        }
        Kind::Message(fields) => {
            let mut objects: Vec<_> = values.into_iter().filter_map(Value::as_object_mut).collect();
            for (name, schema, place) in fields {
                if place == Place::Required && to == To::Service {
                    add_absent_field(&mut objects, &name, &schema, definitions);
                }
                let values = objects.iter_mut().filter_map(|object| object.get_mut(&name)).collect();
                translate(values, &schema, definitions, to, Some(place));
            }
        }
    }
}

/// Turns an integer of 64 bits into a string for Protobuf, or back.
fn translate_integer(value: &mut Value, to: To) {
    match (to, &*value) {
        (To::Protobuf, Value::Number(number)) if number.is_i64() || number.is_u64() => {
            *value = Value::String(number.to_string());
        }
        (To::Service, Value::String(text)) => {
            let number = text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<u64>().map(Value::from));
            // What is not a number stays, and the decoder reports it.
            if let Ok(number) = number {
                *value = number;
            }
        }
        _ => {}
    }
}

/// Adds a field where Protobuf has left it out because it is zero or empty.
fn add_absent_field(objects: &mut [&mut Map<String, Value>], name: &str, schema: &Schema, definitions: &Definitions) {
    let Some(zero) = zero(&Described::new(schema, definitions)) else { return };
    for object in objects.iter_mut().filter(|object| object.get(name).is_none_or(Value::is_null)) {
        object.insert(name.to_owned(), zero.clone());
    }
}

/// What an absent field stands for; `None` if Protobuf tells absent fields of this type from empty ones.
fn zero(described: &Described) -> Option<Value> {
    if described.is_nullable {
        return None;
    }
    match &described.kind {
        Kind::Scalar("string") => Some(json!("")),
        Kind::Scalar("bool") => Some(json!(false)),
        Kind::Scalar(_) => Some(json!(0)),
        Kind::List(_) => Some(json!([])),
        Kind::Map(_) => Some(json!({})),
        Kind::Message(_) | Kind::Any(_) => None,
    }
}
