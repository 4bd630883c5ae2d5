//! The catalogue: all services of a program and the schema of every message, derived once. All documents are made from
//! it.
//!
//! # Names of type documents
//!
//! Each named type has a document of that name. What serde reads and what it writes can differ: a field with a default
//! may be absent when it is read, but is always written. Arguments are read; replies and errors are written. Therefore:
//!
//! - A type that is only read, only written, or the same both ways has one document, `Name`.
//! - A type that differs has two: `Name` for reading and `Name.written` for writing.
//! - A message whose type has no name, such as a number, a list or `()`, has a document named after its method:
//!   `get.arguments`, `get.reply` or `get.error`.
//!
//! Names of types contain no dots, so these names never collide. Each can be a file name and a segment of a URL.
//!
//! Different types may give themselves the same name: the messages of two versions of a trait, or instances of a
//! generic type. `names.rs` qualifies such names.

mod conflict;
mod derive;
pub(crate) mod extensions;
pub(crate) mod fingerprint;
mod identity;
mod info;
mod merge;
mod names;
pub(crate) mod numbers;
pub(crate) mod public;
pub(crate) mod tools;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use serde_json::Value;

use conflict::wire_name_conflicts;
use derive::{READ, Root, WRITE, derive};
use identity::{Types, retargeted};
pub use info::DocumentInfo;
pub(crate) use info::Token;
use merge::Schemas;
pub(crate) use merge::WRITTEN;
pub(crate) use names::pascal;

use crate::arguments::Fields;
use crate::example::{Heights, example_of, examples_of, heights};
use crate::references::JsonDefinitions;
use crate::schema::{Definitions, Schema};
use crate::{MethodDescriptor, SchemaError, ServiceDescriptor};

/// All services of a program and the schema of every message.
///
/// ```
/// # use traitwire_schema::ServiceDescriptor;
/// # static GREETER_SERVICE: ServiceDescriptor = ServiceDescriptor::new("Greeter");
/// // The attribute `#[traitwire::service]` on a trait `Greeter` writes `GREETER_SERVICE`.
/// let catalogue = traitwire_schema::Catalogue::new(&[&GREETER_SERVICE])?;
/// assert_eq!(catalogue.openapi()["info"]["title"], "Greeter");
/// for (path, text) in catalogue.files() {
///     println!("{path}: {} bytes", text.len());
/// }
/// # Ok::<(), traitwire_schema::SchemaError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Catalogue {
    services: Vec<&'static ServiceDescriptor>,
    /// The same in the order in which they were given, on which the names of types may depend.
    given_services: Vec<&'static ServiceDescriptor>,
    /// Empty only while a [deferred](Catalogue::deferred) catalogue has not needed them.
    contents: OnceLock<Contents>,
    /// The tools that documents show. The contract has all.
    pub(crate) offered_tools: Vec<tools::MarkedTool>,
    pub(crate) info: DocumentInfo,
    /// Whether its documents have the form that [`Catalogue::public`] describes.
    pub(crate) is_public: bool,
}

/// The schemas of a catalogue.
#[derive(Clone, Debug)]
struct Contents {
    types: JsonDefinitions,
    /// The schemas of all documents, parsed: those of `types`, and those of messages whose types have no name.
    definitions: Definitions,
    /// What keeps the examples of recursive types finite.
    heights: Heights,
    /// By the wire names of the methods.
    messages: BTreeMap<&'static str, Messages>,
}

/// The messages of one method.
#[derive(Clone, Debug)]
pub struct Messages {
    /// The arguments, as the server reads them.
    pub arguments: Message,
    /// The reply, as the server writes it.
    pub reply: Message,
    /// The method's own error, if it has one, as the server writes it.
    pub error: Option<Message>,
}

/// One message of one method.
#[derive(Clone, Debug)]
pub struct Message {
    /// The name of the document that describes it.
    pub document: String,
    /// A reference `#/$defs/Name` into [`Catalogue::types`], or the schema itself if the type has no name.
    pub schema: Value,
}

