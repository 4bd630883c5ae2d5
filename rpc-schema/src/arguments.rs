//! The fields of a method's arguments.

use std::collections::BTreeSet;

use schemars::generate::SchemaSettings;
use serde_json::Value;

use crate::schema::{Definitions, ROOT, Schema, Type};
use crate::since::{TooNew, too_new};
use crate::validate::first_invalid;
use crate::{MethodDescriptor, Parameters, aliases, variants};

/// The names of the fields of a method's message, in the order of declaration. `None` if the message is not an object
/// with named fields but, for example, an enum, a map or a number; a call by position gives such a message as its only
/// argument.
///
/// - The fields of a flattened struct take the place of the struct.
/// - A flattened enum or map adds keys that depend on the value. They are not listed, and can only be given by name. A
///   message that consists of such keys alone has no named fields.
pub fn argument_fields(method: &MethodDescriptor) -> Option<Vec<String>> {
    if let Parameters::Fields(names) = method.parameters {
        return Some(names.iter().map(ToString::to_string).collect());
    }
    let ArgumentRules(definitions) = ArgumentRules::new(method);
    // The only parameter is the whole message, so its fields come from its schema, which is stored as `ROOT`.
    Some(Fields::new(&definitions[ROOT], &definitions)?.names())
}

/// The schema of a method's arguments, as a server needs it to check them.
#[derive(Debug)]
pub struct ArgumentRules(Definitions);

impl ArgumentRules {
    /// Derives the schema of the arguments, and stores it under the name `ROOT` beside the types that it refers to.
    pub fn new(method: &MethodDescriptor) -> Self {
        let mut generator = SchemaSettings::draft2020_12().for_deserialize().into_generator();
        let schema = Schema::parse((method.arguments)(&mut generator).as_value());
        let definitions = generator.take_definitions(false);
        let definitions = definitions.iter().map(|(name, schema)| (name.clone(), Schema::parse(schema)));
        Self(definitions.chain([(ROOT.to_owned(), schema)]).collect())
    }

    /// Gives each field that `arguments` have under an alias the name that the schema has for it. `decodes` says
    /// whether a text fits the type of the arguments. Returns `false` if aliases may remain, because they do not fit.
    #[doc(hidden)]
    pub fn rename_aliases(&self, arguments: &mut Value, decodes: &dyn Fn(&str) -> bool) -> bool {
        aliases::rename(&self.0[ROOT], &self.0, arguments, decodes)
    }

    /// A message about the first rule that the arguments break, or `None` if they are valid. A field that the schema
    /// neither names nor forbids (`ViolationKind::UnknownField`) breaks no rule. Arguments that are too large or too
    /// deep to be checked get a message too.
    pub fn violation(&self, arguments: &Value) -> Option<String> {
        match first_invalid(&self.0[ROOT], &self.0, arguments, &|_, _| None) {
            Ok(first) => first.as_ref().map(ToString::to_string),
            Err(_) => Some("they are too large or too deep to be checked".to_owned()),
        }
    }

    /// The first variant in valid arguments that needs a version of their service above `version`.
    pub fn too_new(&self, arguments: &Value, version: u32) -> Option<TooNew> {
        too_new(&self.0[ROOT], &self.0, arguments, version)
    }

    /// Names the variants of enums that the arguments can have, such as `warehouse:South`.
    #[doc(hidden)]
    pub fn variants(&self) -> BTreeSet<String> {
        variants::in_schema(&self.0[ROOT], &self.0)
    }

    /// Names those that these arguments have.
    #[doc(hidden)]
    pub fn variants_in(&self, arguments: &Value) -> BTreeSet<String> {
        variants::in_value(&self.0[ROOT], &self.0, arguments)
    }

    /// Whether `{"name": ..}` can only be meant as a parameter around the arguments: they can be something other than
    /// an object, and no object among them has such a field.
    #[doc(hidden)]
    pub fn is_wrapped_by(&self, name: &str) -> bool {
        // The schema, and those that it is made of. Each is added once, so a cycle of references ends.
        let mut forms = self.0[ROOT].parts(&self.0);
        let mut next = 0;
        while let Some(form) = forms.get(next).copied() {
            let alternatives = form.alternatives.iter().flat_map(|alternatives| &alternatives.schemas);
            for part in alternatives.flat_map(|alternative| alternative.parts(&self.0)) {
                if !forms.iter().any(|known| std::ptr::eq(*known, part)) {
                    forms.push(part);
                }
            }
            next += 1;
        }
        let can_be_plain = forms.iter().any(|form| form.types.iter().any(|ty| *ty != Type::Object));
        can_be_plain && !forms.iter().any(|form| form.object.is_open() || form.object.property(name).is_some())
    }

    /// Whether the field `list` is a list of objects with the field `name`.
    pub fn items_have(&self, list: &str, name: &str) -> bool {
        let items = self.field(&self.0[ROOT], list).and_then(|list| list.array.items.as_deref());
        items.is_some_and(|items| self.field(items, name).is_some())
    }

    fn field<'a>(&'a self, object: &'a Schema, name: &str) -> Option<&'a Schema> {
        object.parts(&self.0).into_iter().find_map(|part| part.object.property(name))
    }
}

/// The named fields of a message that is an object.
pub(crate) struct Fields<'a> {
    /// Name and schema of each field, in the order of declaration.
    pub(crate) properties: Vec<(&'a str, &'a Schema)>,
    required: Vec<&'a str>,
    /// Whether there may be further keys, as a flattened enum or map adds them.
    pub(crate) is_open: bool,
}

impl<'a> Fields<'a> {
    /// The named fields of the object that `schema` describes. An empty struct gives an empty list. `None` if it is not
    /// an object, or if all its keys depend on the value, as in a map or an enum.
    pub(crate) fn new(schema: &'a Schema, definitions: &'a Definitions) -> Option<Self> {
        let schema = schema.resolved(definitions);
        if schema.types != [Type::Object] {
            return None;
        }
        // The schema itself, and those that must hold with it, by `$ref` and `allOf`.
        let parts = schema.parts(definitions);
        let objects = || parts.iter().map(|part| &part.object);
        let properties = objects().flat_map(|object| &object.properties);
        let fields = Self {
            properties: properties.map(|(name, schema)| (name.as_str(), schema)).collect(),
            required: objects().flat_map(|object| &object.required).map(String::as_str).collect(),
            // A flattened enum shows as alternatives, and a flattened map as an open object.
            is_open: parts.iter().any(|part| !part.alternatives.is_empty() || part.object.is_open()),
        };
        // A map or an enum has keys, but none of them is a named field.
        if fields.properties.is_empty() && fields.is_open {
            return None;
        }
        Some(fields)
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.properties.iter().map(|(name, _)| (*name).to_owned()).collect()
    }

    pub(crate) fn is_required(&self, name: &str) -> bool {
        self.required.contains(&name)
    }

    /// Whether `{}` lacks a field.
    pub(crate) fn has_required(&self) -> bool {
        !self.required.is_empty()
    }
}
