//! The parsing of command lines, and the parser for the URL of a server.

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use clap::builder::TypedValueParser;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, Parser};
use reqwest::Url;

use super::failure::{Failure, USAGE};
use super::output::{report, write_failure};
use crate::log::{Excerpt, without_password};

/// Parses the arguments of a program, the first of which is its name. If clap has printed a help text or a usage error
/// instead, returns the exit code.
pub fn parse<CommandLine: Parser>(arguments: &[OsString]) -> Result<CommandLine, ExitCode> {
    CommandLine::try_parse_from(arguments).map_err(|message| print_usage(&message, wants_json(arguments)))
}

/// Prints a help text or a usage error, and returns the exit code. With `json`, an error is printed as a JSON object.
pub fn print_usage(message: &clap::Error, json: bool) -> ExitCode {
    // clap treats a help text as an error too, but prints it to standard output.
    let is_help = !message.use_stderr();
    if json && !is_help {
        return report(Failure::usage(message.render().to_string().trim_end()), true);
    }
    match message.print() {
        // A help text that cannot be written is a failure. A usage error keeps its exit code either way.
        Err(error) if is_help => report(write_failure(&error), json),
        _ => ExitCode::from(u8::try_from(message.exit_code()).unwrap_or(USAGE)),
    }
}

/// Whether the command prints JSON. Its failures are JSON too then, even if the arguments cannot be parsed.
pub fn wants_json(arguments: &[OsString]) -> bool {
    let own: Vec<_> = arguments.iter().take_while(|argument| *argument != "--").collect();
    own.iter().any(|argument| *argument == "--json" || *argument == "--format=json")
        || own.windows(2).any(|pair| pair[0] == "--format" && pair[1] == "json")
}

/// Checks the URL of a server.
pub(super) fn server_url(text: &str) -> Result<String, String> {
    const EXPECTED: &str = "write a URL such as http://127.0.0.1:7101";
    let shown = without_password(text);
    match text.parse::<Url>() {
        Ok(url) if url.has_host() => Ok(text.to_owned()),
        Ok(_) => Err(format!("`{}` is not a valid server URL: {EXPECTED}", Excerpt(&shown))),
        Err(error) => Err(format!("`{}` is not a valid server URL: {error}; {EXPECTED}", Excerpt(&shown))),
    }
}

/// Wraps the parser of a URL. Clap quotes a value that is refused, which must not show a password.
#[derive(Clone, Debug)]
pub struct HidingPassword<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for HidingPassword<P> {
    type Value = P::Value;

    fn parse_ref(&self, command: &Command, argument: Option<&Arg>, value: &OsStr) -> Result<P::Value, clap::Error> {
        self.0.parse_ref(command, argument, value).map_err(|mut error| {
            let shown = without_password(&value.to_string_lossy());
            error.insert(ContextKind::InvalidValue, ContextValue::String(shown));
            error
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_urls_are_reported_with_an_example() {
        for text in ["http://127.0.0.1:7101", "https://greeter.example/api"] {
            assert_eq!(server_url(text).as_deref(), Ok(text));
        }
        for text in ["", "127.0.0.1:7101", "localhost:7101", "http://", "http://h:99999"] {
            let error = server_url(text).expect_err(text);
            assert!(
                error.starts_with(&format!("`{text}` is not")) && error.contains("http://127.0.0.1:7101"),
                "{error}"
            );
        }
    }
}
