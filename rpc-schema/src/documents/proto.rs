//! `.proto` files: the services in Protobuf, for clients that send JSON by the Connect protocol.
//!
//! The files describe the JSON of the services exactly, so a client that Protobuf's tools generate reads and writes it.
//! Each service has a package and a file of its own. `kinds.rs` chooses the types, `messages.rs` collects the messages
//! of a package, `names.rs` names everything, and `text.rs` writes it down. `connect.rs` translates the messages of
//! such clients.

mod connect;
pub(super) mod forms;
pub(super) mod kinds;
pub(super) mod messages;
pub(super) mod names;
pub(super) mod options;
pub(super) mod text;

use std::collections::BTreeMap;
use std::fmt;

pub use connect::ConnectMethod;
use messages::{Message, Messages};
use names::Names;
use options::FileOptions;
use text::Text;

use crate::compat::MethodContract;
use crate::schema::Definitions;
use crate::{Catalogue, Contract, Exchange, FieldNumbers, ServiceContract};

/// The settings of `buf` for the files.
pub(super) const BUF_SETTINGS: &str = include_str!("proto/buf.yaml");

/// What is said of internal services.
const INTERNAL_DOCS: &str = "Internal: only other parts of the same system call this service.";

/// A place where Protobuf has no type for exactly the JSON of a service. The `.proto` file has a type for all JSON of
/// that kind instead, so clients can send and read everything, but must know its structure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtoGap {
    /// The message or the field, such as `traitwire.kv.GetResponse.value`.
    pub place: String,
    /// What the JSON is, in a few words.
    pub lost: String,
    /// The type in the file, such as `google.protobuf.Value`.
    pub stand_in: &'static str,
}

impl fmt::Display for ProtoGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} ({})", self.place, self.stand_in, self.lost)
    }
}

impl Catalogue {
    /// The services as a module of Protobuf files: the path and the text of each. Paths follow the packages, as in
    /// `traitwire/kv/kv.proto`. `buf.yaml` has the settings with which `buf` checks the module.
    ///
    /// A method has the name that the Connect protocol uses in paths, such as `/traitwire.kv.Kv/Get`. A field keeps its
    /// number if [`DocumentInfo::field_numbers`](crate::DocumentInfo::field_numbers) has it.
    pub fn proto_files(&self) -> Vec<(String, String)> {
        let contract = Contract::documented(self);
        let services = self.services().iter().map(|service| {
            let internal = if service.is_internal { INTERNAL_DOCS } else { "" };
            let idempotency_note = super::keys::proto_note(service).unwrap_or_default();
            ((service.name, service.prefix), [service.description(), internal.to_owned(), idempotency_note])
        });
        let methods = self.methods().map(|(_, method)| (method.name, method.description()));
        files(&contract, self.field_numbers(), &Docs { services: services.collect(), methods: methods.collect() })
    }

    /// The places where Protobuf has no type for exactly the JSON of a service.
    pub fn proto_gaps(&self) -> Vec<ProtoGap> {
        packages(&Contract::documented(self)).into_iter().flat_map(|package| package.gaps).collect()
    }
}

/// Brings `numbers` up to date with the Protobuf messages of `contract`: new fields get numbers, and those of removed
/// fields become reserved.
pub(crate) fn record_numbers(numbers: &mut FieldNumbers, contract: &Contract) {
    for package in packages(contract) {
        for message in &package.messages {
            let name = format!("{}.{}", package.name, message.name);
            let updated = numbers.for_message(&name, &message.field_names());
            numbers.record(name, updated);
        }
    }
}

/// What a contract does not say.
#[derive(Default)]
struct Docs<'a> {
    /// The paragraphs of each service's comment, by its name and its prefix.
    services: BTreeMap<(&'a str, &'a str), [String; 3]>,
    /// By the names on the wire.
    methods: BTreeMap<&'a str, String>,
}

/// A service with all its messages.
struct Package<'a> {
    name: String,
    service_name: String,
    service: &'a ServiceContract,
    methods: Vec<Method<'a>>,
    messages: Vec<Message>,
    gaps: Vec<ProtoGap>,
}

struct Method<'a> {
    name: String,
    contract: &'a MethodContract,
    request: String,
    response: String,
}

/// The files for a contract, without documentation.
pub(crate) fn undocumented_files(contract: &Contract, numbers: &FieldNumbers) -> Vec<(String, String)> {
    files(contract, numbers, &Docs::default())
}

fn files(contract: &Contract, numbers: &FieldNumbers, docs: &Docs<'_>) -> Vec<(String, String)> {
    let mut files = vec![("buf.yaml".to_owned(), BUF_SETTINGS.to_owned())];
    files.extend(packages(contract).iter().map(|package| (package.path(), package.text(numbers, docs))));
    files
}

fn packages(contract: &Contract) -> Vec<Package<'_>> {
    let definitions = forms::united(&contract.types);
    let names = names::packages(&contract.services);
    contract.services.iter().zip(names).map(|(service, name)| Package::new(name, service, &definitions)).collect()
}

