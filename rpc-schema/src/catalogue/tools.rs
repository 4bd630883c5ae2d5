//! Which methods are tools of the Model Context Protocol, and under which names.

use std::collections::BTreeMap;

use super::conflict::method_place;
use crate::{MethodDescriptor, SchemaError, ServiceDescriptor, ToolOffer};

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
    /// Whether a server offers the tool only on request.
    pub(crate) is_opt_in: bool,
}

/// The methods of `services` that have the option `tool`, in the order of their declaration.
pub(super) fn marked(services: &[&'static ServiceDescriptor]) -> Vec<MarkedTool> {
    let mut tools = Vec::new();
    for &service in services {
        for &method in service.methods {
            let Some(offer) = method.tool else { continue };
            let is_opt_in = offer == ToolOffer::OptIn;
            tools.push(MarkedTool { name: method.name.replace('.', "_"), service, method, is_opt_in });
        }
    }
    tools
}

/// Fails if two tools have one name, or if a method is called `mcp` and so has the path `/mcp` of the tools.
pub(super) fn check(tools: &[MarkedTool], services: &[&'static ServiceDescriptor]) -> Result<(), SchemaError> {
    let clash = |what: String| Err(SchemaError::Document(format!("{what}: set another `name` or `prefix`")));
    let mut places = BTreeMap::new();
    for MarkedTool { name, service, method, .. } in tools {
        let place = method_place(service, method);
        if let Some(first) = places.get(name) {
            return clash(format!("{first} and {place} would both be the tool `{name}`"));
        }
        places.insert(name, place);
    }
    // Without tools that are offered by default, a method may have that path.
    if tools.iter().all(|tool| tool.is_opt_in) {
        return Ok(());
    }
    for service in services {
        if let Some(method) = service.method("mcp") {
            return clash(format!("{} hides the tools at /mcp", method_place(service, method)));
        }
    }
    Ok(())
}
