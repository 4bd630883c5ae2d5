//! Errors in an OpenAPI document: their schemas, and the responses that contain them.

use serde_json::{Map, Value, json};

use super::super::variants::SCHEMAS;
use crate::documents::errors::{ErrorCode, by_status, example_error};
use crate::references::has_reference;
use crate::{Catalogue, Code, MethodDescriptor};

/// The schemas of errors, for methods that only read and for those that change state. Type documents never have such
/// names.
const READ_ERROR: &str = "rpc.ReadError";
const CHANGE_ERROR: &str = "rpc.ChangeError";
const EXECUTED: &str = "rpc.Executed";
const EXECUTION: &str = "rpc.Execution";
const CODE: &str = "rpc.Code";

/// The statuses of errors, with that of a proxy whose server is down.
///
/// Some generated clients return nothing for a status that is not listed or has no body, just as for a reply without a
/// value. So 502 is described with the body of an error: such a client then fails on the proxy's page.
fn statuses() -> Vec<(u16, Vec<ErrorCode>)> {
    let docs = "A proxy has no answer from the server, and the call may have run. The body is the proxy's own, and may \
                not be JSON.";
    let mut statuses = by_status();
    statuses.push((502, vec![ErrorCode { name: Code::Unavailable.as_str(), docs }]));
    statuses.sort_by_key(|(status, _)| *status);
    statuses
}

impl Catalogue {
    /// The responses of failed calls, by HTTP status. A method without an error type of its own refers to the shared
    /// responses. For a method with one, every status has a schema with that type, since such an error can have any
    /// code.
    pub(super) fn error_responses(&self, method: &MethodDescriptor) -> impl Iterator<Item = (String, Value)> {
        // Examples of the method's own error. There are none if it has no such error.
        let own = self.own_errors(method);
        statuses().into_iter().map(move |(status, codes)| {
            let response = match &own[..] {
                [] => json!({ "$ref": format!("#/components/responses/{}", response_name(status, method)) }),
                examples => typed_response(method, &codes, examples),
            };
            (status.to_string(), response)
        })
    }

    /// For each method with an error of its own, the schema of the errors that may contain it.
    pub(super) fn typed_error_schemas(&self) -> impl Iterator<Item = (String, Value)> {
        self.methods().filter_map(|(_, method)| {
            let error = self.messages(method).error.as_ref()?;
            // Not derived from the general error by `allOf`: generators cannot merge the two schemas of `details`. All
            // details have one type, because generators only know the first one of a tuple.
            let mut fields = json!({ "error": { "$ref": format!("{SCHEMAS}{}", error.document) } });
            if !method.is_read_only() {
                fields["executed"] = json!({ "$ref": format!("{SCHEMAS}{EXECUTION}") });
            }
            let mut schema = if method.is_read_only() { read_error() } else { change_error() };
            if let Some(details) = schema["properties"]["details"].as_object_mut() {
                details.shift_remove("prefixItems");
                let description = if method.is_read_only() {
                    "The method's own error is the field `error`."
                } else {
                    "First whether the request was executed, then further values such as the method's own error."
                };
                details.insert("description".to_owned(), json!(description));
                details.insert("items".to_owned(), json!({ "type": "object", "properties": fields }));
            }
            Some((typed_error_name(method), schema))
        })
    }
}

/// The response with one of `codes` that may contain the method's own error. `own` are examples of such errors.
fn typed_response(method: &MethodDescriptor, codes: &[ErrorCode], own: &[Value]) -> Value {
    let mut response = response(&typed_error_name(method), codes, method.is_read_only());
    let has_this_status = |error: &Value| codes.iter().any(|code| error["code"] == code.name);
    // Tools would follow a key `$ref` in an example as a reference.
    let own: Vec<_> = own.iter().filter(|error| has_this_status(error) && !has_reference(error)).collect();
    if !own.is_empty() {
        // OpenAPI allows `example` or `examples`, but not both, so the general one moves among the others.
        let content = &mut response["content"]["application/json"];
        let general = content.as_object_mut().and_then(|content| content.shift_remove("example"));
        content["examples"] = json!({ "general": { "value": general } });
        for error in own {
            let name = format!("own_{}", error["code"].as_str().unwrap_or_default());
            content["examples"][name] = json!({ "summary": "The method's own error.", "value": error });
        }
    }
    response
}

/// The name of the schema of errors that may contain a method's own. Type documents never begin with `rpc.`.
fn typed_error_name(method: &MethodDescriptor) -> String {
    format!("rpc.ErrorOf.{}", method.name)
}

fn response_name(status: u16, method: &MethodDescriptor) -> String {
    let kind = if method.is_read_only() { "read" } else { "change" };
    format!("error.{status}.{kind}")
}

/// The error responses of methods without errors of their own.
pub(super) fn shared_responses() -> Map<String, Value> {
    let mut responses = Map::new();
    for (status, codes) in statuses() {
        for (kind, schema, is_read_only) in [("change", CHANGE_ERROR, false), ("read", READ_ERROR, true)] {
            responses.insert(format!("error.{status}.{kind}"), response(schema, &codes, is_read_only));
        }
    }
    responses
}

/// A response with one of `codes`.
fn response(schema: &str, codes: &[ErrorCode], is_read_only: bool) -> Value {
    let lines: Vec<String> = codes.iter().map(|code| format!("`{}`: {}", code.name, code.docs)).collect();
    let names: Vec<&str> = codes.iter().map(|code| code.name).collect();
    json!({
        "description": lines.join("\n\n"),
        // If the codes were in the schema, generated clients would have another error type for each status.
        "x-codes": names,
        "content": { "application/json": {
            "schema": { "$ref": format!("{SCHEMAS}{schema}") },
            "example": example_error(codes[0].name, codes[0].docs, is_read_only),
        } }
    })
}

/// The schemas that all methods share.
pub(super) fn schemas() -> [(String, Value); 5] {
    let codes: Vec<&str> = Code::ALL.iter().map(|code| code.as_str()).collect();
    let schemas = [
        (CODE, json!({ "type": "string", "enum": codes, "description": "The kind of error, for programs." })),
        (
            EXECUTED,
            json!({
                "type": "object",
                "description": "Whether a failed request may have taken effect. `no` guarantees that it has not.",
                "properties": { "executed": { "$ref": format!("{SCHEMAS}{EXECUTION}") } },
                "required": ["executed"]
            }),
        ),
        (EXECUTION, json!({ "type": "string", "enum": ["no", "unknown"] })),
        (READ_ERROR, read_error()),
        (CHANGE_ERROR, change_error()),
    ];
    schemas.map(|(name, schema)| (name.to_owned(), schema))
}

fn read_error() -> Value {
    error_object(
        "Why a call has failed, as in the Connect protocol.",
        json!({ "type": "array", "description": "Further values.", "items": {} }),
        &["code", "message"],
    )
}

fn change_error() -> Value {
    error_object(
        "Why a call that may change state has failed, and whether it was executed.",
        json!({
            "type": "array",
            "description": "First whether the request was executed, then further values.",
            "minItems": 1,
            "prefixItems": [{ "$ref": format!("{SCHEMAS}{EXECUTED}") }],
            "items": {},
        }),
        &["code", "message", "details"],
    )
}

/// The schema of an error. The two kinds do not share one by `allOf`, which generators handle less well.
fn error_object(description: &str, details: Value, required: &[&str]) -> Value {
    json!({
        "type": "object",
        "description": description,
        "properties": {
            "code": { "$ref": format!("{SCHEMAS}{CODE}") },
            "message": { "type": "string", "description": "The cause, for people." },
            "details": details,
        },
        "required": required,
    })
}
