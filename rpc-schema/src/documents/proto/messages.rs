//! The messages of one package: the request and the response of each method, and the types that they refer to.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::{Value, json};

use super::ProtoGap;
use super::kinds::{Described, Json, Kind, Place};
use super::names::{Names, type_name};
use crate::schema::{Definitions, Schema};

/// A message as it is declared.
pub(super) struct Message {
    pub(super) name: String,
    pub(super) docs: String,
    pub(super) fields: Vec<Field>,
    /// Whether a value has only one of the fields.
    pub(super) is_oneof: bool,
}

pub(super) struct Field {
    /// The name in JSON.
    pub(super) name: String,
    /// The type with its label, such as `repeated string`.
    pub(super) type_text: String,
    pub(super) docs: String,
    pub(super) is_deprecated: bool,
}

/// How deep messages without a type of their own may be nested. Rust types rarely have two levels of them.
const DEPTH_MAX: usize = 8;

/// A message that is referred to and not yet declared.
struct Open {
    name: String,
    described: Described,
    /// How many messages around it have no type of their own.
    depth: usize,
}

/// Collects the messages of a package.
pub(super) struct Messages<'a> {
    package: &'a str,
    definitions: &'a Definitions,
    /// The names of the messages for named types.
    types: BTreeMap<&'a str, String>,
    names: Names,
    /// Named types that have a message already, or will have one.
    begun: BTreeSet<String>,
    open: VecDeque<Open>,
    /// The depth of the message that is being declared.
    depth: usize,
    declared: Vec<Message>,
    gaps: Vec<ProtoGap>,
}

impl<'a> Messages<'a> {
    /// Begins without messages. `names` has the names that are already taken in the package.
    ///
    /// Each type in `definitions` claims its message name now, so that an unnamed object cannot take that name later. A
    /// name that does not begin with a letter gets `Type` in front, and one that is taken gets a number appended.
    pub(super) fn new(package: &'a str, definitions: &'a Definitions, mut names: Names) -> Self {
        let types = definitions.keys().map(|name| (name.as_str(), names.claim(&type_name(name, "Type"), "")));
        Self {
            package,
            definitions,
            types: types.collect(),
            names,
            begun: BTreeSet::new(),
            open: VecDeque::new(),
            depth: 0,
            declared: Vec::new(),
            gaps: Vec::new(),
        }
    }

    /// Returns the Protobuf type for the request or response of a method. An object becomes the message `name`, which
    /// `finish` declares. Anything else gets one of Protobuf's own types, and a gap is recorded if that says less than
    /// `schema`.
    pub(super) fn add_exchanged(&mut self, name: &str, schema: &Schema) -> String {
        let described = Described::new(schema, self.definitions);
        let lost = match &described.kind {
            Kind::Any(stand_in) => stand_in.lost.clone(),
            Kind::List(_) => Some("list".to_owned()),
            Kind::Map(values) if !values.is_anything() => Some("map".to_owned()),
            Kind::Message(_) if described.is_nullable => Some("object or null".to_owned()),
            Kind::Scalar(_) | Kind::Map(_) | Kind::Message(_) => None,
        };
        let text = match &described.kind {
            _ if described.is_nullable => Json::Value.as_str(),
            Kind::Message(_) => {
                self.open.push_back(Open { name: name.to_owned(), described, depth: 0 });
                return name.to_owned();
            }
            Kind::Scalar(scalar) => wrapper(scalar),
            Kind::List(_) => Json::ListValue.as_str(),
            Kind::Map(_) => Json::Struct.as_str(),
            Kind::Any(stand_in) => stand_in.json.as_str(),
        };
        self.note(name, None, lost, text);
        text.to_owned()
    }

    /// Declares all messages that are referred to, including those that their fields refer to in turn. Returns them,
    /// and the gaps: the places that have no exact Protobuf type.
    pub(super) fn finish(mut self) -> (Vec<Message>, Vec<ProtoGap>) {
        while let Some(Open { name, described, depth }) = self.open.pop_front() {
            self.depth = depth;
            let Kind::Message(fields) = &described.kind else { unreachable!("only objects become messages") };
            let is_oneof = fields.iter().any(|(_, _, place)| *place == Place::Variant);
            let fields = fields.iter().map(|(field, schema, place)| self.field(&name, field, schema, *place)).collect();
            self.declared.push(Message { name, docs: described.description, fields, is_oneof });
        }
        (self.declared, self.gaps)
    }

    fn field(&mut self, message: &str, name: &str, schema: &Schema, place: Place) -> Field {
        let described = Described::new(schema, self.definitions);
        let docs = field_docs(schema, &described, place);
        let type_text = self.field_type(message, name, schema, described, place);
        Field { name: name.to_owned(), type_text, docs, is_deprecated: schema.is_deprecated }
    }

    /// The type of `field` in `message` with its label, such as `repeated string`. Queues the messages that it refers
    /// to. Where Protobuf has no exact type, it is a stand-in for arbitrary JSON, and `lost` is recorded as a gap.
    fn field_type(
        &mut self,
        message: &str,
        field: &str,
        schema: &Schema,
        described: Described,
        place: Place,
    ) -> String {
        // In JSON, `null` in a field is the same as no field, except for a `Value`.
        if place == Place::Variant && described.is_nullable {
            let lost = (!schema.is_anything()).then(|| "variant that may be null".to_owned());
            return self.stand_in(message, field, lost, Json::Value);
        }
        // Whether a list or map can be `repeated` or `map`, which do not tell an empty one from an absent one.
        let is_plain = is_plain(schema, &described, place);
        match &described.kind {
            Kind::Scalar(scalar) => {
                let is_optional = place == Place::Optional || described.is_nullable;
                format!("{}{scalar}", if is_optional { "optional " } else { "" })
            }
            Kind::List(items) if is_plain => format!("repeated {}", self.element(message, field, items)),
            Kind::List(_) => {
                let lost = Some("list that differs from an absent one if it is empty".to_owned());
                self.stand_in(message, field, lost, Json::ListValue)
            }
            // A `Struct` is exactly a map of arbitrary JSON, so there is no gap.
            Kind::Map(values) if values.is_anything() => Json::Struct.as_str().to_owned(),
            Kind::Map(values) if is_plain => {
                format!("map<string, {}>", self.element(message, field, values))
            }
            Kind::Map(_) => {
                let lost = Some("map that differs from an absent one if it is empty".to_owned());
                self.stand_in(message, field, lost, Json::Struct)
            }
            Kind::Any(stand_in) => self.stand_in(message, field, stand_in.lost.clone(), stand_in.json),
            Kind::Message(_) => self.refer(message, field, described),
        }
    }

