//! Collects the methods and the types of a service.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

use super::kinds::{Kind, Mapped, Variant};
use super::table::{Element, Field, Form, Integer, Label, Method, Table, Type};
use crate::documents::proto::kinds::Json;
use crate::documents::proto::messages::is_empty;
use crate::documents::proto::names::{Names, type_name};
use crate::documents::proto::{ProtoGap, forms};
use crate::extensions::GrpcOptions;
use crate::schema::{Definitions, Schema};
use crate::{Catalogue, MethodDescriptor, Parameters, SchemaError, ServiceDescriptor};

/// How deep messages without a type of their own may be nested. Only a schema that is written by hand has no end.
const DEPTH_MAX: usize = 32;

impl Table {
    /// The table of a service; `None` unless it has the option `grpc`.
    ///
    /// # Errors
    /// Fails if a number is invalid, or if the file of numbers cannot be read.
    pub fn new(service: &'static ServiceDescriptor) -> Result<Option<Self>, SchemaError> {
        // By the address of the descriptor. Every server, client and document needs the table.
        static BUILT: Mutex<BTreeMap<usize, Result<Option<Table>, SchemaError>>> = Mutex::new(BTreeMap::new());
        let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
        let build = || service.extensions().grpc().map(|options| Self::build(service, options)).transpose();
        built.entry(std::ptr::from_ref(service).addr()).or_insert_with(build).clone()
    }

    /// The table that a service would have with these options.
    ///
    /// # Errors
    /// Like [`Table::new`].
    pub fn build(service: &'static ServiceDescriptor, options: GrpcOptions) -> Result<Self, SchemaError> {
        let catalogue = Catalogue::new(&[service])?;
        let is_name = |(_, last): &(&str, &str)| last.starts_with(|first: char| first.is_ascii_uppercase());
        let own_name = type_name(service.name, "Service");
        let (package, name) = options.name.rsplit_once('.').filter(is_name).unwrap_or((options.name, &own_name));
        let mut builder = Builder {
            table: Self {
                service,
                package: package.to_owned(),
                name: name.to_owned(),
                methods: Vec::new(),
                types: Vec::new(),
                gaps: Vec::new(),
                unrecorded: Vec::new(),
            },
            definitions: &forms::united(catalogue.types()),
            names: Names::default(),
            known: BTreeMap::new(),
            depth: 0,
            mistake: None,
        };
        for method in service.methods {
            builder.method(method, &catalogue, options);
        }
        let Builder { mut table, mistake, .. } = builder;
        for it in &mut table.types {
            it.denies_unknown |= options.denies_unknown;
            it.refuses_typos = options.refuses_typos;
        }
        let numbered = mistake.map_or_else(|| table.number(options), Err);
        numbered.map_err(|mistake| {
            let ServiceDescriptor { name, file, line, .. } = service;
            SchemaError::Document(format!("`{name}` ({file}:{line}) cannot be a gRPC service: {mistake}"))
        })?;
        Ok(table)
    }
}

struct Builder<'a> {
    table: Table,
    definitions: &'a Definitions,
    names: Names,
    /// The places of the named types, by their names and by whether they may be null.
    known: BTreeMap<(String, bool), usize>,
    /// How many messages around the current one have no type of their own.
    depth: usize,
    mistake: Option<String>,
}

