//! Collects the methods and the types of a service.
//!
//! Types refer to each other by their indexes in [`Table::types`], which are called `at` here. A *wish* is the name
//! that a type gets if it has none of its own, and if no other type has that name.
//!
//! The *file of numbers* pins the Protobuf field numbers of a service: see `catalogue/numbers.rs`.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

use super::forms;
use super::kinds::{Json, Kind, Mapped, Variant, is_empty};
use super::names::{Names, type_name};
use super::table::{Element, Field, Form, Integer, Label, Method, ProtoGap, Table, Type};
use crate::schema::{Definitions, Schema};
use crate::{Catalogue, GrpcOptions, MethodDescriptor, Parameters, SchemaError, ServiceDescriptor};

/// How deep messages without a type of their own may be nested. Only a schema that is written by hand has no end.
const DEPTH_MAX: usize = 32;

impl Table {
    /// The table of a service; `None` unless it has the option `grpc`. It is built once in a process. Later calls
    /// return a copy of that result, even of an error.
    ///
    /// # Errors
    /// Fails if a number is invalid, or if the file of numbers cannot be read.
    pub fn new(service: &'static ServiceDescriptor) -> Result<Option<Self>, SchemaError> {
        // By the address of the descriptor. Every server, client and document needs the table.
        static BUILT: Mutex<BTreeMap<usize, Result<Option<Table>, SchemaError>>> = Mutex::new(BTreeMap::new());
        let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
        let build = || match service.grpc {
            Some(options) => Self::build(service, options).map(Some),
            None => Ok(None),
        };
        built.entry(std::ptr::from_ref(service).addr()).or_insert_with(build).clone()
    }

    /// The table that a service would have with these options.
    ///
    /// # Errors
    /// Like [`Table::new`].
    pub fn build(service: &'static ServiceDescriptor, options: GrpcOptions) -> Result<Self, SchemaError> {
        let catalogue = Catalogue::new(&[service])?;
        // The option is a package, `shop.v1`, or a package and the name of the service, `shop.v1.Shop`.
        let is_name = |(_, last): &(&str, &str)| last.starts_with(|first: char| first.is_ascii_uppercase());
        // `type_name` gives PascalCase, with its second argument in front if that would not begin with a letter.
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
            // A type that is read and written differently has two schemas, which become one message.
            definitions: &forms::united(catalogue.types()),
            names: Names::default(),
            known: BTreeMap::new(),
            depth: 0,
            mistake: None,
        };
        for method in service.methods {
            builder.add_method(method, &catalogue, options);
        }
        let Builder { mut table, mistake, .. } = builder;
        for declared in &mut table.types {
            declared.denies_unknown |= options.denies_unknown;
            declared.refuses_typos = options.refuses_typos;
        }
        // Numbering gives each field its Protobuf number and name, and can find further mistakes.
        let numbered = match mistake {
            Some(mistake) => Err(mistake),
            None => table.number(options),
        };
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
    /// The indexes of the named types, by their names and by whether they may be null.
    known: BTreeMap<(String, bool), usize>,
    /// How many messages around the current one have no type of their own.
    depth: usize,
    /// The last reason that was found why the service cannot be a gRPC service.
    mistake: Option<String>,
}

