//! The contract document: everything that decides whether two programs understand each other, and nothing else. It
//! refers to no other document, so that the contracts of two releases or of two running nodes can be compared.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::catalogue::extensions::RecordedExtensions;
use crate::catalogue::fingerprint::ordered;
use crate::catalogue::numbers::Protocols;
use crate::catalogue::tools;
use crate::{Catalogue, Compat, Idempotency, MethodDescriptor, Parameters, SchemaError, ServiceDescriptor};

/// The format of a contract document. It is 2 if a service has a `version` above 1, a `state`, timers, streams from
/// clients, tools, or the option `grpc`.
pub const CONTRACT_FORMAT: u32 = 1;

/// The format of a contract that records extensions, and of its lock. Programs that would ignore them refuse it.
const EXTENDED_FORMAT: u32 = 2;

/// The contract of all services of a program.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Contract {
    /// The format of the document.
    pub format: u32,
    /// The fingerprint of the program's [`Catalogue`].
    pub fingerprint: String,
    /// The services, in the order in which they are served, internal ones last.
    pub services: Vec<ServiceContract>,
    /// The schemas of all named types. References to them read `#/$defs/Name`.
    ///
    /// In format 2, an entry such as `seats.Seats.service` is not a type: it has the versions and the state of the
    /// service with that prefix and name. `seats.Seats.protocols` has its streams from clients and its numbers in gRPC.
    /// `mcp.tools` has the tools of all services.
    pub types: BTreeMap<String, Value>,
}

/// The contract of one service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceContract {
    /// The trait's name.
    pub name: String,
    /// The wire prefix, without the dot.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// Which changes are allowed.
    pub compat: Compat,
    /// Wire names that must not be used again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<String>,
    /// The methods, in the order of the trait.
    pub methods: Vec<MethodContract>,
}

/// The contract of one method.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MethodContract {
    /// The name on the wire, prefix included.
    pub name: String,
    /// Further wire names that reach the method.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// How many messages a call exchanges.
    #[serde(default, skip_serializing_if = "Exchange::is_unary")]
    pub exchange: Exchange,
    /// Whether clients may repeat calls.
    pub idempotency: Idempotency,
    /// Whether the method is a command of a replicated service, so that logs hold calls of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_logged: bool,
    /// Why the method is deprecated, and what replaces it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deprecated: Option<String>,
    /// The fields of the arguments in the order of positions. `None` if the message as a whole is the only position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parameters: Option<Vec<String>>,
    /// Whether the server also accepts the value of the only field alone, in place of the message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_value: bool,
    /// The schema of the arguments, as the server reads them.
    pub arguments: Value,
    /// The schema of the reply, as the server writes it.
    pub reply: Value,
    /// The schema of the method's own error, if it has one, as the server writes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Value>,
}

/// How many messages a call exchanges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Exchange {
    /// One message in each direction.
    #[default]
    Unary,
    /// One message, and any number of replies.
    Stream,
}

impl Contract {
    /// The contract of all services of a catalogue.
    pub fn new(catalogue: &Catalogue) -> Self {
        let services = catalogue.services().iter().map(|service| service_contract(catalogue, service));
        let types = catalogue.types().iter().map(|(name, schema)| (name.clone(), ordered(schema)));
        // The entries of `types` that are not types, such as versions and tools.
        let extensions = catalogue.recorded_extensions();
        Self {
            format: if extensions.is_empty() { CONTRACT_FORMAT } else { EXTENDED_FORMAT },
            fingerprint: catalogue.fingerprint(),
            services: services.collect(),
            types: types.chain(extensions).collect(),
        }
    }

    /// Reads a contract document.
    ///
    /// # Errors
    /// Fails if the document has another format, or is not a contract.
    pub fn from_json(document: &Value) -> Result<Self, SchemaError> {
        check_format(document, "contract")?;
        let invalid = |error| SchemaError::Document(format!("it is not a valid contract: {error}"));
        let contract = Self::deserialize(document).map_err(invalid)?;
        // Some entries of `types` are not schemas. They are parsed here only to check them, so that later readers need
        // not.
        for service in &contract.services {
            contract.extensions(service).map_err(invalid)?;
            contract.protocols(service).map_err(invalid)?;
        }
        contract.tools().map_err(invalid)?;
        Ok(contract)
    }

    /// The wire name of each tool, by its name.
    pub(super) fn tools(&self) -> serde_json::Result<BTreeMap<&str, &str>> {
        match self.types.get(tools::CONTRACT_KEY) {
            Some(recorded) => BTreeMap::deserialize(&recorded["methods"]),
            None => Ok(BTreeMap::new()),
        }
    }