impl Catalogue {
    /// Derives the schemas of all messages of `services`.
    ///
    /// If several types have the same name, their documents have longer names. These contain the service, as in
    /// `KvReply`; or its prefix, as in `V2Reply`, for two versions of a trait; or the type arguments of a generic type,
    /// as in `Page_of_string`; or else the method.
    ///
    /// # Errors
    /// Fails if two methods claim the same wire name, or if a wire name cannot be part of a URL. The error lists every
    /// conflict with its place and a remedy. It also fails if two tools have the same name.
    pub fn new(services: &[&'static ServiceDescriptor]) -> Result<Self, SchemaError> {
        let catalogue = Self::without_contents(services)?;
        Ok(Self { contents: Contents::new(services).into(), ..catalogue })
    }

    /// The catalogue of a server, which derives its schemas when they are first needed. They would take much of its
    /// start, and most servers are never asked for them.
    ///
    /// # Errors
    /// Like [`Catalogue::new`].
    #[doc(hidden)]
    pub fn deferred(services: &[&'static ServiceDescriptor]) -> Result<Self, SchemaError> {
        let catalogue = Self::without_contents(services)?;
        // A type whose schema panics or never ends must stop the start, and not a server that is in use.
        derive::visit_types(&Root::all(services));
        Ok(catalogue)
    }

    fn without_contents(services: &[&'static ServiceDescriptor]) -> Result<Self, SchemaError> {
        let conflicts = wire_name_conflicts(services);
        if !conflicts.is_empty() {
            return Err(SchemaError::Names(conflicts));
        }
        let given_services = services.to_vec();
        // Readers look for the services that people call. The sort is stable.
        let mut services = services.to_vec();
        services.sort_by_key(|service| service.is_internal);
        // The methods with the option `tool`.
        let offered_tools = tools::marked(&services);
        tools::check(&offered_tools, &services)?;
        let contents = OnceLock::new();
        let info = DocumentInfo::default();
        Ok(Self { services, given_services, contents, offered_tools, info, is_public: false })
    }

    fn contents(&self) -> &Contents {
        self.contents.get_or_init(|| Contents::new(&self.given_services))
    }

    /// The services in the order in which they were given, except that internal ones come last.
    pub fn services(&self) -> &[&'static ServiceDescriptor] {
        &self.services
    }

    /// All methods with their services.
    pub fn methods(&self) -> impl Iterator<Item = (&'static ServiceDescriptor, &'static MethodDescriptor)> {
        self.services.iter().flat_map(|service| service.methods.iter().map(|method| (*service, *method)))
    }

    /// The service and the method with the wire name or alias `name`.
    pub fn method(&self, name: &str) -> Option<(&'static ServiceDescriptor, &'static MethodDescriptor)> {
        self.services.iter().find_map(|service| Some((*service, service.method(name)?)))
    }

    /// The messages of `method`.
    ///
    /// # Panics
    /// Panics if `method` does not belong to a service of the catalogue.
    pub fn messages(&self, method: &MethodDescriptor) -> &Messages {
        self.contents().messages.get(method.name).expect("the method belongs to a service of the catalogue")
    }

    /// The schemas of all named types, by the names of their documents. References read `#/$defs/Name`.
    pub fn types(&self) -> &BTreeMap<String, Value> {
        &self.contents().types
    }

    /// The schemas of all type documents, parsed.
    pub(crate) fn definitions(&self) -> &Definitions {
        &self.contents().definitions
    }

    /// The named fields of `message`, if it is an object.
    pub(crate) fn fields(&self, message: &Message) -> Option<Fields<'_>> {
        Fields::new(&self.definitions()[&message.document], self.definitions())
    }

    /// A small valid value of the type document `name`.
    pub(crate) fn example(&self, name: &str) -> Value {
        example_of(name, self.definitions(), &self.contents().heights)
    }

    /// A small valid value of the arguments of `method`.
    pub(crate) fn example_arguments(&self, method: &MethodDescriptor) -> Value {
        self.example(&self.messages(method).arguments.document)
    }

    /// Valid values of the type document `name`: one for each of its alternatives.
    pub(crate) fn examples(&self, name: &str) -> Vec<Value> {
        examples_of(name, self.definitions(), &self.contents().heights)
    }

    /// The names of all type documents, sorted.
    pub fn document_names(&self) -> BTreeSet<&str> {
        self.definitions().keys().map(String::as_str).collect()
    }

    /// The schema of the type document `name`, without the definitions that it refers to.
    pub(crate) fn json_schema(&self, name: &str) -> Option<&Value> {
        if let Some(schema) = self.types().get(name) {
            return Some(schema);
        }
        // A message whose type has no name is called after its method, as in `get.reply`.
        let (method, _role) = name.rsplit_once('.')?;
        let message = self.contents().messages.get(method)?.iter().find(|message| message.document == name)?;
        Some(&message.schema)
    }
}

/// Functions that take `impl TryInto<Catalogue>` accept a list of services, or a catalogue with settings of its own.
impl TryFrom<&[&'static ServiceDescriptor]> for Catalogue {
    type Error = SchemaError;

    fn try_from(services: &[&'static ServiceDescriptor]) -> Result<Self, SchemaError> {
        Self::new(services)
    }
}

impl<const N: usize> TryFrom<&[&'static ServiceDescriptor; N]> for Catalogue {
    type Error = SchemaError;

    fn try_from(services: &[&'static ServiceDescriptor; N]) -> Result<Self, SchemaError> {
        Self::new(services)
    }
}

impl Contents {
    fn new(services: &[&'static ServiceDescriptor]) -> Self {
        let (types, messages) = types_and_messages(services);
        let mut definitions = Definitions::new();
        for message in messages.values().flat_map(Messages::iter) {
            // A message whose type has no name is not among `types`, and needs a definition of its own.
            if !types.contains_key(&message.document) {
                definitions.insert(message.document.clone(), Schema::parse(&message.schema));
            }
        }
        for (name, schema) in &types {
            definitions.insert(name.clone(), Schema::parse(schema));
        }
        // How deeply nested the smallest value of each type is. Examples of recursive types need that to stay finite.
        let heights = heights(&definitions);
        Self { types, definitions, heights, messages }
    }
}

impl Messages {
    /// The arguments, the reply and, if there is one, the error.
    pub fn iter(&self) -> impl Iterator<Item = &Message> {
        [&self.arguments, &self.reply].into_iter().chain(&self.error)
    }
}

/// The types that the messages of `services` need, by the names of their documents, and the messages of each method.
fn types_and_messages(services: &[&'static ServiceDescriptor]) -> (JsonDefinitions, BTreeMap<&'static str, Messages>) {
    // A root is one message of one method. `derive` finds the named types in each root (their occurrences), and `Types`
    // finds out which occurrences are the same type.
    let roots = Root::all(services);
    let derived = derive(&roots);
    let types = Types::new(&derived.occurrences);
    // A unique name for each type, by its number. `types.numbers` has the number of the type of each occurrence.
    let names = names::type_names(&roots, &derived.occurrences, &types);
    // So far, references in messages lead to the indexes of occurrences, and those in types to the numbers of types.
    let name_of_occurrence = |occurrence: usize| names[types.numbers[occurrence]].clone();
    let name_of_type = |number: usize| names[number].clone();
    // All schemas as they are read or as they are written, with references by name.
    let named_schemas = |contract: usize| {
        let messages = derived.messages.iter().map(|forms| retargeted(forms[contract].clone(), &name_of_occurrence));
        let mut definitions = JsonDefinitions::new();
        for (name, forms) in names.iter().zip(&types.forms) {
            if let Some(schema) = &forms[contract] {
                definitions.insert(name.clone(), retargeted(schema.clone(), &name_of_type));
            }
        }
        Schemas { messages: messages.collect(), definitions }
    };
    // Arguments keep the form that is read, and replies and errors the one that is written.
    merge::merge(&roots, named_schemas(READ), named_schemas(WRITE))
}
