//! `--key` where the key of a row was meant. clap would ask for a certificate.

use std::ffi::OsString;
use std::path::Path;

use clap::Command;
use traitwire::log::Excerpt;

use super::words;
use crate::cli::failure::Failure;

/// Explains `--key VALUE` without `--cert`, if the command has an argument `KEY` and the value is not a file.
pub(super) fn mistaken_key(command: &Command, arguments: &[OsString]) -> Option<Failure> {
    let has_key = command
        .get_positionals()
        .any(|argument| argument.get_value_names().is_some_and(|names| names.iter().any(|name| name == "KEY")));
    if !has_key || value_of("--cert", arguments).is_some() {
        return None;
    }
    let value = value_of("--key", arguments)?;
    if Path::new(&value).is_file() {
        return None;
    }
    Some(Failure::usage(format!(
        "--key is the file with the private key of a certificate. If `{}` is the KEY of this command, write it \
         without --key",
        Excerpt(&value)
    )))
}

fn value_of(option: &str, arguments: &[OsString]) -> Option<String> {
    let mut words = words(arguments).map(|word| word.to_string_lossy());
    let word = words.find(|word| super::option_name(word) == option)?;
    match word.split_once('=') {
        Some((_, value)) => Some(value.to_owned()),
        None => words.next().map(String::from),
    }
}
