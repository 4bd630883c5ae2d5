//! The OpenAPI document of a catalogue: the services for plain HTTP clients.

mod adapt;
mod errors;
mod keys;
mod public;
mod version_3_0;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::variants::SCHEMAS;
use crate::catalogue::Catalogue;
use crate::documents::errors::error_codes;
use crate::documents::keys::keep_seconds;
use crate::documents::{stream, without_nulls};
use crate::references::has_reference;
use crate::schema::Type;
use crate::validate::check_definition;
use crate::{Message, MethodDescriptor, ServiceDescriptor};
use adapt::adapted;

/// The versions of the OpenAPI specification that the document can follow.
#[derive(Clone, Copy, PartialEq)]
enum Version {
    V3_1,
    /// It can describe the items of a stream, and fewer tools read it.
    V3_2,
}

/// The description of all methods together.
const DESCRIPTION: &str = "\
Every method is `POST /{method}` with its arguments as a JSON object, and returns JSON. An empty body means `{}`. \
Other HTTP methods return 405 and `Allow: POST`.\n\n\
An error has a code and the HTTP status that belongs to it. If the method may change state, the first of the error's \
details says whether the request was executed: `no` guarantees that it has no effect, `unknown` means that it may \
have one.\n\n\
The header `Connect-Timeout-Ms`, a whole number of at most 10 digits, says how long the caller waits. The default is \
that of the method (`x-timeout-ms`). The server rejects content types other than JSON, text and forms. It accepts \
gzip if it speaks gRPC.\n\n\
Each entry of an error's `details` also has the keys `type` and `value` of the Connect protocol: `value` is base64 \
of the entry's JSON without them.";

impl Catalogue {
    /// The OpenAPI document. Each method is a `POST` operation, and the schemas have the names of the type documents.
    ///
    /// Extensions describe what OpenAPI has no keyword for. An operation has `x-service`, `x-internal`, `x-compat`,
    /// `x-idempotency`, `x-timeout-ms`, `x-retries`, `x-hedge-ms`, `x-aliases`, `x-error-codes` (those of the method's
    /// own error), `x-stream` (how its stream continues), `x-client-stream` and `x-deprecated` (the reason). An error
    /// response has `x-codes`. Each service is a tag, with `x-internal`, `x-compat` and `x-reserved`.
    ///
    /// - The document follows version 3.2 of the specification if a method has a stream, and 3.1 otherwise.
    /// - Schemas only use what common generators understand: see `openapi/adapt.rs`. An example with a key `$ref` is
    ///   left out, because tools follow it as a reference.
    /// - A command of a replicated service has the headers of idempotency keys, and `x-keep-keys-seconds`.
    /// - Integers have the bounds of their formats, for tools that make values from schemas.
    /// - A method without arguments has no request body, although the server also accepts `{}`.
    /// - A reply without a value, `()`, has no schema: its body is `null`, which generators would try to name.
    /// - All errors of a method have the same schema, because some generators allow no more.
    /// - Unless [`DocumentInfo`](crate::DocumentInfo) names servers, the only one is the server that the document comes
    ///   from, at `_schema/openapi.json`, wherever it is mounted.
    /// - The timeout header is described in words and not as a parameter. Tools that try out parameters would report
    ///   that the server fails with a timeout of 0.
    pub fn openapi(&self) -> Value {
        let has_streams = self.methods().any(|(_, method)| method.is_stream() || method.takes_stream);
        self.openapi_document(if has_streams { Version::V3_2 } else { Version::V3_1 })
    }

    /// The OpenAPI document in version 3.1, for tools that do not read 3.2. It describes a stream as a text, with the
    /// schema of its items in `x-item`.
    pub fn openapi_3_1(&self) -> Value {
        self.openapi_document(Version::V3_1)
    }

