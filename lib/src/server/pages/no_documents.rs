//! What takes the place of `documents.rs` without the feature `documents`: there are no documents at any path.

use std::convert::Infallible;

use axum::body::Body;
use bytes::Bytes;
use http::Response;
use traitwire_schema::{MethodDescriptor, ServiceDescriptor, ToolOffer};

pub(in crate::server) struct Documents;

/// What documents say about the server. There is nobody to read it.
#[derive(Default)]
pub(in crate::server) struct DocumentInfo;

/// A document. There is none.
pub(in crate::server) struct Document {
    pub(in crate::server) text: Bytes,
    nowhere: Infallible,
}

impl Documents {
    pub(in crate::server) fn new(
        services: &[&'static ServiceDescriptor],
        _: DocumentInfo,
        has_opt_in_tools: bool,
    ) -> Self {
        // Without the schemas, MCP cannot serve a tool, so offering one is a mistake. A tool that is marked as opt-in
        // is offered only with `has_opt_in_tools`; any other always is.
        let is_offered = |offer| has_opt_in_tools || offer == ToolOffer::Always;
        let mut methods = services.iter().flat_map(|service| service.methods);
        if let Some(MethodDescriptor { name, .. }) = methods.find(|method| method.tool.is_some_and(is_offered)) {
            panic!("the tool `{name}` needs the feature `documents` of the crate `traitwire`: add it");
        }
        Self
    }

    pub(in crate::server) async fn at(&self, _: &str) -> Option<Document> {
        None
    }
}

impl Document {
    pub(in crate::server) fn response(&self) -> Response<Body> {
        match self.nowhere {}
    }
}
