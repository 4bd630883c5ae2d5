//! The public description of a program: what the callers of its services need, in the form that their tools accept.

use std::sync::OnceLock;

use crate::node_services::is_node_service;
use crate::{Catalogue, ServiceDescriptor};

/// Whether a service is for the callers of a program, and not for its operators or its own parts.
pub(crate) fn is_public(service: &ServiceDescriptor) -> bool {
    !service.is_internal && !is_node_service(service.name, service.prefix)
}

impl Catalogue {
    /// The catalogue for callers, whose documents a server has below `/_schema/public`, and which
    /// `schema export --public` writes. So they are the same from a binary and from its running node.
    ///
    /// It lacks internal services, and those that every node of a cluster has. Its documents also leave the forms
    /// behind that common tools refuse, and that the others keep for the code that was generated from them:
    ///
    /// - JSON Schemas have only standard keywords and formats, and each definition has a `title`.
    /// - No name of a schema has a dot: `Member.written` is `MemberWritten`, and `rpc.Code` is `RpcCode`.
    /// - OpenAPI documents have no unused components, and their server is `/` unless [`DocumentInfo`] names one.
    ///
    /// [`DocumentInfo`]: crate::DocumentInfo
    #[must_use]
    pub fn public(&self) -> Self {
        let only_public = |services: &[&'static ServiceDescriptor]| -> Vec<&'static ServiceDescriptor> {
            services.iter().copied().filter(|service| is_public(service)).collect()
        };
        Self {
            services: only_public(&self.services),
            given_services: only_public(&self.given_services),
            contents: OnceLock::new(),
            offered_tools: self.offered_tools.iter().filter(|tool| is_public(tool.service)).cloned().collect(),
            info: self.info.for_public(),
            is_public: true,
        }
    }
}
