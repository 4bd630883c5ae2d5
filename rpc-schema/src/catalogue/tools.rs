//! Which methods are tools of the Model Context Protocol, and under which names.

use std::collections::BTreeMap;

use super::conflict::method_place;
use crate::{MethodDescriptor, SchemaError, ServiceDescriptor};

/// The key among the types of a contract under which it has the wire name of each tool. Programs without tools take
/// the entry for an unused type, so it needs no new format.
pub(crate) const CONTRACT_KEY: &str = "mcp.tools";

/// A method with the option `tool`.
#[derive(Clone, Debug)]
pub(crate) struct MarkedTool {
    /// The wire name without dots, which many model APIs refuse.
    pub(crate) name: String,
    pub(crate) service: &'static ServiceDescriptor,
    pub(crate) method: &'static MethodDescriptor,
    pub(crate) is_opt_in: bool,
}

/// The tools of `services`, in the order of their declaration.
pub(super) fn marked(services: &[&'static ServiceDescriptor]) -> Vec<MarkedTool> {
    let of_service = |&service: &&'static ServiceDescriptor| {
        service.extensions().tools().iter().filter_map(move |&(name, is_opt_in)| {
            Some(MarkedTool { name: name.replace('.', "_"), service, method: service.method(name)?, is_opt_in })
        })
    };
    services.iter().flat_map(of_service).collect()
}

/// Fails if two tools have one name, or if a method has the path of the tools.
pub(super) fn check(tools: &[MarkedTool], services: &[&'static ServiceDescriptor]) -> Result<(), SchemaError> {
    let clash = |what: String| Err(SchemaError::Document(format!("{what}: set another `name` or `prefix`")));
    let mut places = BTreeMap::new();
    for MarkedTool { name, service, method, .. } in tools {
        if let Some(first) = places.insert(name, method_place(service, method)) {
            return clash(format!("{first} and {} would both be the tool `{name}`", places[name]));
        }
    }
    match services.iter().find_map(|service| Some(method_place(service, service.method("mcp")?))) {
        Some(place) if tools.iter().any(|tool| !tool.is_opt_in) => clash(format!("{place} hides the tools at /mcp")),
        Some(_) | None => Ok(()),
    }
}
