//! What takes the place of `metrics.rs` without the feature `metrics`: nothing is measured.

use std::convert::Infallible;

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, Response};
use traitwire_schema::{MethodDescriptor, ServiceDescriptor};

use super::load::Load;
use crate::error::RpcResult;

/// The metrics of an application. There are none.
pub(super) type Registry = Infallible;

/// The metrics of a server. There are none.
pub(super) struct Metrics(Infallible);

/// A call that is measured. There is none.
pub(super) struct MeasuredCall(Infallible);

impl Metrics {
    pub(super) fn new(registry: Registry, _: &[&'static ServiceDescriptor]) -> Self {
        match registry {}
    }

    pub(super) fn begin(&self, _: Option<&'static MethodDescriptor>) -> MeasuredCall {
        match self.0 {}
    }

    pub(super) fn response(&self, _: &HeaderMap, _: &Load) -> Response<Body> {
        match self.0 {}
    }
}

impl MeasuredCall {
    pub(super) fn end(self, _: &RpcResult<Bytes>) {
        match self.0 {}
    }
}
