//! The index of a catalogue, the document at `GET /_schema`: all services and methods, with links to their schemas.

use serde_json::{Value, json};

use crate::documents::stream;
use crate::{Catalogue, Message, MethodDescriptor, ServiceDescriptor};

impl Catalogue {
    /// The index of all services, their methods and all type documents. Links are relative to the URL of the index, so
    /// that they are valid wherever the server is mounted.
    pub fn index(&self) -> Value {
        let types = self.document_names().into_iter().map(|name| {
            let description = self.types().get(name).and_then(|schema| schema.get("description"));
            json!({ "name": name, "description": description, "href": self.href(name) })
        });
        json!({
            "fingerprint": self.fingerprint(),
            "services": self.services().iter().map(|service| self.index_service(service)).collect::<Vec<_>>(),
            "types": types.collect::<Vec<_>>(),
        })
    }

    fn index_service(&self, service: &ServiceDescriptor) -> Value {
        json!({
            "name": service.name,
            "prefix": service.prefix,
            "docs": service.description(),
            "compat": service.compat.as_str(),
            "internal": service.is_internal,
            "fingerprint": format!("{:016x}", service.fingerprint),
            "reserved": service.reserved,
            "methods": service.methods.iter().map(|method| self.index_method(service, method)).collect::<Vec<_>>(),
        })
    }

    /// The entry of a method in the index: its options, and links to the schemas of its messages.
    fn index_method(&self, service: &ServiceDescriptor, method: &MethodDescriptor) -> Value {
        let messages = self.messages(method);
        let fields = self.fields(&messages.arguments).map(|fields| fields.names());
        let mut described = json!({
            "name": method.name,
            "aliases": method.aliases,
            "docs": method.description(),
            "deprecated": method.deprecated,
            "idempotency": method.idempotency.as_str(),
            "timeout_ms": method.timeout_ms,
            "retries": method.retries,
            "hedge_ms": method.hedge_ms,
            "detach": method.detach,
            "urgent": method.urgent,
            "stream": method.stream.map(stream),
            "parameters": fields,
            "arguments": self.link(&messages.arguments),
            "reply": self.link(&messages.reply),
            "error": messages.error.as_ref().map(|error| self.link(error)),
        });
        if method.takes_stream {
            described["client_stream"] = json!(true);
        }
        if let Some(name) = self.tool_name(method) {
            described["tool"] = json!(name);
        }
        if service.is_replicated && !method.is_read_only() {
            // A command takes idempotency keys. This is how long they are remembered.
            described["keep_keys_s"] = json!(service.keep_keys.as_secs());
        }
        described
    }

    fn link(&self, message: &Message) -> Value {
        json!({ "type": message.document, "href": self.href(&message.document) })
    }

    /// The index is at `_schema`, or at `_schema/public`.
    fn href(&self, name: &str) -> String {
        let index = if self.is_public { "public" } else { "_schema" };
        format!("{index}/types/{name}.json")
    }
}