impl Builder<'_> {
    /// Adds a method to the table, with the types of its request, response and error. A name that another method has
    /// already is recorded in `mistake`.
    fn add_method(&mut self, descriptor: &'static MethodDescriptor, catalogue: &Catalogue, options: GrpcOptions) {
        // The gRPC name is that of `#[rpc(grpc = "Name")]`, or else the wire name in PascalCase, without the prefix.
        let prefix = format!("{}.", self.table.service.prefix);
        let derived = |name: &str| type_name(name.strip_prefix(&prefix).unwrap_or(name), "Method");
        let explicit = options.method_names.iter().find(|(wire_name, _)| *wire_name == descriptor.name);
        let name = explicit.map_or_else(|| derived(descriptor.name), |(_, name)| (*name).to_owned());
        let aliases = descriptor.aliases.iter().map(|alias| derived(alias)).filter(|alias| *alias != name);
        let names: Vec<String> = std::iter::once(name.clone()).chain(aliases).collect();
        let shares_a_name = |other: &&Method| other.names.iter().any(|name| names.contains(name));
        if let Some(other) = self.table.methods.iter().find(shares_a_name) {
            let one = descriptor.name;
            let other = other.descriptor.name;
            self.mistake = Some(format!("`{other}` and `{one}` have the same path: set `#[rpc(grpc = \"Name\")]`"));
        }
        let messages = catalogue.messages(descriptor);
        let mut arguments = self.mapped(&messages.arguments.schema);
        // The macro has named the type for the parameters of a method. In Protobuf, it is the method's request.
        if matches!(descriptor.parameters, Parameters::Fields(_)) {
            arguments.name = None;
        }
        let request = self.declare_method_message(arguments, &format!("{name}Request"));
        let response = self.declare_method_message(self.mapped(&messages.reply.schema), &format!("{name}Response"));
        let mut error = None;
        if let Some(message) = &messages.error {
            error = Some(self.declare_method_message(self.mapped(&message.schema), &format!("{name}Error")));
        }
        self.table.methods.push(Method { descriptor, names, request, response, error });
    }

    /// What the schema of a message is in Protobuf.
    fn mapped(&self, schema: &Value) -> Mapped {
        Mapped::new(&forms::parsed(schema), self.definitions)
    }

    /// Declares the request, response or error message of a method, and returns its index. It is called `wish` unless
    /// its type is a message with a name. Methods can only exchange messages, so anything else is wrapped in one.
    fn declare_method_message(&mut self, mapped: Mapped, wish: &str) -> usize {
        let is_message = match &mapped.kind {
            Kind::Variants(form, _) => !matches!(form, Form::Enum { .. }),
            kind => matches!(kind, Kind::Object(_) | Kind::Tuple(_) | Kind::Unit),
        };
        if is_message && !mapped.is_nullable {
            return self.declare(mapped, wish);
        }
        let at = self.add_empty_type(wish, Form::Value);
        self.set_value_field(at, mapped);
        at
    }

    /// The Protobuf type of a value that cannot be absent, such as an item of a list. Declares the message or enum that
    /// it needs, if any.
    fn element(&mut self, mapped: Mapped, wish: &str) -> Element {
        // Such a value cannot be absent, so only a message around it can say null.
        if mapped.is_nullable {
            return Element::Message(self.declare(mapped, wish));
        }
        // A stand-in is one of Protobuf's own messages for any JSON. Here it ends a nesting that may be endless.
        if self.depth > DEPTH_MAX {
            return self.stand_in(Json::Value, Some("value deep inside of others".into()), wish);
        }
        match mapped.kind {
            Kind::Scalar(element) => element,
            Kind::Any(json, lost) => self.stand_in(json, lost, wish),
            Kind::Variants(Form::Enum { .. }, _) => Element::Enum(self.declare(mapped, wish)),
            _ => Element::Message(self.declare(mapped, wish)),
        }
    }

    /// Adds the type for `mapped` with all its fields, and returns its index. A named type is only added the first
    /// time.
    fn declare(&mut self, mapped: Mapped, wish: &str) -> usize {
        let key = mapped.name.clone().map(|name| (name, mapped.is_nullable));
        if let Some(at) = key.as_ref().and_then(|key| self.known.get(key)) {
            return *at;
        }
        // `Form::Value` is a message that wraps a single field. It says null by leaving the field out.
        let form = match &mapped.kind {
            _ if mapped.is_nullable => Form::Value,
            Kind::Unit => Form::Unit,
            Kind::Object(_) => Form::Object,
            Kind::Variants(form, _) => form.clone(),
            Kind::Tuple(_) => Form::Tuple,
            Kind::Scalar(_) | Kind::List(_) | Kind::Map(..) | Kind::Any(..) => Form::Value,
        };
        let optional = if mapped.is_nullable { "Optional" } else { "" };
        let at = match &mapped.name {
            Some(name) => self.add_empty_type(&format!("{optional}{name}"), form),
            None => self.add_empty_type(wish, form),
        };
        let outer = self.depth;
        if let Some(key) = key {
            // The type is known before its fields are, so that recursion through it ends. Only types without names can
            // nest endlessly, so `depth` counts just those since the last named one.
            self.known.insert(key, at);
            self.depth = 0;
        } else {
            self.depth += 1;
        }
        self.table.types[at].docs.clone_from(&mapped.docs);
        self.fill(at, mapped);
        self.depth = outer;
        at
    }

    /// Adds a type without fields, and returns its index.
    fn add_empty_type(&mut self, wish: &str, form: Form) -> usize {
        let mut wish = type_name(wish, "Type");
        // The service shares the scope of the types.
        if wish == self.table.name {
            wish.push_str("Message");
        }
        // A name that is taken gets a number at its end.
        let name = self.names.claim(&wish, "");
        self.table.types.push(Type::new(name, form));
        self.table.types.len() - 1
    }

    /// Gives the type `at` its fields.
    fn fill(&mut self, at: usize, mapped: Mapped) {
        if self.table.types[at].form == Form::Value {
            self.set_value_field(at, mapped);
            return;
        }
        let owner = self.table.types[at].name.clone();
        self.table.types[at].fields = match mapped.kind {
            Kind::Object(flat) => {
                let object = &flat.object;
                // An object that allows further fields is never a `Kind::Object`, so these can only be `false`.
                let is_closed = object.additional_properties.is_some() || object.unevaluated_properties.is_some();
                self.table.types[at].denies_unknown = is_closed || flat.protobuf.denies_unknown;
                let field = |(key, schema): &(String, Schema)| {
                    self.field_from_schema(&owner, key, schema, object.is_required(key))
                };
                object.properties.iter().map(field).collect()
            }
            Kind::Tuple(parts) => {
                let field = |(number, schema): (u32, &Schema)| Field {
                    explicit: Some(number.into()),
                    ..self.field_from_schema(&owner, &format!("field_{number}"), schema, true)
                };
                (1..).zip(&parts).map(field).collect()
            }
            Kind::Variants(form, variants) => {
                variants.into_iter().map(|variant| self.variant(&owner, &form, variant)).collect()
            }
            _ => Vec::new(),
        };
    }

    /// Gives the message `at` a single field: `value`, with the number 1 and the type `mapped`.
    fn set_value_field(&mut self, at: usize, mapped: Mapped) {
        let field = self.field(&self.table.types[at].name.clone(), "value", mapped, None, true);
        self.table.types[at].fields = vec![Field { explicit: Some(1.into()), ..field }];
    }

    /// The field `key` of the message `owner`, with the type that `x-field-type` asks for, if any. A type that does not
    /// fit the field is recorded in `mistake`.
    fn field_from_schema(&mut self, owner: &str, key: &str, schema: &Schema, is_required: bool) -> Field {
        let mut mapped = Mapped::new(schema, self.definitions);
        // `x-field-type` has two uses: `string` sends any JSON as its text, and an integer can choose its encoding.
        let wanted = schema.protobuf.scalar.as_deref();
        let is_text = wanted == Some("string") && matches!(mapped.kind, Kind::Any(..));
        if is_text {
            mapped.kind = Kind::Scalar(Element::Json);
        }
        let mut field = self.field(owner, key, mapped, schema.default.as_ref(), is_required);
        let wanted_integer = Integer::ALL.iter().find(|(_, name)| wanted == Some(*name));
        if let Some((integer, _)) = wanted_integer
            && matches!(field.element, Element::Integer(_))
        {
            field.element = Element::Integer(*integer);
        } else if let Some(wanted) = wanted
            && !is_text
        {
            self.mistake = Some(format!(
                "`{owner}.{key}` cannot be a `{wanted}`: `x-field-type` names another type for an integer, or \
                 `string` for any JSON"
            ));
        }
        with_annotations(field, schema)
    }

    /// The field `key` of the message `owner`. Its label and type are chosen so that an absent field in Protobuf means
    /// what it does in JSON: `Vec<T>` becomes `repeated T` and `Option<T>` an optional `T`, but a list with a default
    /// that is not empty becomes an optional message around the list.
    fn field(&mut self, owner: &str, key: &str, mut mapped: Mapped, default: Option<&Value>, required: bool) -> Field {
        let wish = format!("{owner}{}", type_name(key, ""));
        // What an absent Protobuf field can stand for: the empty value of its type (such as `0`, `""` or `[]`), or null
        // if the type allows that. Neither is possible if the field has another default.
        let absent_is_empty = mapped.absent_is_empty(default);
        let always_has_value = mapped.always_has_value(default, required);
        let absent_is_null = mapped.is_nullable && default.is_none_or(Value::is_null);
        let (label, element) = match mapped.kind {
            Kind::List(items) if absent_is_empty => (Label::Repeated, Mapped::new(&items, self.definitions)),
            Kind::Map(key, values) if absent_is_empty => (Label::Map(key), Mapped::new(&values, self.definitions)),
            _ => {
                // If absence says null, the type of the field need not.
                if absent_is_null {
                    mapped.is_nullable = false;
                }
                let label = if always_has_value { Label::Single } else { Label::Optional };
                (label, mapped)
            }
        };
        // `is_required` means that the JSON gets the empty value or null if the binary message lacks the field. Other
        // fields stay absent in the JSON, so that the Rust type fills in its default.
        let is_required = required && (absent_is_empty || absent_is_null);
        Field { label, is_nullable: absent_is_null, is_required, ..Field::new(key, self.element(element, &wish)) }
    }

    /// A variant, as a value of the enum `owner` or as a field in the `oneof` of that message.
    fn variant(&mut self, owner: &str, form: &Form, variant: Variant) -> Field {
        let Variant { key, content, declared: schema } = variant;
        let wish = format!("{owner}{}", type_name(&key, ""));
        // A value of an enum has no type, and `Null` fills the place. A field of a `oneof` needs one, so a variant
        // without content gets an empty message.
        let element = match &content {
            None if matches!(form, Form::Enum { .. }) => Element::Null,
            None => Element::Message(self.add_empty_type(&wish, Form::Unit)),
            Some(content) => self.element(Mapped::new(content, self.definitions), &wish),
        };
        with_annotations(
            Field { label: Label::Optional, is_bare: content.is_none(), ..Field::new(&key, element) },
            &schema,
        )
    }

    /// The type `json` of `google/protobuf/struct.proto`, for a value at `place` that has no exact Protobuf type. Adds
    /// the types of that file at their first use. `lost` is what the schema says beyond `json`, and is recorded as a
    /// gap.
    fn stand_in(&mut self, json: Json, lost: Option<String>, place: &str) -> Element {
        if let Some(lost) = lost {
            let place = format!("{}.{place}", self.table.package);
            self.table.gaps.push(ProtoGap { place, lost, stand_in: json.as_str() });
        }
        let types = &mut self.table.types;
        if !types.iter().any(Type::is_imported) {
            types.extend(Type::for_any_json(types.len()));
        }
        let at = types.iter().position(|imported| imported.name == json.as_str()).expect("it has just been added");
        Element::Message(at)
    }
}

/// `field` with the aliases, the documentation, the deprecation and the explicit number of `schema`.
fn with_annotations(field: Field, schema: &Schema) -> Field {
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
    /// Protobuf's own `Value`, `Struct` and `ListValue`, which hold any JSON. They refer to each other by index, so
    /// they must be put into a list of types at `first`, `first + 1` and `first + 2`.
    pub fn for_any_json(first: usize) -> [Self; 3] {
        let value = Element::Message(first);
        let object = Element::Message(first + 1);
        let list = Element::Message(first + 2);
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
