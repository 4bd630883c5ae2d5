//! The extensions of a contract: what it records of a replicated service beside its methods. These are the versions,
//! the schemas of the state and of the timers, and the codes of errors.

use std::collections::{BTreeMap, BTreeSet};

use schemars::generate::{Contract, SchemaSettings};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::derive::decoded;
use super::fingerprint::ordered;
use super::tools;
use crate::references::{JsonDefinitions, with_references};
use crate::schema::DEFINITIONS;
use crate::{Catalogue, MethodDescriptor, SchemaOf, ServiceDescriptor, key_kind};

/// The extensions of a contract for one service. It has no documentation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordedExtensions {
    /// The newest version whose rules the binary has.
    pub(crate) version: u32,
    /// The oldest version whose rules it still has.
    pub(crate) oldest: u32,
    /// The first version in which a command that fails changes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) atomic_since: Option<u32>,
    /// The codes of the commands' own errors, by wire name and variant.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) codes: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) state: Option<State>,
    /// The arguments of the timers and tasks, by wire names and aliases. Snapshots hold them, as they do the state.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) timers: BTreeMap<String, State>,
}

/// The shape of a replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct State {
    /// What the binary accepts in a snapshot.
    pub(crate) read: StateSchema,
    /// What it writes, if that differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    written: Option<StateSchema>,
}

/// A schema with its own named types. They stay apart from those of messages, so that no document shows or renames one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StateSchema {
    pub(crate) schema: Value,
    pub(crate) types: JsonDefinitions,
}

impl Default for RecordedExtensions {
    fn default() -> Self {
        Self { version: 1, oldest: 1, atomic_since: None, codes: BTreeMap::new(), state: None, timers: BTreeMap::new() }
    }
}

impl RecordedExtensions {
    /// The key of the extensions of the trait `name` among the types of a contract. Names of types contain no dots.
    pub(crate) fn key(prefix: &str, name: &str) -> String {
        if prefix.is_empty() { format!("{name}.service") } else { format!("{prefix}.{name}.service") }
    }
}

impl State {
    fn new(schema: SchemaOf) -> Self {
        let read = StateSchema::new(schema, Contract::Deserialize);
        let written = StateSchema::new(schema, Contract::Serialize);
        let written = if written == read { None } else { Some(written) };
        Self { read, written }
    }

    /// What the binary writes to a snapshot.
    pub(crate) fn written(&self) -> &StateSchema {
        self.written.as_ref().unwrap_or(&self.read)
    }
}

impl StateSchema {
    /// Derives the schema for reading or for writing, as `contract` says, without documentation and with sorted
    /// keywords.
    fn new(schema: SchemaOf, contract: Contract) -> Self {
        let mut settings = SchemaSettings::draft2020_12();
        settings.contract = contract;
        // This makes tables add the kinds of their keys.
        settings.meta_schema = Some(key_kind::STORED_STATE.into());
        let mut generator = settings.into_generator();
        let decoded_reference = |name: &str| format!("{DEFINITIONS}{}", decoded(name));
        // Unescapes the names in references. `ordered` then removes the documentation and sorts the keywords.
        let plain = |schema| ordered(&with_references(schema, &decoded_reference));
        let schema = plain(schema(&mut generator).to_value());
        let types = generator.take_definitions(false).into_iter().map(|(name, schema)| (name, plain(schema)));
        Self { schema, types: types.collect() }
    }
}

impl Catalogue {
    /// What a contract records beside its types, by key: the extensions and the protocols of the services that have
    /// any, and the tools.
    pub(crate) fn recorded_extensions(&self) -> BTreeMap<String, Value> {
        let mut recorded = BTreeMap::new();
        for service in self.services() {
            if let Some(extensions) = self.record(service) {
                let extensions = serde_json::to_value(extensions).expect("all keys are strings");
                recorded.insert(RecordedExtensions::key(service.prefix, service.name), extensions);
            }
        }
        recorded.extend(self.recorded_protocols());
        // The wire name of each method with the option `tool`, by the name of the tool.
        let marked = tools::marked(self.services());
        let wire_names: BTreeMap<_, _> = marked.into_iter().map(|tool| (tool.name, tool.method.name)).collect();
        if !wire_names.is_empty() {
            recorded.insert(tools::CONTRACT_KEY.to_owned(), serde_json::json!({ "methods": wire_names }));
        }
        recorded
    }

    /// The versions, state, timers and error codes of a service, for its contract. `None` if it is at version 1, and
    /// has no state, no timers and no `atomic`. It has no entry then, so that its contract can keep format 1.
    fn record(&self, service: &ServiceDescriptor) -> Option<RecordedExtensions> {
        let has_first_rules = service.version == 1 && service.atomic_since.is_none();
        let stored_calls = [service.timers, service.tasks].concat();
        if has_first_rules && service.state.is_none() && stored_calls.is_empty() {
            return None;
        }
        let mut timers = BTreeMap::new();
        for timer in stored_calls {
            for name in timer.aliases.iter().chain([&timer.name]) {
                timers.insert((*name).to_owned(), State::new(timer.arguments));
            }
        }
        // Only the codes of commands are recorded: they go into the digests that nodes compare.
        let commands = service.methods.iter().filter(|method| !method.is_read_only());
        let codes = commands.map(|method| (method.name.to_owned(), self.codes_by_variant(method)));
        Some(RecordedExtensions {
            timers,
            version: service.version,
            oldest: service.oldest,
            atomic_since: service.atomic_since,
            codes: codes.filter(|(_, codes)| !codes.is_empty()).collect(),
            state: service.state.map(State::new),
        })
    }

    /// The code of each variant of the method's own error. An error that is not an enum has one variant without a name.
    fn codes_by_variant(&self, method: &MethodDescriptor) -> BTreeMap<String, String> {
        let mut codes = BTreeMap::new();
        let Some(error) = method.error else { return codes };
        let Some(message) = &self.messages(method).error else { return codes };
        // There is one example for each variant. The error type turns it into a response, which shows the code.
        let examples = self.examples(&message.document);
        let tag = tag(&examples);
        // The codes that the error type declares. If it declares none, the code of every response counts.
        let declared_codes = (error.codes)();
        for example in &examples {
            let Some(response) = (error.response)(method, example) else { continue };
            let Some(code) = response["code"].as_str() else { continue };
            // A variant that wraps a failed call has no code of its own, but takes that of the error inside.
            let is_own_code = declared_codes.is_empty() || declared_codes.iter().any(|own| own.as_str() == code);
            if is_own_code {
                codes.insert(variant_name(example, tag).unwrap_or_default().to_owned(), code.to_owned());
            }
        }
        codes
    }
}

/// The tag of an enum, given an example of each variant: the field that has a different string in each of them.
fn tag(variants: &[Value]) -> Option<&str> {
    // With a single variant, every string field would pass for the tag.
    if variants.len() < 2 {
        return None;
    }
    let differs_in_each = |field: &&String| {
        let texts: BTreeSet<&str> = variants.iter().filter_map(|variant| variant.get(*field)?.as_str()).collect();
        texts.len() == variants.len()
    };
    variants[0].as_object()?.keys().find(differs_in_each).map(String::as_str)
}

/// The name in an example of a variant: `{"tag": "Name", ..}`, `{"Name": ..}` or `"Name"`.
fn variant_name<'a>(variant: &'a Value, tag: Option<&str>) -> Option<&'a str> {
    if let Some(tag) = tag {
        return variant[tag].as_str();
    }
    match variant {
        Value::Object(fields) if fields.len() == 1 => fields.keys().next().map(String::as_str),
        _ => variant.as_str(),
    }
}
