//! The extensions of services as data, for contracts and the fingerprint: versions, the schemas of the state and of
//! the timers, and the codes of errors.

use std::collections::{BTreeMap, BTreeSet};

use schemars::generate::{Contract, SchemaSettings};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::derive::decoded;
use super::fingerprint::ordered;
use super::tools;
use crate::references::{JsonDefinitions, with_references};
use crate::schema::DEFINITIONS;
use crate::{Catalogue, MethodDescriptor, SchemaOf, ServiceDescriptor};

/// What a contract records of the extensions of one service. It has no documentation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordedExtensions {
    pub(crate) version: u32,
    pub(crate) oldest: u32,
    /// The codes of the commands' own errors, by wire name and variant.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) codes: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) state: Option<State>,
    /// The arguments of the timers, by wire names and aliases. Snapshots hold them, as they do the state.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) timers: BTreeMap<String, State>,
}

/// The shape of a replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct State {
    /// What the program accepts in a snapshot.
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
        Self { version: 1, oldest: 1, codes: BTreeMap::new(), state: None, timers: BTreeMap::new() }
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
        let [read, written] = [Contract::Deserialize, Contract::Serialize].map(|it| StateSchema::new(schema, it));
        Self { written: Some(written).filter(|written| *written != read), read }
    }

    /// What the program writes to a snapshot.
    pub(crate) fn written(&self) -> &StateSchema {
        self.written.as_ref().unwrap_or(&self.read)
    }
}

impl StateSchema {
    fn new(schema: SchemaOf, contract: Contract) -> Self {
        let mut settings = SchemaSettings::draft2020_12();
        settings.contract = contract;
        let mut generator = settings.into_generator();
        let plain = |schema| ordered(&with_references(schema, &|name| format!("{DEFINITIONS}{}", decoded(name))));
        let schema = plain(schema(&mut generator).to_value());
        let types = generator.take_definitions(false).into_iter().map(|(name, schema)| (name, plain(schema)));
        Self { schema, types: types.collect() }
    }
}

impl Catalogue {
    /// The extensions of the services that have any, by their keys.
    pub(crate) fn recorded_extensions(&self) -> BTreeMap<String, Value> {
        let recorded = self.services().iter().filter_map(|service| {
            let extensions = serde_json::to_value(self.record(service)?).expect("all keys are strings");
            Some((RecordedExtensions::key(service.prefix, service.name), extensions))
        });
        let tools = tools::marked(self.services()).into_iter().map(|tool| (tool.name, tool.method.name));
        let tools = Some(tools.collect::<BTreeMap<_, _>>()).filter(|tools| !tools.is_empty());
        let tools = tools.map(|tools| (tools::CONTRACT_KEY.to_owned(), serde_json::json!({ "methods": tools })));
        recorded.chain(self.recorded_protocols()).chain(tools).collect()
    }

    fn record(&self, service: &ServiceDescriptor) -> Option<RecordedExtensions> {
        let extensions = service.extensions();
        if extensions.version() == 1 && extensions.state().is_none() && extensions.timers().is_empty() {
            return None;
        }
        let commands = service.methods.iter().filter(|method| !method.is_read_only());
        let codes = commands.map(|method| (method.name.to_owned(), self.codes_by_variant(method)));
        let timers = extensions.timers().iter().flat_map(|timer| {
            let names = timer.aliases.iter().chain([&timer.name]);
            names.map(|name| ((*name).to_owned(), State::new(timer.arguments)))
        });
        Some(RecordedExtensions {
            timers: timers.collect(),
            version: extensions.version(),
            oldest: extensions.oldest(),
            codes: codes.filter(|(_, codes)| !codes.is_empty()).collect(),
            state: extensions.state().map(State::new),
        })
    }

    /// The code of each variant of the method's own error. An error that is not an enum has one variant without a name.
    fn codes_by_variant(&self, method: &MethodDescriptor) -> BTreeMap<String, String> {
        let (Some(error), Some(message)) = (method.error, &self.messages(method).error) else { return BTreeMap::new() };
        let examples = self.examples(&message.document);
        let (tag, chosen) = (tag(&examples), (error.codes)());
        let codes = examples.iter().filter_map(|example| {
            let response = (error.response)(method, example)?;
            // A variant for failed calls takes the code of the error inside.
            let is_chosen = |code: &&str| chosen.is_empty() || chosen.iter().any(|it| it.as_str() == *code);
            let code = response["code"].as_str().filter(is_chosen)?;
            Some((variant_name(example, tag).unwrap_or_default().to_owned(), code.to_owned()))
        });
        codes.collect()
    }
}

/// The field that has another text in each of several `variants`, if they are objects.
fn tag(variants: &[Value]) -> Option<&str> {
    let mut fields = variants.first()?.as_object().filter(|_| variants.len() > 1)?.keys();
    let texts = |field: &str| variants.iter().filter_map(|it| it.get(field)?.as_str()).collect::<BTreeSet<_>>().len();
    fields.find(|field| texts(field) == variants.len()).map(String::as_str)
}

fn variant_name<'a>(variant: &'a Value, tag: Option<&str>) -> Option<&'a str> {
    match (variant, tag) {
        (_, Some(tag)) => variant[tag].as_str(),
        (Value::Object(fields), None) if fields.len() == 1 => fields.keys().next().map(String::as_str),
        _ => variant.as_str(),
    }
}