    /// The type of the items of a list or of the values of a map. Protobuf allows no null, list or map there, so these
    /// get a type for arbitrary JSON.
    fn element(&mut self, message: &str, field: &str, schema: &Schema) -> String {
        let described = Described::new(schema, self.definitions);
        match &described.kind {
            // A nullable stand-in that loses nothing is a `Value`, which can be null.
            Kind::Any(stand_in) if !described.is_nullable || stand_in.lost.is_none() => {
                self.stand_in(message, field, stand_in.lost.clone(), stand_in.json)
            }
            _ if described.is_nullable => {
                self.stand_in(message, field, Some("list or map with null in it".to_owned()), Json::Value)
            }
            Kind::List(_) => self.stand_in(message, field, Some("list in a list or map".to_owned()), Json::ListValue),
            Kind::Map(values) => {
                let lost = (!values.is_anything()).then(|| "map in a list or map".to_owned());
                self.stand_in(message, field, lost, Json::Struct)
            }
            Kind::Scalar(scalar) => (*scalar).to_owned(),
            Kind::Message(_) | Kind::Any(_) => self.refer(message, field, described),
        }
    }

    /// The name of the message for the object in `field` of `message`. Queues that message for `finish`, a named type
    /// only once. An object without a name that is nested too deeply becomes a `Struct` instead.
    fn refer(&mut self, message: &str, field: &str, described: Described) -> String {
        let known = described.name.as_ref().and_then(|name| self.types.get(name.as_str()));
        let Some(name) = known.cloned() else {
            let depth = self.depth + 1;
            if depth > DEPTH_MAX {
                return self.stand_in(message, field, Some("object deep inside of others".to_owned()), Json::Struct);
            }
            // An object without a name is named after its place: `GetResponseEntry` for `entry` in `GetResponse`.
            let name = self.names.claim(&format!("{message}{}", type_name(field, "")), "");
            self.open.push_back(Open { name: name.clone(), described, depth });
            return name;
        };
        if self.begun.insert(name.clone()) {
            self.open.push_back(Open { name: name.clone(), described, depth: 0 });
        }
        name
    }

    /// The name of the type `json`, for a field that has no exact type.
    fn stand_in(&mut self, message: &str, field: &str, lost: Option<String>, json: Json) -> String {
        self.note(message, Some(field), lost, json.as_str());
        json.as_str().to_owned()
    }

    /// Records a gap if the type `stand_in` loses something of the schema.
    fn note(&mut self, message: &str, field: Option<&str>, lost: Option<String>, stand_in: &'static str) {
        let Some(lost) = lost else { return };
        let field = field.map(|field| format!(".{field}")).unwrap_or_default();
        self.gaps.push(ProtoGap { place: format!("{}.{message}{field}", self.package), lost, stand_in });
    }
}

/// Whether a field with a list or a map can be `repeated` or `map` in Protobuf, where an empty one is the same as none.
/// It cannot if the field is nullable, is a variant, or has a default that is not empty.
pub(super) fn is_plain(schema: &Schema, described: &Described, place: Place) -> bool {
    if described.is_nullable {
        return false;
    }
    match place {
        Place::Required => true,
        Place::Optional => schema.default.as_ref().is_none_or(is_empty),
        Place::Variant => false,
    }
}

/// The message whose JSON is a scalar.
fn wrapper(scalar: &str) -> &'static str {
    match scalar {
        "bool" => "google.protobuf.BoolValue",
        "string" => "google.protobuf.StringValue",
        "int32" => "google.protobuf.Int32Value",
        "uint32" => "google.protobuf.UInt32Value",
        "int64" => "google.protobuf.Int64Value",
        "uint64" => "google.protobuf.UInt64Value",
        _ => "google.protobuf.DoubleValue",
    }
}

/// The documentation of a field, with what its type does not say.
fn field_docs(schema: &Schema, described: &Described, place: Place) -> String {
    // A message has its own comment. Other types are not declared, so their documentation goes to the field.
    let takes_docs_of_type = schema.description.is_empty() && !matches!(described.kind, Kind::Message(_));
    let description = if takes_docs_of_type { &described.description } else { &schema.description };
    let mut docs = vec![description.clone()];
    // An enum of texts is a mere `string` in Protobuf, so only the comment can list them.
    if !described.texts.is_empty() {
        docs.push(format!("One of `{}`.", described.texts.join("`, `")));
    }
    if place == Place::Optional
        && let Some(default) = &schema.default
        && !is_empty(default)
    {
        docs.push(format!("`{default}` if it is absent."));
    }
    docs.retain(|paragraph| !paragraph.is_empty());
    docs.join("\n\n")
}

/// Whether a default is what Protobuf takes for an absent field too.
pub(in crate::documents) fn is_empty(default: &Value) -> bool {
    [json!(null), json!(false), json!(0), json!(""), json!([]), json!({})].contains(default)
}