impl<'a> Package<'a> {
    /// Names the service and its methods, and collects all messages that they need. `name` is that of the package.
    fn new(name: String, service: &'a ServiceContract, definitions: &Definitions) -> Self {
        let mut names = Names::default();
        // `claim` appends a number to a name that is taken, as in `Kv2`. The `""` is the separator before that number.
        let service_name = names.claim(&names::service(service), "");
        let methods = names::methods(service);
        // Inside a service, the name of a method hides a message of that name.
        let is_hidden = |name: &str| methods.iter().any(|(method, _)| method == name);
        let mut claim = |method: &str, role: &str| {
            let wish = format!("{method}{role}");
            names.claim(&if is_hidden(&wish) { format!("{service_name}{wish}") } else { wish }, "")
        };
        // Requests and responses claim their names before any other message does.
        let mut message_names = Vec::new();
        for (method, _) in &methods {
            let request = claim(method, "Request");
            let response = claim(method, "Response");
            message_names.push([request, response]);
        }
        let mut messages = Messages::new(&name, definitions, names);
        let mut declared = Vec::new();
        for ((name, contract), [request, response]) in methods.into_iter().zip(&message_names) {
            // `add_exchanged` returns the type for the `rpc` line: the claimed name if the schema becomes a message, or
            // else a built-in type such as `google.protobuf.StringValue`.
            let request = messages.add_exchanged(request, &forms::parsed(&contract.arguments));
            let response = messages.add_exchanged(response, &forms::parsed(&contract.reply));
            declared.push(Method { name, contract, request, response });
        }
        let (messages, gaps) = messages.finish();
        Self { name, service_name, service, methods: declared, messages, gaps }
    }

    fn path(&self) -> String {
        format!("{}/{}.proto", self.name.replace('.', "/"), names::snake(&self.service.name))
    }

    /// The text of the package's `.proto` file.
    fn text(&self, numbers: &FieldNumbers, docs: &Docs<'_>) -> String {
        let mut text = Text::head(&self.name);
        // Only the files whose types are used are imported.
        let imports: Vec<_> = IMPORTS.into_iter().filter(|(_, types)| self.uses(types)).collect();
        if !imports.is_empty() {
            text.line("");
        }
        for (file, _) in imports {
            text.line(&format!("import \"google/protobuf/{file}.proto\";"));
        }
        text.options(&FileOptions::defaults(&self.name));
        self.service_text(docs, &mut text);
        for message in &self.messages {
            let name = format!("{}.{}", self.name, message.name);
            text.message(message, &numbers.for_message(&name, &message.field_names()));
        }
        text.0
    }

    /// Whether a message or a method has one of these types of Protobuf's own.
    fn uses(&self, types: &[&str]) -> bool {
        let fields = self.messages.iter().flat_map(|message| &message.fields).map(|field| &field.type_text);
        let exchanged = self.methods.iter().flat_map(|method| [&method.request, &method.response]);
        let mut used = fields.chain(exchanged).filter_map(|text| text.split_once(GOOGLE));
        // The `>` closes a map, as in `map<string, google.protobuf.Value>`.
        used.any(|(_, name)| types.contains(&name.trim_end_matches('>')))
    }

    /// Writes the `service` block, with its comment and its methods.
    fn service_text(&self, docs: &Docs<'_>, text: &mut Text) {
        text.line("");
        let service = (self.service.name.as_str(), self.service.prefix.as_str());
        if let Some(paragraphs) = docs.services.get(&service) {
            text.comment(&paragraphs.each_ref().map(String::as_str), "");
        }
        text.line(&format!("service {} {{", self.service_name));
        for (at, method) in self.methods.iter().enumerate() {
            if at > 0 {
                text.line("");
            }
            method.text(docs.methods.get(method.contract.name.as_str()).map_or("", String::as_str), text);
        }
        text.line("}");
    }
}

/// What the names of Protobuf's own types begin with.
const GOOGLE: &str = "google.protobuf.";

/// The files of Protobuf's own types, with the types in them.
const IMPORTS: [(&str, &[&str]); 2] = [
    ("struct", &["ListValue", "Struct", "Value"]),
    (
        "wrappers",
        &["BoolValue", "DoubleValue", "Int32Value", "Int64Value", "StringValue", "UInt32Value", "UInt64Value"],
    ),
];

impl Method<'_> {
    fn text(&self, docs: &str, text: &mut Text) {
        let Self { request, response, .. } = self;
        let stream = if self.contract.exchange == Exchange::Stream { "stream " } else { "" };
        let declared = format!("{}({request}) returns ({stream}{response})", self.name);
        text.method(&declared, &[docs], self.contract.idempotency, self.contract.deprecated.as_deref());
    }
}

impl Message {
    fn field_names(&self) -> Vec<&str> {
        self.fields.iter().map(|field| field.name.as_str()).collect()
    }
}