    /// The extensions of one of the services.
    pub(super) fn extensions(&self, service: &ServiceContract) -> serde_json::Result<RecordedExtensions> {
        match self.types.get(&RecordedExtensions::key(&service.prefix, &service.name)) {
            Some(recorded) => RecordedExtensions::deserialize(recorded),
            None => Ok(RecordedExtensions::default()),
        }
    }

    /// What one of the services uses beyond JSON.
    pub(crate) fn protocols(&self, service: &ServiceContract) -> serde_json::Result<Protocols> {
        match self.types.get(&Protocols::key(&service.prefix, &service.name)) {
            Some(recorded) => Protocols::deserialize(recorded),
            None => Ok(Protocols::default()),
        }
    }

    /// Whether the callers of one of the methods send a stream.
    pub(crate) fn takes_stream(&self, method: &MethodContract) -> bool {
        let protocols = self.method(&method.name).and_then(|(service, _)| self.protocols(service).ok());
        protocols.is_some_and(|protocols| protocols.client_streams.contains(&method.name))
    }

    /// The service of this name.
    pub fn service(&self, name: &str) -> Option<&ServiceContract> {
        self.services.iter().find(|service| service.name == name)
    }

    /// The service that is `service` in this contract. Versions of one trait have the same name, and differ in their
    /// prefixes.
    pub(super) fn counterpart(&self, service: &ServiceContract) -> Option<&ServiceContract> {
        let is_same = |other: &&ServiceContract| other.name == service.name && other.prefix == service.prefix;
        self.services.iter().find(is_same).or_else(|| self.service(&service.name))
    }

    /// The service and the method with the wire name or alias `name`.
    pub fn method(&self, name: &str) -> Option<(&ServiceContract, &MethodContract)> {
        self.services.iter().find_map(|service| {
            let method = service.methods.iter().find(|method| method.answers_to(name))?;
            Some((service, method))
        })
    }
}

impl Catalogue {
    /// The contract document, at `GET /_schema/contract.json`.
    pub fn contract(&self) -> Value {
        serde_json::to_value(Contract::new(self)).expect("all keys of a contract are strings")
    }
}

impl ServiceContract {
    /// See [`ServiceDescriptor::version_name`].
    pub(super) fn version_name(&self) -> &str {
        if self.prefix.is_empty() { &self.name } else { &self.prefix }
    }
}

impl MethodContract {
    /// Whether `name` is this method's wire name or one of its aliases.
    pub fn answers_to(&self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }

    /// The wire name and the aliases.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.name).chain(&self.aliases).map(String::as_str)
    }
}

impl Exchange {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::Stream => "stream",
        }
    }

    fn is_unary(&self) -> bool {
        *self == Self::Unary
    }
}

/// How much of an invalid `format` an error shows.
const FORMAT_CHARS_MAX: usize = 40;

/// Fails unless `document` has a known format, before its content is parsed.
pub(crate) fn check_format(document: &Value, kind: &str) -> Result<(), SchemaError> {
    let Some(format) = document.get("format") else {
        return Err(SchemaError::Document(format!("it is not a {kind}: the number `format` is missing")));
    };
    match format.as_u64() {
        Some(found) if found == u64::from(CONTRACT_FORMAT) || found == u64::from(EXTENDED_FORMAT) => Ok(()),
        Some(found) => Err(SchemaError::Document(format!(
            "the {kind} has format {found}; this binary reads format {CONTRACT_FORMAT} or {EXTENDED_FORMAT}"
        ))),
        None => Err(SchemaError::Document(format!(
            "the `format` of the {kind} is {:.FORMAT_CHARS_MAX$}: write a whole number, without quotes or a decimal \
             point",
            format.to_string()
        ))),
    }
}

fn service_contract(catalogue: &Catalogue, service: &ServiceDescriptor) -> ServiceContract {
    let methods = service.methods.iter().map(|method| method_contract(catalogue, service, method));
    ServiceContract {
        name: service.name.to_owned(),
        prefix: service.prefix.to_owned(),
        compat: service.compat,
        reserved: owned(service.reserved),
        methods: methods.collect(),
    }
}

/// The contract of one method.
fn method_contract(catalogue: &Catalogue, service: &ServiceDescriptor, method: &MethodDescriptor) -> MethodContract {
    let messages = catalogue.messages(method);
    MethodContract {
        name: method.name.to_owned(),
        aliases: owned(method.aliases),
        exchange: if method.is_stream() { Exchange::Stream } else { Exchange::Unary },
        idempotency: method.idempotency,
        is_logged: service.is_replicated && !method.is_read_only(),
        deprecated: method.deprecated.map(str::to_owned),
        parameters: catalogue.fields(&messages.arguments).map(|fields| fields.names()),
        accepts_value: matches!(method.parameters, Parameters::Fields(&[_])),
        arguments: ordered(&messages.arguments.schema),
        reply: ordered(&messages.reply.schema),
        error: messages.error.as_ref().map(|error| ordered(&error.schema)),
    }
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}