impl Builder<'_> {
    fn method(&mut self, descriptor: &'static MethodDescriptor, catalogue: &Catalogue, options: GrpcOptions) {
        let prefix = format!("{}.", self.table.service.prefix);
        let derived = |name: &str| type_name(name.strip_prefix(&prefix).unwrap_or(name), "Method");
        let explicit = options.method_names.iter().find(|(wire_name, _)| *wire_name == descriptor.name);
        let name = explicit.map_or_else(|| derived(descriptor.name), |(_, name)| (*name).to_owned());
        let aliases = descriptor.aliases.iter().map(|alias| derived(alias)).filter(|alias| *alias != name);
        let names: Vec<String> = std::iter::once(name.clone()).chain(aliases).collect();
        if let Some(other) = self.table.methods.iter().find(|other| other.names.iter().any(|it| names.contains(it))) {
            let (one, other) = (descriptor.name, other.descriptor.name);
            self.mistake = Some(format!("`{other}` and `{one}` have the same path: set `#[rpc(grpc = \"Name\")]`"));
        }
        let messages = catalogue.messages(descriptor);
        let is_generated = matches!(descriptor.parameters, Parameters::Fields(_));
        let method = Method {
            descriptor,
            takes_stream: catalogue.takes_stream(descriptor),
            request: self.exchanged(&messages.arguments.schema, &format!("{name}Request"), is_generated),
            response: self.exchanged(&messages.reply.schema, &format!("{name}Response"), false),
            error: messages.error.as_ref().map(|error| self.exchanged(&error.schema, &format!("{name}Error"), false)),
            names,
        };
        self.table.methods.push(method);
    }

    /// The message for what a method exchanges. It is called `wish` unless its type is a message with a name.
    fn exchanged(&mut self, schema: &Value, wish: &str, is_generated: bool) -> usize {
        let mut mapped = Mapped::new(&forms::parsed(schema), self.definitions);
        let is_message = match &mapped.kind {
            Kind::Variants(form, _) => !matches!(form, Form::Enum { .. }),
            kind => matches!(kind, Kind::Object(_) | Kind::Tuple(_) | Kind::Unit),
        };
        if is_generated {
            mapped.name = None;
        }
        if is_message && !mapped.is_nullable {
            return self.declare(mapped, wish);
        }
        let at = self.add(wish, Form::Value);
        self.wrap(at, mapped);
        at
    }

    /// The type of one value that is always there.
    fn element(&mut self, mapped: Mapped, wish: &str) -> Element {
        match mapped.kind {
            _ if mapped.is_nullable => Element::Message(self.declare(mapped, wish)),
            _ if self.depth > DEPTH_MAX => self.stand_in(Json::Value, Some("value deep inside of others".into()), wish),
            Kind::Scalar(element) => element,
            Kind::Any(json, lost) => self.stand_in(json, lost, wish),
            Kind::Variants(Form::Enum { .. }, _) => Element::Enum(self.declare(mapped, wish)),
            _ => Element::Message(self.declare(mapped, wish)),
        }
    }

    /// The place of the type for `mapped`, which is added unless it has a name and is known.
    fn declare(&mut self, mapped: Mapped, wish: &str) -> usize {
        let key = mapped.name.clone().map(|name| (name, mapped.is_nullable));
        if let Some(at) = key.as_ref().and_then(|key| self.known.get(key)) {
            return *at;
        }
        let form = match &mapped.kind {
            _ if mapped.is_nullable => Form::Value,
            Kind::Unit => Form::Unit,
            Kind::Object(_) => Form::Object,
            Kind::Variants(form, _) => form.clone(),
            Kind::Tuple(_) => Form::Tuple,
            Kind::Scalar(_) | Kind::List(_) | Kind::Map(..) | Kind::Any(..) => Form::Value,
        };
        let optional = if mapped.is_nullable { "Optional" } else { "" };
        let at = self.add(&mapped.name.as_ref().map_or_else(|| wish.into(), |it| format!("{optional}{it}")), form);
        let depth = if key.is_some() { 0 } else { self.depth + 1 };
        let outer = std::mem::replace(&mut self.depth, depth);
        self.known.extend(key.map(|key| (key, at)));
        self.table.types[at].docs.clone_from(&mapped.docs);
        self.fill(at, mapped);
        self.depth = outer;
        at
    }

    fn add(&mut self, wish: &str, form: Form) -> usize {
        let wish = type_name(wish, "Type");
        let name = self.names.claim(&if wish == self.table.name { wish + "Message" } else { wish }, "");
        self.table.types.push(Type::new(name, form));
        self.table.types.len() - 1
    }

    fn fill(&mut self, at: usize, mapped: Mapped) {
        let owner = self.table.types[at].name.clone();
        self.table.types[at].fields = match mapped.kind {
            _ if self.table.types[at].form == Form::Value => return self.wrap(at, mapped),
            Kind::Object(flat) => {
                let object = &flat.object;
                let is_closed = object.additional_properties.is_some() || object.unevaluated_properties.is_some();
                self.table.types[at].denies_unknown = is_closed || flat.protobuf.denies_unknown;
                let field = |(key, schema): &(String, Schema)| self.named(&owner, key, schema, object.is_required(key));
                object.properties.iter().map(field).collect()
            }
            Kind::Tuple(parts) => {
                let field = |(number, schema): (u32, &Schema)| Field {
                    explicit: Some(number.into()),
                    ..self.named(&owner, &format!("field_{number}"), schema, true)
                };
                (1..).zip(&parts).map(field).collect()
            }
            Kind::Variants(form, variants) => variants.into_iter().map(|it| self.variant(&owner, &form, it)).collect(),
            _ => Vec::new(),
        };
    }

    /// Gives a message its only field.
    fn wrap(&mut self, at: usize, mapped: Mapped) {
        let field = self.field(&self.table.types[at].name.clone(), "value", mapped, None, true);
        self.table.types[at].fields = vec![Field { explicit: Some(1.into()), ..field }];
    }

    fn named(&mut self, owner: &str, key: &str, schema: &Schema, is_required: bool) -> Field {
        let mut mapped = Mapped::new(schema, self.definitions);
        let wanted = schema.protobuf.scalar.as_deref();
        let is_text = wanted == Some("string") && matches!(mapped.kind, Kind::Any(..));
        if is_text {
            mapped.kind = Kind::Scalar(Element::Json);
        }
        let mut field = self.field(owner, key, mapped, schema.default.as_ref(), is_required);
        match (wanted, Integer::ALL.iter().find(|(_, name)| wanted == Some(*name)), field.element) {
            (_, Some((integer, _)), Element::Integer(_)) => field.element = Element::Integer(*integer),
            (Some(wanted), ..) if !is_text => {
                self.mistake = Some(format!(
                    "`{owner}.{key}` cannot be a `{wanted}`: `x-field-type` names another type for an integer, or \
                     `string` for any JSON"
                ));
            }
            _ => {}
        }
        declared(field, schema)
    }

    fn field(&mut self, owner: &str, key: &str, mut mapped: Mapped, default: Option<&Value>, required: bool) -> Field {
        let wish = format!("{owner}{}", type_name(key, ""));
        // Protobuf takes an absent list for an empty one, and has no other way to say null.
        let is_plain = !mapped.is_nullable && default.is_none_or(is_empty);
        let is_nullable = mapped.is_nullable && default.is_none_or(Value::is_null);
        let (label, element) = match mapped.kind {
            Kind::List(items) if is_plain => (Label::Repeated, Mapped::new(&items, self.definitions)),
            Kind::Map(key, values) if is_plain => (Label::Map(key), Mapped::new(&values, self.definitions)),
            _ => {
                mapped.is_nullable &= !is_nullable;
                (if is_plain && (required || default.is_some()) { Label::Single } else { Label::Optional }, mapped)
            }
        };
        // Only the type knows any other default.
        let is_required = required && (is_plain || is_nullable);
        Field { label, is_nullable, is_required, ..Field::new(key, self.element(element, &wish)) }
    }

    fn variant(&mut self, owner: &str, form: &Form, Variant { key, content, declared: schema }: Variant) -> Field {
        let wish = format!("{owner}{}", type_name(&key, ""));
        let element = match &content {
            None if matches!(form, Form::Enum { .. }) => Element::Null,
            None => Element::Message(self.add(&wish, Form::Unit)),
            Some(content) => self.element(Mapped::new(content, self.definitions), &wish),
        };
        declared(Field { label: Label::Optional, is_bare: content.is_none(), ..Field::new(&key, element) }, &schema)
    }

    /// A message of `google/protobuf/struct.proto`.
    fn stand_in(&mut self, json: Json, lost: Option<String>, place: &str) -> Element {
        let place = format!("{}.{place}", self.table.package);
        self.table.gaps.extend(lost.map(|lost| ProtoGap { place, lost, stand_in: json.as_str() }));
        let types = &mut self.table.types;
        if !types.iter().any(Type::is_imported) {
            types.extend(Type::for_any_json(types.len()));
        }
        Element::Message(types.iter().position(|it| it.name == json.as_str()).expect("it has just been added"))
    }
}

