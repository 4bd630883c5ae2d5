//! The OpenRPC document of a catalogue: the services for JSON-RPC clients.

use serde_json::{Map, Value, json};

use crate::catalogue::Catalogue;
use crate::doc_comment::summary;
use crate::documents::draft07::to_draft07;
use crate::documents::errors::error_codes;
use crate::documents::{keys, stream, without_nulls};
use crate::references::target;
use crate::{Message, MethodDescriptor, ServiceDescriptor};

/// The version of the OpenRPC specification that the document follows.
const OPENRPC: &str = "1.4.1";

/// The name of the only parameter of a method whose message is not an object.
const MESSAGE: &str = "message";

/// The JSON-RPC code of a call that has failed. Its `data` has the error.
const CALL_FAILED: i32 = -32000;

/// The errors that every method can return, by their names under `components/errors`.
const ERRORS: [(&str, i32, &str); 6] = [
    ("ParseError", -32700, "The request is not JSON."),
    ("InvalidRequest", -32600, "The request is not valid JSON-RPC."),
    ("MethodNotFound", -32601, "The method does not exist."),
    ("InvalidParams", -32602, "The parameters are invalid."),
    ("InternalError", -32603, "An invariant of the server is broken."),
    ("CallFailed", CALL_FAILED, "The call has failed."),
];

impl Catalogue {
    /// The OpenRPC document, which is also the reply to `rpc.discover`. Its schemas are in Draft-07, as OpenRPC
    /// requires.
    ///
    /// If a message is an object, its fields are the parameters, in the order of declaration. OpenRPC requires optional
    /// parameters to be last. If the message has another order, the parameters are sorted and can only be given by
    /// name. A message that is not an object is a single parameter by position.
    ///
    /// Extensions describe what OpenRPC has no keyword for: `x-service`, `x-internal`, `x-aliases`, `x-idempotency`,
    /// `x-timeout-ms`, `x-compat`, `x-deprecated` (the reason), `x-error` (the schema of the method's own error, which
    /// is `{"error": ...}` in the details of error -32000), `x-error-codes` (its codes) and, if the message has more
    /// keys than parameters, `x-message` (its schema). With `x-stream`, the reply is a stream, and `result` describes
    /// an item. With `x-client-stream`, the parameters describe an item of the caller's stream. With
    /// `x-keep-keys-seconds`, a single call by HTTP can have the header `Idempotency-Key`, which is kept that long.
    pub fn openrpc(&self) -> Value {
        let servers = self.info.servers();
        let errors: Map<_, _> = ERRORS.iter().map(|&(name, code, text)| (name.to_owned(), error(code, text))).collect();
        without_nulls(json!({
            "openrpc": OPENRPC,
            "info": self.info_object(self.description().map(str::to_owned)),
            "servers": (!servers.is_empty()).then_some(servers),
            "methods": self.methods().map(|(service, method)| self.openrpc_method(service, method)).collect::<Vec<_>>(),
            "components": {
                "schemas": self.component_schemas(to_draft07),
                "errors": errors,
            },
        }))
    }

    /// The entry of `method` in `methods`. Keys that do not apply to it are left out.
    fn openrpc_method(&self, service: &ServiceDescriptor, method: &MethodDescriptor) -> Value {
        let messages = self.messages(method);
        let parameters = self.openrpc_parameters(&messages.arguments);
        let docs = Some(method.description()).filter(|docs| !docs.is_empty());
        let errors = ERRORS.map(|(name, ..)| json!({ "$ref": format!("#/components/errors/{name}") }));
        without_nulls(json!({
            "name": method.name,
            "tags": [{ "name": self.service_name(service) }],
            "summary": docs.as_deref().map(summary),
            "description": docs,
            "paramStructure": parameters.structure,
            "params": parameters.list,
            "result": { "name": "reply", "schema": to_draft07(&messages.reply.schema) },
            "errors": errors,
            "deprecated": method.deprecated.map(|_| true),
            "x-deprecated": method.deprecated,
            "x-service": service.name,
            "x-internal": service.is_internal.then_some(true),
            "x-compat": service.compat.as_str(),
            "x-idempotency": method.idempotency.as_str(),
            "x-keep-keys-seconds": keys::keep_seconds(service, method),
            "x-timeout-ms": method.timeout_ms,
            "x-stream": method.stream.map(stream),
            "x-client-stream": method.takes_stream.then_some(true),
            "x-aliases": (!method.aliases.is_empty()).then_some(method.aliases),
            "x-error-codes": error_codes(method),
            "x-error": messages.error.as_ref().map(|error| to_draft07(&error.schema)),
            "x-message": parameters.is_open.then(|| to_draft07(&messages.arguments.schema)),
        }))
    }

    /// The JSON-RPC parameters for the arguments `message`: one for each field, or the whole message as the only one if
    /// it has no named fields.
    fn openrpc_parameters(&self, message: &Message) -> OpenrpcParameters {
        let Some(fields) = self.fields(message) else {
            let schema = to_draft07(&message.schema);
            let list = vec![json!({ "name": MESSAGE, "required": true, "schema": schema })];
            return OpenrpcParameters { list, structure: "by-position", is_open: false };
        };
        let parameter = |name: &str| {
            let schema = self.json_property(&message.schema, name).unwrap_or(&Value::Bool(true));
            let mut parameter = json!({ "name": name });
            for keyword in ["description", "deprecated"] {
                if let Some(value) = schema.get(keyword) {
                    parameter[keyword] = value.clone();
                }
            }
            parameter["required"] = json!(fields.is_required(name));
            parameter["schema"] = to_draft07(schema);
            parameter
        };
        let names = fields.names();
        let is_required = |name: &&String| fields.is_required(name);
        // OpenRPC wants required parameters first. If that changes the order, positions would not match the server's.
        let is_in_order = names.is_sorted_by_key(|name| !is_required(&name));
        let (required, optional): (Vec<_>, Vec<_>) = names.iter().partition(is_required);
        // An open message also has keys that it does not name. These have no position.
        OpenrpcParameters {
            list: required.into_iter().chain(optional).map(|name| parameter(name)).collect(),
            structure: if is_in_order && !fields.is_open { "either" } else { "by-name" },
            is_open: fields.is_open,
        }
    }

    /// The schema of a field of `schema`, of the definition that it refers to, or of its `allOf`.
    fn json_property<'a>(&'a self, schema: &'a Value, name: &str) -> Option<&'a Value> {
        if let Some(own) = schema.get("properties").and_then(|properties| properties.get(name)) {
            return Some(own);
        }
        let parts = schema.get("allOf").and_then(Value::as_array).into_iter().flatten();
        let definition = target(schema).and_then(|name| self.types().get(name));
        parts.chain(definition).find_map(|part| self.json_property(part, name))
    }
}

struct OpenrpcParameters {
    list: Vec<Value>,
    /// The value of `paramStructure`: whether parameters are given by name, by position or either way.
    structure: &'static str,
    /// Whether the message has more keys than the list.
    is_open: bool,
}

/// An entry of `components/errors`. That of a failed call also describes its `data`.
fn error(code: i32, message: &str) -> Value {
    let mut error = json!({ "code": code, "message": message });
    if code == CALL_FAILED {
        error["data"] = json!({
            "type": "object",
            "description": "The error as in the Connect protocol.",
            "properties": {
                "code": { "type": "string", "description": "One of 16 codes, such as `unavailable`." },
                "message": { "type": "string", "description": "The cause, for people." },
                "details": {
                    "type": "array",
                    "description": "First whether the request was executed, if the method may change state. Then more."
                }
            },
            "required": ["code", "message"]
        });
    }
    error
}