    fn openapi_document(&self, version: Version) -> Value {
        let paths = self.methods().map(|(service, method)| {
            (format!("/{}", method.name), json!({ "post": self.openapi_operation(service, method, version) }))
        });
        let description = match self.description() {
            Some(own) => format!("{own}\n\n{DESCRIPTION}"),
            None => DESCRIPTION.to_owned(),
        };
        let mut servers = self.info.servers();
        if servers.is_empty() {
            // `..` is relative to `_schema/openapi.json`, and so right wherever the server is mounted. But tools for
            // readers put it into their samples as it is.
            let url = if self.is_public { "/" } else { ".." };
            servers.push(json!({ "url": url, "description": "Where this document comes from." }));
        }
        let document = without_nulls(json!({
            "openapi": match version {
                Version::V3_1 => "3.1.1",
                Version::V3_2 => "3.2.0",
            },
            "info": self.info_object(Some(description)),
            "servers": servers,
            "security": self.info.security(),
            "tags": self.openapi_tags(),
            "paths": paths.collect::<Map<_, _>>(),
            "components": without_nulls(json!({
                "schemas": self.openapi_schemas(),
                "responses": errors::shared_responses(),
                "securitySchemes": self.info.security_schemes(),
            })),
        }));
        if self.is_public { public::in_public_form(document) } else { document }
    }

    /// The `POST` operation of a method.
    fn openapi_operation(&self, service: &ServiceDescriptor, method: &MethodDescriptor, version: Version) -> Value {
        let messages = self.messages(method);
        // An empty body stands for `{}`, so a body is required unless `{}` is valid arguments.
        // The check fails only if the schema is too complex for it.
        let check_of_empty = check_definition(&messages.arguments.document, self.definitions(), &json!({}));
        let is_required = !check_of_empty.is_ok_and(|violations| violations.is_empty());
        // `None` if the arguments are not an object. An open object also takes keys that it does not name.
        let fields = self.fields(&messages.arguments);
        let has_arguments = fields.is_none_or(|fields| fields.is_open || !fields.properties.is_empty());
        let mut body = json!({ "required": is_required, "content": self.openapi_content(&messages.arguments) });
        if method.takes_stream {
            body["description"] = json!("One item as `application/json`, or one on each line as `application/jsonl`.");
            if version == Version::V3_2 {
                let item = body["content"]["application/json"]["schema"].clone();
                body["content"]["application/jsonl"] = json!({ "itemSchema": item });
            }
        }
        // How long idempotency keys are kept. `None` if the method takes none, and so has no headers for them.
        let keep_seconds = keep_seconds(service, method);
        let mut responses = self.openapi_responses(method, version);
        if keep_seconds.is_some() {
            responses["200"]["headers"] = keys::reply_headers();
        }
        let docs = Some(method.description()).filter(|docs| !docs.is_empty());
        without_nulls(json!({
            "operationId": method.name,
            "tags": [self.service_name(service)],
            // Tools show this in their menus and headings.
            "summary": method.name,
            "description": docs,
            "deprecated": method.deprecated.map(|_| true),
            "x-deprecated": method.deprecated,
            "x-service": service.name,
            "x-internal": service.is_internal.then_some(true),
            "x-compat": service.compat.as_str(),
            "x-idempotency": method.idempotency.as_str(),
            "x-timeout-ms": method.timeout_ms,
            "x-retries": method.retries,
            "x-hedge-ms": method.hedge_ms,
            "x-aliases": (!method.aliases.is_empty()).then_some(method.aliases),
            "x-error-codes": error_codes(method),
            "x-stream": method.stream.map(stream),
            "x-client-stream": method.takes_stream.then_some(true),
            "x-keep-keys-seconds": keep_seconds,
            "parameters": keep_seconds.map(keys::parameters),
            "requestBody": (has_arguments || method.takes_stream).then_some(body),
            "responses": responses,
        }))
    }

    /// One tag for each name of a service.
    fn openapi_tags(&self) -> Vec<Value> {
        let mut names = BTreeSet::new();
        let mut tags = Vec::new();
        for service in self.services() {
            let name = self.service_name(service);
            if names.insert(name.clone()) {
                tags.push(tag(&name, service));
            }
        }
        tags
    }

