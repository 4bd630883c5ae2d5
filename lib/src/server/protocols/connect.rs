//! Calls at the paths of the Connect protocol, such as `/traitwire.kv.Kv/Get`, whose messages are in Protobuf's JSON.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use traitwire_schema::MethodDescriptor;

use crate::server::pages::documents::ConnectMethod;

/// The method at such a path. It translates the messages of its calls.
#[derive(Clone)]
pub(super) struct ConnectCall(pub(super) Arc<ConnectMethod>);

impl ConnectCall {
    pub(super) fn method(&self) -> &'static MethodDescriptor {
        self.0.descriptor
    }

    /// The arguments as the method expects them.
    pub(super) fn read_arguments(&self, arguments: Bytes) -> Bytes {
        translate(arguments, |arguments| self.0.read_arguments(arguments))
    }

    /// A reply, or an item of a stream, as its caller expects it.
    pub(super) fn write_reply(&self, reply: Bytes) -> Bytes {
        translate(reply, |reply| self.0.write_reply(reply))
    }
}

/// Parses `message` as JSON, lets `translate` change it, and serializes it again.
fn translate(message: Bytes, translate: impl FnOnce(&mut Value)) -> Bytes {
    // Invalid JSON is passed on unchanged, so that the method reports the error.
    let Ok(mut value) = serde_json::from_slice(&message) else { return message };
    translate(&mut value);
    value.to_string().into()
}