/// A field with what its schema says besides its type.
fn declared(field: Field, schema: &Schema) -> Field {
    let default = schema.default.as_ref().filter(|default| !is_empty(default));
    let default = default.map(|default| format!("\n\n`{default}` if it is absent.")).unwrap_or_default();
    Field {
        aliases: schema.aliases.clone(),
        docs: format!("{}{default}", schema.description),
        is_deprecated: schema.is_deprecated,
        explicit: schema.protobuf.number.clone(),
        ..field
    }
}

impl Type {
    /// `Value`, `Struct` and `ListValue`, for a list of types in which they have the places from `first` on.
    pub fn for_any_json(first: usize) -> [Self; 3] {
        let [value, object, list] = [0, 1, 2].map(|place| Element::Message(first + place));
        let message = |json: Json, form, fields: &[(&str, Label, Element)]| {
            let field = |(number, &(name, label, element)): (u32, &(&str, Label, Element))| Field {
                name: name.to_owned(),
                number,
                label,
                is_required: true,
                ..Field::new(name, element)
            };
            Self { fields: (1..).zip(fields).map(field).collect(), ..Self::new(json.as_str().to_owned(), form) }
        };
        let kinds = [
            ("null_value", Element::Null),
            ("number_value", Element::Number),
            ("string_value", Element::String),
            ("bool_value", Element::Bool),
            ("struct_value", object),
            ("list_value", list),
        ];
        [
            message(Json::Value, Form::Untagged, &kinds.map(|(name, element)| (name, Label::Optional, element))),
            message(Json::Struct, Form::Value, &[("fields", Label::Map(Element::String), value)]),
            message(Json::ListValue, Form::Value, &[("values", Label::Repeated, value)]),
        ]
    }
}
