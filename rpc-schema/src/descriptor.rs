//! Descriptors: what a service is, as static data. The attribute macro generates them, and everything else reads them.
//!
//! Descriptors get more fields over time. To write one by hand, start from its constructor:
//! `MethodDescriptor { urgent: true, ..MethodDescriptor::new("ping") }`.

use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Code, doc_comment};

/// How long a service without the option `keep_keys` keeps idempotency keys.
const KEEP_KEYS_DEFAULT: Duration = Duration::from_secs(24 * 60 * 60);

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
    /// The newest version of a replicated service whose rules this binary has: the option `version`, or 1.
    pub version: u32,
    /// The oldest version whose rules this binary still has: the option `oldest`, or 1.
    pub oldest: u32,
    /// The first version in which a command that returns `Err` changes nothing: the option `atomic_since`, or 1 for
    /// `atomic`.
    pub atomic_since: Option<u32>,
    /// The schema of the replicated state, if the option `state` names its type.
    pub state: Option<SchemaOf>,
    /// The methods with `#[rpc(timer)]`, and the `then` methods of tasks. They are not among `methods`, since no client
    /// can call them.
    pub timers: &'static [&'static MethodDescriptor],
    /// The methods with `#[rpc(task)]`, which are not among `methods` either.
    pub tasks: &'static [&'static MethodDescriptor],
    /// How long a replicated service keeps an idempotency key and its reply: the option `keep_keys`, or 24 hours.
    pub keep_keys: Duration,
    /// `None` without the option `grpc`.
    #[doc(hidden)]
    pub grpc: Option<GrpcOptions>,
}

/// What a trait says about gRPC.
#[derive(Clone, Copy, Debug)]
pub struct GrpcOptions {
    /// The option `grpc`.
    pub name: &'static str,
    /// The option `numbers`, and the text of that file.
    pub numbers: Option<(&'static str, &'static str)>,
    /// The wire names of the methods with the option `grpc`, each with its value.
    pub method_names: &'static [(&'static str, &'static str)],
    /// The options for its `.proto` file, such as `go_package`, each with its value.
    pub file_options: &'static [(&'static str, &'static str)],
    /// Whether the service has `unknown_fields = "deny"`.
    pub denies_unknown: bool,
    /// Whether the service has `unknown_fields = "typos"`.
    pub refuses_typos: bool,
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
    /// Whether callers send a stream. `arguments` describes one item then.
    pub takes_stream: bool,
    /// When a server offers the method as a tool of MCP; `None` without the option `tool`.
    pub tool: Option<ToolOffer>,
    #[doc(hidden)]
    pub arguments_decoder: MessageDecoder,
    #[doc(hidden)]
    pub reply_decoder: MessageDecoder,
}

/// When a server offers a method as a tool of MCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToolOffer {
    /// Always: the option `tool`.
    Always,
    /// Only if the server is set to: the option `tool = "opt-in"`.
    OptIn,
}

/// Decodes a message as its Rust type, for code that has only the descriptor.
///
/// The crate of the trait has to compile each of these functions, so they are `None` unless something needs them.
#[derive(Clone, Copy, Debug)]
pub struct MessageDecoder {
    /// Decodes JSON as the stub does, and drops the value.
    pub check: Option<fn(&str) -> serde_json::Result<()>>,
    /// Decodes JSON, and encodes the value again. Returns `None` if the JSON does not fit.
    pub rewrite: Option<fn(&str) -> Option<String>>,
}

impl MessageDecoder {
    /// For a message of which only the schema is known.
    pub const NONE: Self = Self { check: None, rewrite: None };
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
    #[doc(hidden)]
    pub decoder: MessageDecoder,
}

impl ErrorDescriptor {
    /// An error type of which only the schema is known.
    pub const fn new(schema: SchemaOf) -> Self {
        Self { schema, codes: || &[], response: |_, _| None, decoder: MessageDecoder::NONE }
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
    /// A service without methods, whose options have their defaults.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            prefix: "",
            docs: "",
            compat: Compat::Backward,
            is_internal: false,
            is_replicated: false,
            methods: &[],
            reserved: &[],
            fingerprint: 0,
            file: "",
            line: 0,
            version: 1,
            oldest: 1,
            atomic_since: None,
            state: None,
            timers: &[],
            tasks: &[],
            keep_keys: KEEP_KEYS_DEFAULT,
            grpc: None,
        }
    }

    /// The name by which logs know the version of the service: the prefix, or the trait's name if there is no prefix.
    pub fn version_name(&self) -> &'static str {
        if self.prefix.is_empty() { self.name } else { self.prefix }
    }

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
    /// A method that takes and returns `()`, and whose options have their defaults. `name` is its whole wire name.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            aliases: &[],
            docs: "",
            idempotency: Idempotency::None,
            timeout_ms: None,
            retries: None,
            hedge_ms: None,
            detach: true,
            urgent: false,
            deprecated: None,
            parameters: Parameters::Message,
            arguments: schema_of::<()>,
            reply: schema_of::<()>,
            stream: None,
            error: None,
            takes_stream: false,
            tool: None,
            arguments_decoder: MessageDecoder::NONE,
            reply_decoder: MessageDecoder::NONE,
        }
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_named_after_the_prefix_or_else_the_trait() {
        assert_eq!(ServiceDescriptor::new("Seats").version_name(), "Seats");
        assert_eq!(ServiceDescriptor { prefix: "hall", ..ServiceDescriptor::new("Seats") }.version_name(), "hall");
    }
}
