//! The schemas of arguments, for the checks that serde cannot make.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use serde_json::Value;
use traitwire_schema::{ArgumentRules, MessageDecoder, MethodDescriptor};

use super::widths::Widths;
use crate::sync::RwLock;

pub(super) struct Rules {
    pub(super) schema: ArgumentRules,
    pub(super) widths: Widths,
    decoder: MessageDecoder,
}

/// The rules of a method. They are derived once, and found again by the address of its descriptor.
pub(super) fn rules(method: &'static MethodDescriptor) -> Arc<Rules> {
    static ALL: LazyLock<RwLock<BTreeMap<usize, Arc<Rules>>>> = LazyLock::new(RwLock::default);
    let address = std::ptr::from_ref(method).addr();
    if let Some(rules) = ALL.read().get(&address) {
        return Arc::clone(rules);
    }
    let widths = Widths::of_arguments(method);
    let rules = Arc::new(Rules { schema: ArgumentRules::new(method), widths, decoder: method.arguments_decoder });
    ALL.write().insert(address, Arc::clone(&rules));
    rules
}

impl Rules {
    /// Parses arguments, and gives their fields the names that the schema has. The error says why that has failed.
    pub(super) fn parse(&self, json: &str) -> Result<Value, String> {
        let mut arguments = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let decodes = |json: &str| self.decoder.rewrite.is_none_or(|rewrite| rewrite(json).is_some());
        let are_renamed = self.schema.rename_aliases(&mut arguments, &decodes);
        // Arguments that do not decode are refused later, with the reason. But a `Value` rounds very large integers,
        // so the text may fit although the value does not.
        if !are_renamed && decodes(json) {
            return Err("they cannot be checked, because they have unknown fields and very large numbers".to_owned());
        }
        Ok(arguments)
    }
}
