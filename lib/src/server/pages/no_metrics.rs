//! What takes the place of `metrics.rs` without the feature `metrics`: nothing is measured.

use std::convert::Infallible;

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, Response};
use traitwire_schema::{MethodDescriptor, ServiceDescriptor};

use super::load::Load;
use super::unread::UnreadPages;
use crate::error::RpcResult;

/// The metrics of an application. There are none.
pub(in crate::server) type Registry = Infallible;

/// The metrics of a server. There are none.
pub(in crate::server) struct Metrics(Infallible);

/// A call that is measured. There is none.
pub(in crate::server) struct MeasuredCall(Infallible);

impl Metrics {
    pub(in crate::server) fn new(registry: Registry, _: &[&'static ServiceDescriptor]) -> Self {
        match registry {}
    }

    pub(in crate::server) fn begin(&self, _: Option<&'static MethodDescriptor>) -> MeasuredCall {
        match self.0 {}
    }

    pub(in crate::server) fn response(&self, _: &HeaderMap, _: &Load, _: &UnreadPages) -> RpcResult<Response<Body>> {
        match self.0 {}
    }
}

impl MeasuredCall {
    pub(in crate::server) fn end(self, _: &RpcResult<Bytes>) {
        match self.0 {}
    }
}
