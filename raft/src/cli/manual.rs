//! What the help says beyond the doc comments of commands and options. Nothing here is part of the API.
//!
//! A manual names a command by its *path*, such as `member add`. Where it says `member`, it means the subcommands too.

use clap::Arg;

/// The title of the first group of commands.
pub const GET_STARTED: &str = "Get started";
/// The title of the last one.
pub const OTHER_COMMANDS: &str = "Other commands";

/// The title under which the usual options of a command stand, before all headings.
pub const USUAL: &str = "Options";

/// The groups, headings, summaries and examples of some commands.
#[derive(Debug)]
pub struct Manual {
    /// The list of commands, in its order.
    pub groups: &'static [Group],
    /// The headings of options, in their order. An option without one is a usual one.
    pub headings: &'static [Heading],
    /// The line in `-h` for whatever has no short beginning in `--help`. The key is the path of a command, which an
    /// argument may follow: `state get`, `serve --peers` or `restore FILE`.
    pub summaries: &'static [(&'static str, &'static str)],
    /// A line `[PATH]` for each command, and then its examples.
    pub examples: &'static str,
}

/// A part of the list of commands.
#[derive(Debug)]
pub struct Group {
    pub title: &'static str,
    /// Their paths.
    pub commands: &'static [&'static str],
}

/// A part of the options of some commands.
#[derive(Debug)]
pub struct Heading {
    pub title: &'static str,
    /// Their paths.
    pub commands: &'static [&'static str],
    /// Their long names, in their order.
    pub options: &'static [&'static str],
    /// Whether `-h` leaves these options to `--help`.
    pub is_rare: bool,
}

impl Manual {
    /// The examples of a command, with their comments.
    pub(super) fn examples_of(&self, path: &str) -> Option<&'static str> {
        let (_, rest) = self.examples.split_once(&format!("[{path}]\n"))?;
        let section = rest.split_once("\n[").map_or(rest, |(section, _)| section);
        Some(section.trim_end())
    }

    pub(super) fn summary_of_command(&self, path: &str) -> Option<&'static str> {
        self.summaries.iter().find(|(key, _)| *key == path).map(|(_, summary)| *summary)
    }

    /// The first summary for this argument of the command, or of a command above it.
    pub(super) fn summary_of_argument(&self, path: &str, argument: &Arg) -> Option<&'static str> {
        let name = key_of(argument);
        let matches = |key: &str| {
            let (command, argument) = key.rsplit_once(' ').unwrap_or(("", key));
            argument == name && is_within(path, command)
        };
        self.summaries.iter().find(|(key, _)| matches(key)).map(|(_, summary)| *summary)
    }
}

/// What a manual calls an argument: `--peers` or `FILE`.
pub(super) fn key_of(argument: &Arg) -> String {
    if let Some(long) = argument.get_long() {
        return format!("--{long}");
    }
    let value_name = argument.get_value_names().and_then(<[_]>::first);
    value_name.map_or_else(|| argument.get_id().as_str().to_uppercase(), ToString::to_string)
}

/// Whether `path` is that of `command`, or of one below it. Every path is within the empty one.
pub(super) fn is_within(path: &str, command: &str) -> bool {
    command.is_empty() || path.strip_prefix(command).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_covers_its_subcommands_and_no_longer_names() {
        assert!(is_within("log", "log") && is_within("member add", "member") && is_within("log", ""));
        assert!(!is_within("logs", "log") && !is_within("member", "member add"));
    }
}
