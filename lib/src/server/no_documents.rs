//! What takes the place of `documents.rs` without the feature `documents`: there are no documents at any path.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use http::Response;
use serde_json::Value;
use traitwire_schema::{MethodDescriptor, ServiceDescriptor};

pub(super) struct Documents;

/// What documents say about the server. There is nobody to read it.
#[derive(Default)]
pub(super) struct DocumentInfo;

/// A document. There is none.
pub(super) struct Document {
    pub(super) text: Bytes,
    nowhere: Infallible,
}

/// A method at a path of the Connect protocol. There is none, because the types of Protobuf come with the documents.
pub(super) struct ConnectMethod {
    pub(super) descriptor: &'static MethodDescriptor,
    nowhere: Infallible,
}

impl ConnectMethod {
    pub(super) fn read_arguments(&self, _: &mut Value) {
        match self.nowhere {}
    }

    pub(super) fn write_reply(&self, _: &mut Value) {
        match self.nowhere {}
    }
}

impl Documents {
    pub(super) fn new(_: &[&'static ServiceDescriptor], _: DocumentInfo) -> Self {
        Self
    }

    pub(super) async fn at(&self, _: &str) -> Option<Document> {
        None
    }

    pub(super) fn connect_method(&self, _: &str) -> Option<Arc<ConnectMethod>> {
        None
    }
}

impl Document {
    pub(super) fn response(&self) -> Response<Body> {
        match self.nowhere {}
    }
}
