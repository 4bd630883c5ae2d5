//! Errors in documents: the codes with their HTTP statuses, and examples.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{Catalogue, Code, MethodDescriptor};

/// A code, and what it means in responses with one status.
pub(crate) struct ErrorCode {
    pub(crate) name: &'static str,
    pub(crate) docs: &'static str,
}

/// The errors for a body that the server rejects before it calls a method.
const BODY_CODES: [(Code, u16, &str); 4] = [
    (Code::DeadlineExceeded, 408, "The body took too long to arrive."),
    (Code::ResourceExhausted, 413, "The body is larger than the server accepts."),
    (Code::InvalidArgument, 415, "The type of the body is not JSON."),
    (Code::Unimplemented, 415, "The body is compressed."),
];

/// What all errors have in common, for people.
pub(crate) const ERROR_DOCS: &str = "\
A failed call returns `{\"code\": ..., \"message\": ..., \"details\": [...]}`. If the method may change state, the \
first of the details says whether the request was executed: `{\"executed\": \"no\"}` guarantees that it has no \
effect, `{\"executed\": \"unknown\"}` means that it may have one. An error of the method's own is in the details, as \
`{\"error\": ...}`. The code is `failed_precondition` then, unless the type of that error chooses another one. \
Each detail also has the keys `type` and `value` of the Connect protocol, which the examples leave out.";

/// The codes of the method's own error, if its type lists them.
pub(crate) fn error_codes(method: &MethodDescriptor) -> Option<Vec<&'static str>> {
    let codes = (method.error?.codes)();
    if codes.is_empty() {
        return None;
    }
    Some(codes.iter().map(|code| code.as_str()).collect())
}

/// Names the codes of the method's own error for people, in Markdown, if its type lists them.
pub(crate) fn code_note(method: &MethodDescriptor) -> Option<String> {
    error_codes(method).map(|codes| format!("Sent with the code `{}`.", codes.join("` or `")))
}

/// An example of an error in JSON. For a method that may change state, it says whether the request was executed.
pub(crate) fn example_error(code: &str, message: &str, is_read_only: bool) -> Value {
    let mut error = json!({ "code": code, "message": message });
    if !is_read_only {
        error["details"] = json!([{ "executed": if code == "invalid_argument" { "no" } else { "unknown" } }]);
    }
    error
}

impl Catalogue {
    /// What callers receive if `method` fails with an error of its own: an example for each code that the type of the
    /// error chooses. Empty if the method has no error type of its own.
    pub(crate) fn own_errors(&self, method: &MethodDescriptor) -> Vec<Value> {
        let mut variants = self.own_error_variants(method);
        // If the type lists no codes, the first example stands for all.
        if error_codes(method).is_none() {
            variants.truncate(1);
        }
        let mut by_code = BTreeMap::new();
        for response in variants {
            by_code.entry(response["code"].to_string()).or_insert(response);
        }
        by_code.into_values().collect()
    }

    /// The same with an example for each variant of the error.
    pub(crate) fn own_error_variants(&self, method: &MethodDescriptor) -> Vec<Value> {
        let Some(error) = method.error else { return Vec::new() };
        let Some(message) = &self.messages(method).error else { return Vec::new() };
        let codes = error_codes(method);
        let mut responses = Vec::new();
        for value in self.examples(&message.document) {
            // The error type itself turns the example value into the response that a server would send.
            let Some(response) = (error.response)(method, &value) else { continue };
            let Some(code) = response["code"].as_str() else { continue };
            // A variant that wraps a failed call has no code of its own, but takes that of the error inside.
            if codes.as_ref().is_none_or(|codes| codes.contains(&code)) {
                responses.push(response);
            }
        }
        if responses.is_empty() {
            responses.push(self.example_own_error(method, &message.document));
        }
        responses
    }

    /// A made-up `failed_precondition` response with an example of the type `document` in its details. It is the
    /// fallback if the error type produces no response to show.
    fn example_own_error(&self, method: &MethodDescriptor, document: &str) -> Value {
        let code = Code::FailedPrecondition.as_str();
        let mut whole = example_error(code, "the method has returned an error of its own", method.is_read_only());
        let detail = json!({ "error": self.example(document) });
        match &mut whole["details"] {
            Value::Array(details) => details.push(detail),
            details => *details = json!([detail]),
        }
        whole
    }
}

/// All codes, grouped by HTTP status. Some appear again under the status with which a server rejects the body of a
/// request, such as `resource_exhausted` under 413.
pub(crate) fn by_status() -> Vec<(u16, Vec<ErrorCode>)> {
    let codes = Code::ALL.iter().map(|code| (*code, code.http_status(), code.description()));
    let mut groups = BTreeMap::<u16, Vec<ErrorCode>>::new();
    for (code, status, docs) in codes.chain(BODY_CODES) {
        groups.entry(status).or_default().push(ErrorCode { name: code.as_str(), docs });
    }
    groups.into_iter().collect()
}
