//! The parsing of command lines, and the parsers for values that several commands take.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use reqwest::Url;

use super::failure::{Failure, USAGE};
use super::output::{report, write_failure};
use crate::log::Excerpt;

/// Parses the arguments of a program, the first of which is its name. If clap has printed a help text or a usage error
/// instead, returns the exit code.
pub fn parse<CommandLine: Parser>(arguments: &[OsString]) -> Result<CommandLine, ExitCode> {
    CommandLine::try_parse_from(arguments).map_err(|message| print_usage(&message, wants_json(arguments)))
}

/// Prints a help text or a usage error, and returns the exit code.
pub fn print_usage(message: &clap::Error, json: bool) -> ExitCode {
    if message.use_stderr() && json {
        return report(Failure::usage(message.render().to_string().trim_end()), true);
    }
    match message.print() {
        Err(error) if !message.use_stderr() => report(write_failure(&error), json),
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
    match text.parse::<Url>() {
        Ok(url) if url.has_host() => Ok(text.to_owned()),
        Ok(_) => Err(format!("`{}` is not a valid server URL: {EXPECTED}", Excerpt(text))),
        Err(error) => Err(format!("`{}` is not a valid server URL: {error}; {EXPECTED}", Excerpt(text))),
    }
}

/// Parses a time. Without a unit it is in seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    let not_valid = || {
        format!(
            "`{}` is not a valid time: write seconds, such as 5 or 0.5, or add a unit, as in 500ms or 2m",
            Excerpt(text)
        )
    };
    let (number, unit_s) = if let Some(number) = text.strip_suffix("ms") {
        (number, 0.001)
    } else if let Some(number) = text.strip_suffix('m') {
        (number, 60.0)
    } else {
        (text.strip_suffix('s').unwrap_or(text), 1.0)
    };
    if !number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return Err(not_valid());
    }
    let seconds = number.parse::<f64>().map_err(|_| not_valid())? * unit_s;
    match Duration::try_from_secs_f64(seconds) {
        Ok(Duration::ZERO) => Err("the time must be greater than 0".to_owned()),
        Ok(time) => Ok(time),
        // A duration that is too long to represent counts as unlimited.
        Err(_) if seconds >= 0.0 => Ok(Duration::MAX),
        Err(_) => Err(not_valid()),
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

    #[test]
    fn times_have_units() {
        let ms = Duration::from_millis;
        for (text, time) in
            [("5", ms(5_000)), ("0.5", ms(500)), ("7s", ms(7_000)), ("20ms", ms(20)), ("2m", ms(120_000))]
        {
            assert_eq!(seconds(text), Ok(time), "{text}");
        }
        assert_eq!(seconds(&"9".repeat(400)), Ok(Duration::MAX));
        for text in ["", "0", "0ms", "-1", "+1", "1h", "s", "ms", "1e3", "inf", "NaN", "1.2.3", " 1"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