    /// The responses of a method by HTTP status: 200, and those of all errors.
    fn openapi_responses(&self, method: &MethodDescriptor, version: Version) -> Value {
        let reply = &self.messages(method).reply;
        let reply = if method.is_stream() {
            json!({ "description": "A stream of items.", "content": self.stream_content(reply, version) })
        } else if self.is_null(reply) {
            json!({ "description": "The method has succeeded. The body is `null`." })
        } else {
            json!({ "description": "The reply.", "content": self.openapi_content(reply) })
        };
        let mut responses = Map::from_iter([("200".to_owned(), reply)]);
        responses.extend(self.error_responses(method));
        Value::Object(responses)
    }

    /// The `content` of a response that is a stream of `item`, in both media types that the header `Accept` can choose.
    /// Version 3.1 has no `itemSchema`, so there the body is described as text, and `x-item` has the schema.
    fn stream_content(&self, item: &Message, version: Version) -> Value {
        let has_schema = !self.is_null(item);
        let item = if has_schema {
            json!({ "$ref": format!("{SCHEMAS}{}", item.document) })
        } else {
            json!({ "type": "null" })
        };
        if version == Version::V3_1 {
            let schema = json!({ "type": "string", "description": "One item after the other." });
            let mut text = json!({ "schema": schema });
            if has_schema {
                text["x-item"] = item;
            }
            return json!({ "text/event-stream": text, "application/jsonl": text });
        }
        let id = json!({ "type": "string", "description": "The position of the item." });
        json!({
            "text/event-stream": { "itemSchema": {
                "type": "object",
                "properties": {
                    "id": id,
                    "event": {
                        "enum": ["message", "progress", "end"],
                        "description": "Absent from items, which means `message`.",
                    },
                    "data": { "type": "string" },
                },
                "required": ["data"],
                "oneOf": [
                    { "properties": {
                        "event": { "const": "message" },
                        "data": { "type": "string", "contentMediaType": "application/json", "contentSchema": item },
                    } },
                    {
                        "description": "The data is `{}`, or has an `error` at the end of a stream that has failed.",
                        "properties": { "event": { "enum": ["progress", "end"] } },
                        "required": ["event"],
                    },
                ],
            } },
            "application/jsonl": { "itemSchema": {
                "type": "object",
                "properties": {
                    "id": id,
                    "item": item,
                    "end": { "type": "object", "description": "In the last line, with an `error` after a failure." },
                },
            } },
        })
    }

    /// Whether `null` is the only value of a message.
    fn is_null(&self, message: &Message) -> bool {
        self.definitions()[&message.document].resolved(self.definitions()).types == [Type::Null]
    }

    /// The `content` of a request or response that is one JSON message: its schema and an example.
    fn openapi_content(&self, message: &Message) -> Value {
        let mut content = json!({ "schema": { "$ref": format!("{SCHEMAS}{}", message.document) } });
        if self.is_null(message) {
            content["schema"] = json!({ "description": "No arguments: `null`." });
        }
        let example = self.example(&message.document);
        // Tools would follow a key `$ref` in an example as a reference.
        if !has_reference(&example) {
            content["example"] = example;
        }
        json!({ "application/json": content })
    }

    /// The object `components/schemas`: the named types, the messages whose types have no name, and the errors.
    fn openapi_schemas(&self) -> Value {
        let mut schemas = self.component_schemas(adapted);
        for message in self.methods().flat_map(|(_, method)| self.messages(method).iter()) {
            // A message that is only `null` gets no schema, because generators would try to name a type for it.
            if !schemas.contains_key(&message.document) && !self.is_null(message) {
                schemas.insert(message.document.clone(), adapted(&message.schema));
            }
        }
        schemas.extend(errors::schemas());
        schemas.extend(self.typed_error_schemas());
        Value::Object(schemas)
    }
}

fn tag(name: &str, service: &ServiceDescriptor) -> Value {
    without_nulls(json!({
        "name": name,
        "description": Some(service.description()).filter(|docs| !docs.is_empty()),
        "x-compat": service.compat.as_str(),
        "x-internal": service.is_internal.then_some(true),
        "x-reserved": (!service.reserved.is_empty()).then_some(service.reserved),
    }))
}
