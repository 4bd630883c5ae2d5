//! Descriptors: what a service is, as static data. The attribute macro generates them, and everything else reads them.
//!
//! Applications can build descriptors with struct literals, so these types cannot get more fields. Further properties
//! of a service, such as its versions, are in [`ServiceExtensions`](crate::ServiceExtensions).

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Code, doc_comment};

/// A function that returns the schema of a type, such as [`schema_of::<T>`](schema_of).
pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The schema of `T`. Unlike the methods of [`JsonSchema`], a descriptor can hold this function.
pub fn schema_of<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

/// A service: one annotated trait. `#[traitwire::service]` on a trait `Kv` generates the static `KV_SERVICE`.
#[derive(Debug)]
pub struct ServiceDescriptor {
    /// The trait's name, such as `Kv`.
    pub name: &'static str,
    /// The first part of all wire names, without the dot; empty if there is none.
    pub prefix: &'static str,
    /// The trait's doc comment.
    pub docs: &'static str,
    /// Which changes `schema check` allows.
    pub compat: Compat,
    /// Whether only other parts of the same system call the service, such as its nodes, and not its users. Documents
    /// show internal services last.
    pub is_internal: bool,
    /// Whether every node of a cluster keeps the state of the service. Its methods that are not read-only are commands,
    /// and logs hold calls of them.
    pub is_replicated: bool,
    /// The methods, in the order of the trait.
    pub methods: &'static [&'static MethodDescriptor],
    /// Wire names of removed methods, which must not be used again.
    pub reserved: &'static [&'static str],
    /// A hash of the names, attributes and types as they are written in the source.
    pub fingerprint: u64,
    /// The source file that holds the trait.
    pub file: &'static str,
    /// The line of the trait in that file, counted from 1.
    pub line: u32,
}

/// A method of a service.
#[derive(Debug)]
pub struct MethodDescriptor {
    /// The wire name with its prefix, such as `raft.append_entries`.
    pub name: &'static str,
    /// Further wire names.
    pub aliases: &'static [&'static str],
    /// The method's doc comment.
    pub docs: &'static str,
    /// Whether clients may repeat calls.
    pub idempotency: Idempotency,
    /// The default timeout of a call, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// How many times a client repeats a failed call. With `None`, the client decides.
    pub retries: Option<u32>,
    /// After how many milliseconds without a reply a client sends a second copy. Only read-only methods have this.
    pub hedge_ms: Option<u64>,
    /// Whether the handler continues after its caller has disconnected.
    pub detach: bool,
    /// Whether a server that has reached its limit of calls still accepts some calls of this method.
    pub urgent: bool,
    /// Why the method is deprecated, and what replaces it.
    pub deprecated: Option<&'static str>,
    /// How the parameters of the trait method become one JSON value.
    pub parameters: Parameters,
    /// The schema of the arguments.
    pub arguments: SchemaOf,
    /// The schema of the reply, or of each item if the reply is a stream.
    pub reply: SchemaOf,
    /// How the reply is sent as a stream; `None` if it is a single message.
    pub stream: Option<StreamDescriptor>,
    /// The method's own error, if it has one.
    pub error: Option<ErrorDescriptor>,
}

/// The error type of a method that has one of its own.
#[derive(Clone, Copy, Debug)]
pub struct ErrorDescriptor {
    /// The schema of the type.
    pub schema: SchemaOf,
    /// Returns the codes that the type chooses. Empty if it does not list them.
    pub codes: fn() -> &'static [Code],
    /// Returns what callers receive if the method fails with this value, in JSON. `None` if the type has no such
    /// value.
    pub response: fn(&MethodDescriptor, &Value) -> Option<Value>,
}

impl ErrorDescriptor {
    /// An error type of which only the schema is known.
    pub const fn new(schema: SchemaOf) -> Self {
        Self { schema, codes: || &[], response: |_, _| None }
    }
}

/// How a method sends its reply as a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamDescriptor {
    /// How a client continues after a broken connection; `None` if it cannot.
    pub resume: Option<Resume>,
    /// The longest silence of the server, in milliseconds. If there is no item, it sends a heartbeat.
    pub heartbeat_ms: u64,
}

/// How a client continues a stream: it makes the call again, with the position of the last item in the arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resume {
    /// The argument that takes the position.
    pub argument: &'static str,
    /// The field of an item that has it.
    pub item: &'static str,
}

/// Whether clients may repeat calls of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Idempotency {
    /// The method changes state, so clients must not repeat calls.
    None,
    /// Calling twice has the same effect as calling once.
    Idempotent,
    /// The method changes nothing.
    ReadOnly,
}

/// How the parameters of a trait method become one JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parameters {
    /// The only parameter is the message.
    Message,
    /// The message is an object with one field for each parameter, in this order. If there is only one, a value that is
    /// not an object is accepted in place of the message.
    Fields(&'static [&'static str]),
}

/// Which changes of a service `schema check` allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compat {
    /// Old and new programs must understand each other in both directions.
    Full,
    /// Old clients must work with a new server.
    Backward,
    /// All changes are allowed, and reported.
    None,
}

impl ServiceDescriptor {
    /// The doc comment as callers read it, without rustdoc's own syntax.
    #[doc(hidden)]
    pub fn description(&self) -> String {
        doc_comment::description(self.docs)
    }

    /// The method with the wire name or alias `name`.
    pub fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        self.methods.iter().copied().find(|method| method.answers_to(name))
    }
}

impl MethodDescriptor {
    /// The doc comment as callers read it, without rustdoc's own syntax.
    #[doc(hidden)]
    pub fn description(&self) -> String {
        doc_comment::description(self.docs)
    }

    /// Whether `name` is this method's wire name or one of its aliases.
    pub fn answers_to(&self, name: &str) -> bool {
        self.name == name || self.aliases.contains(&name)
    }

    /// Whether the reply is a stream.
    pub fn is_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Whether the method changes nothing.
    pub fn is_read_only(&self) -> bool {
        self.idempotency == Idempotency::ReadOnly
    }
}

impl Idempotency {
    /// The name in documents: `none`, `idempotent` or `read_only`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Idempotent => "idempotent",
            Self::ReadOnly => "read_only",
        }
    }
}

impl Compat {
    /// The name in attributes and documents: `full`, `backward` or `none`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Backward => "backward",
            Self::None => "none",
        }
    }
}
