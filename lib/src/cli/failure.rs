//! Failures of commands: their exit codes, and their messages for people and programs.

use std::fmt::Display;

use serde_json::{Map, Value, json};

use crate::{Executed, RpcError};

/// The exit code for wrong usage.
pub const USAGE: u8 = 2;
/// The exit code for a change that may or may not have been applied.
pub const MAYBE: u8 = 5;
/// The exit code for failures without one of their own.
const FAILED: u8 = 1;

/// Why a command failed, and its exit code.
#[derive(Debug)]
pub struct Failure {
    code: u8,
    /// The message; nothing if the exit code says it all.
    report: Option<Report>,
}

/// The two forms of a message.
#[derive(Debug)]
pub(super) struct Report {
    /// The message for people.
    pub(super) message: String,
    /// The error object for programs.
    pub(super) object: Map<String, Value>,
}

impl Failure {
    /// A failure with exit code 1.
    pub fn new(message: impl Display) -> Self {
        Self::with_code(FAILED, message)
    }

    /// Wrong usage, with exit code 2.
    pub fn usage(message: impl Display) -> Self {
        Self::with_code(USAGE, message)
    }

    /// A failure with the exit code `code`. In its error object for programs, `"code"` is a word: `usage` or `failed`.
    pub fn with_code(code: u8, message: impl Display) -> Self {
        let message = message.to_string();
        let name = if code == USAGE { "usage" } else { "failed" };
        let object = json!({ "code": name, "message": message });
        Self { code, report: Some(Report { message, object: object.as_object().cloned().unwrap_or_default() }) }
    }

    /// A failure without a message.
    pub fn silent(code: u8) -> Self {
        Self { code, report: None }
    }

    /// Changes the exit code.
    pub fn with_exit_code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    /// Sets a field of the error object.
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        if let Some(report) = &mut self.report {
            report.object.insert(name.to_owned(), value.into());
        }
        self
    }

    /// A call that failed. If the method's own error has fields, they follow on a second line.
    pub fn rpc(error: &RpcError) -> Self {
        let executed = serde_json::to_value(error.executed()).unwrap_or_default();
        let failure = match error.typed_json().filter(|json| json.starts_with('{')) {
            Some(fields) => Self::new(format_args!("{error}\n{fields}")),
            None => Self::new(error),
        };
        failure.with("code", error.code().as_str()).with("message", error.message()).with("executed", executed)
    }

    /// A call that failed, and was to change something. If it may have done so, the failure says that.
    pub fn write(error: &RpcError) -> Self {
        // An error that the method has chosen is an answer.
        let is_in_doubt = error.executed() == Executed::Unknown && error.typed_error().is_none();
        let mut failure = Self::rpc(error);
        if is_in_doubt && let Some(report) = &mut failure.report {
            report.message += "; the change may or may not have been applied";
            failure.code = MAYBE;
        }
        failure
    }

    /// The exit code, and what is to be reported.
    pub(super) fn into_parts(self) -> (u8, Option<Report>) {
        (self.code, self.report)
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.report.as_ref().map_or("", |report| &report.message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Code;

    #[test]
    fn the_fields_of_a_typed_error_are_shown() {
        let shown = |json: &str| {
            let error = RpcError::new(Code::Aborted, "too few").with_typed_error(json.to_owned()).unwrap();
            Failure::write(&error).to_string()
        };
        assert_eq!(shown(r#"{"Short":{"free":8}}"#), "aborted: too few\n{\"Short\":{\"free\":8}}");
        assert_eq!(shown(r#""Short""#), "aborted: too few");
    }
}
