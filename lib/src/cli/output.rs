//! Writes to standard output and standard error. `println!` and its siblings panic if the reader of a pipe has gone or
//! the disk is full. The commands use these functions instead; clippy enforces that.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::process::ExitCode;

use serde_json::json;

use super::failure::Failure;
use crate::log::is_plain;

/// The exit code for a closed pipe, the same that a shell reports for a program that SIGPIPE has ended.
const CLOSED_PIPE: u8 = 128 + 13;

/// Writes a line to standard output, [`escaped`].
pub fn print_line(line: impl Display) -> Result<(), Failure> {
    print_text(escaped(&format!("{line}\n")))
}

/// Escapes control characters other than tabs and line feeds, so that a terminal does not act on them. ESC becomes
/// `\u001b`, as in JSON, so JSON keeps its meaning.
pub fn escaped(text: &str) -> Cow<'_, str> {
    let is_kept = |letter: char| is_plain(letter) || matches!(letter, '\n' | '\t');
    if text.chars().all(is_kept) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_kept(letter) {
            escaped.push(letter);
        } else {
            escaped += &format!("\\u{:04x}", u32::from(letter));
        }
    }
    Cow::Owned(escaped)
}

/// A text for a table with tabs: as it is, or as JSON if it has special characters.
pub fn cell(text: &str) -> String {
    let is_bare = !text.is_empty() && text.chars().all(|letter| is_plain(letter) && letter != '"');
    if is_bare { text.to_owned() } else { json!(text).to_string() }
}

/// Writes text to standard output as it is.
pub fn print_text(text: impl Display) -> Result<(), Failure> {
    // Formatting first makes this a single write, and keeps the lock short.
    print_bytes(text.to_string().as_bytes())
}

/// Writes bytes to standard output.
pub fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| write_failure(&error))
}

/// The failure of a command that cannot write to standard output. If the reader of a pipe has gone, the command ends
/// silently.
pub fn write_failure(error: &io::Error) -> Failure {
    match error.kind() {
        ErrorKind::BrokenPipe => Failure::silent(CLOSED_PIPE),
        _ => Failure::new(format!("cannot write to standard output: {error}")),
    }
}

/// Writes a line to standard error, [`escaped`]. If that fails, the line is lost.
pub fn note(line: impl Display) {
    let _ = io::stderr().lock().write_all(escaped(&format!("{line}\n")).as_bytes());
}

/// Reports a failure, as a JSON object on standard output or as text on standard error, and returns the exit code. A
/// silent failure has only an exit code, so nothing is printed for it.
pub fn report(failure: Failure, json: bool) -> ExitCode {
    let (code, report) = failure.into_parts();
    match report {
        // If standard output cannot be written, only the exit code remains.
        Some(report) if json => {
            let _ = print_line(json!({ "error": report.object }));
        }
        Some(report) => note(format_args!("{}: {}", program_name(), readable(&report.message))),
        None => {}
    }
    ExitCode::from(code)
}

/// The name under which this program was started.
pub(super) fn program_name() -> String {
    let path = std::env::args_os().next().unwrap_or_default();
    Path::new(&path).file_name().map_or_else(|| "error".to_owned(), |name| name.to_string_lossy().into_owned())
}

/// Shortens what the HTTP client reports if it cannot reach a server, which names each layer that was involved.
///
/// `error sending request for url (http://a/get): client error (Connect): tcp connect error: refused` becomes
/// `cannot reach http://a: refused`.
pub fn readable(message: &str) -> String {
    const BEGIN: &str = "error sending request for url (";
    let mut parts = message.split(BEGIN);
    let mut readable = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let Some((url, reason)) = part.split_once("): ") else {
            readable += BEGIN;
            readable += part;
            continue;
        };
        let server = url.rsplit_once('/').map_or(url, |(server, _method)| server);
        let reason = reason.trim_start_matches("client error (Connect): ").trim_start_matches("tcp connect error: ");
        readable += &format!("cannot reach {server}: {reason}");
    }
    readable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_cannot_be_reached_is_named_with_the_cause() {
        let error = |port| {
            format!(
                "unavailable: error sending request for url (http://a:{port}/rsm.query): client error (Connect): \
                 tcp connect error: Connection refused (os error 111)"
            )
        };
        let short = |port| format!("unavailable: cannot reach http://a:{port}: Connection refused (os error 111)");
        assert_eq!(readable(&error(1)), short(1));
        assert_eq!(readable(&format!("{}\n{}", error(1), error(2))), format!("{}\n{}", short(1), short(2)));
        for other in ["", "no answer in time", "error sending request for url (cut off"] {
            assert_eq!(readable(other), other);
        }
    }
}
