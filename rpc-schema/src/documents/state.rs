//! The state of a replicated service with the option `state`, as documents show it.

use schemars::generate::{Contract, SchemaSettings};
use serde_json::json;

use super::outline::Outline;
use crate::ServiceDescriptor;
use crate::references::rewrite_docs;
use crate::schema::{Definitions, ROOT, Schema};

/// The schema of a state, and of its types. They stay apart from those of the messages, so that adding `state` to a
/// service renames none of those.
pub(crate) struct StateTypes(Definitions);

impl StateTypes {
    /// `None` if the service does not name its state.
    pub(crate) fn new(service: &ServiceDescriptor) -> Option<Self> {
        let schema_of_state = service.state?;
        let mut settings = SchemaSettings::draft2020_12();
        // People see a state as its types write it.
        settings.contract = Contract::Serialize;
        let mut generator = settings.into_generator();
        let mut document = schema_of_state(&mut generator).to_value();
        if let Some(keywords) = document.as_object_mut() {
            keywords.insert("$defs".to_owned(), json!(generator.take_definitions(false)));
        }
        rewrite_docs(&mut document);
        Some(Self(Schema::parse_document(&document)))
    }

    /// The state itself.
    pub(crate) fn outline(&self) -> Outline<'_> {
        Outline::new(self.0[ROOT].resolved(&self.0), &self.0)
    }

    /// The named types within the state.
    pub(crate) fn types(&self) -> impl Iterator<Item = (&str, Outline<'_>)> {
        let own_name = self.0[ROOT].reference.as_deref();
        let others = self.0.iter().filter(move |(name, _)| *name != ROOT && Some(name.as_str()) != own_name);
        others.map(|(name, schema)| (name.as_str(), Outline::new(schema, &self.0)))
    }
}
