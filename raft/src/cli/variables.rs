//! The environment variables of options, and the parsing of the command line with them.
//!
//! A variable has the name of its command and its option, such as `JOBS_STATUS_TIMEOUT`, so it affects no other
//! command. Those of `serve` leave out the command. An option that means the same everywhere, such as `--ca`, declares
//! a shared variable itself.

mod flags;
mod key;
mod slips;
mod unknown;

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use clap::builder::BoolishValueParser;
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command};
use traitwire::cli::arguments::{print_usage, wants_json};

use self::flags::{PlainFlags, is_flag, switch};
use self::key::mistaken_key;
pub(super) use self::slips::slips;
pub(super) use self::unknown::unknown;
use super::application::variable_prefix;
use super::failure::Failure;
use super::help::{self, Detail};
use super::output::{note, report};

/// The options that say how to reach the nodes. They may stand before the command, so that an alias can hold them.
const CONNECTION_OPTIONS: [&str; 5] = ["--endpoints", "--ca", "--cert", "--key", "--token-file"];

/// The ids of renamed options, each with the released name that its variable keeps.
const RENAMED_OPTIONS: [(&str, &str); 1] = [("exported_backup", "from")];

/// An option that has its value from the environment.
struct FromEnvironment {
    /// Its name with the dashes, such as `--timeout`.
    option: String,
    variable: OsString,
}

/// The command line with its whole help, and a variable for each option.
pub(super) fn command() -> Command {
    help::with_manuals(parser())
}

/// The same without what only the help needs.
fn parser() -> Command {
    help::command().mut_subcommands(|command| add_variables(command, &variable_prefix()))
}

/// Parses the arguments and the environment variables, and lets `read` turn the matches into a command. Returns that
/// command, and whether failures are to be reported as JSON. For `--help`, `--version` or a usage error, such as an
/// empty variable, it prints the text and returns the exit code as the error.
pub(super) fn parse<T>(
    arguments: &[OsString],
    read: impl FnOnce(&ArgMatches) -> Result<T, clap::Error>,
) -> Result<(T, bool), ExitCode> {
    let command = parser();
    // `jobs --ca FILE status` becomes `jobs status --ca FILE`.
    let arguments = with_leading_options_moved(&command, arguments);
    let PlainFlags { arguments, disabled } = &PlainFlags::new(selected(&command, &arguments), &arguments);
    let mut command = ignore_disabled_flags(command, disabled);
    // These options get their values from variables.
    let in_effect = in_effect(&command, arguments);
    let json = wants_json(arguments) || in_effect.iter().any(|set| set.option == "--json");
    // This corrects variables that end with a carriage return, by adding options that override them.
    let arguments = with_trimmed_variables(&command, arguments, &in_effect);
    let matches = command.try_get_matches_from_mut(&arguments);
    match matches.and_then(|matches| read(&matches).map_err(|error| error.format(&mut command))) {
        Ok(parsed) => {
            refuse_empty(&in_effect).map_err(|failure| report(failure, json))?;
            Ok((parsed, json))
        }
        Err(error) if is_help(&error) => Err(print_usage(&help_for(&arguments).unwrap_or(error), json)),
        Err(error) => {
            if error.use_stderr()
                && let Some(failure) = mistaken_key(selected(&command, &arguments), &arguments)
            {
                return Err(report(failure, json));
            }
            let code = print_usage(&error, json);
            // clap also returns the version as an error. Only real errors go to standard error.
            if error.use_stderr() && !json {
                name_variables(&error.to_string(), &in_effect);
            }
            Err(code)
        }
    }
}

fn is_help(error: &clap::Error) -> bool {
    matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand)
}

/// The help that the arguments ask for, which clap returns as an error.
fn help_for(arguments: &[OsString]) -> Option<clap::Error> {
    // The first of these decides. Without any, a command is missing, and clap shows the summary.
    let asked = words(arguments).find(|word| ["-h", "--help", "help"].iter().any(|help| word == help));
    let detail = if asked.is_some_and(|word| word != "-h") { Detail::Whole } else { Detail::Summary };
    help::for_terminal(command(), detail).try_get_matches_from(arguments).err().filter(is_help)
}

/// Gives each option of a command and of its subcommands a variable. `parent` is the prefix of the command above, to
/// which each command but `serve` adds its name: `JOBS_STATUS_TIMEOUT`, but `JOBS_LISTEN`.
fn add_variables(command: Command, parent: &str) -> Command {
    let prefix = match command.get_name() {
        "serve" => parent.to_owned(),
        name => join(parent, name),
    };
    command.mut_args(|option| add_variable(option, &prefix)).mut_subcommands(|command| add_variables(command, &prefix))
}

/// Gives a named option its variable, and lets its value be written in the ways that are usual for variables.
/// A flag accepts `yes` or `1`, for example, and a choice may have any case.
fn add_variable(option: Arg, prefix: &str) -> Arg {
    let has_choices = option.get_action().takes_values() && !option.get_possible_values().is_empty();
    let option = option.ignore_case(has_choices);
    // clap would take the moment `-10m` for an option.
    let is_moment = option.get_value_names().is_some_and(|names| names.iter().any(|name| name == "MOMENT"));
    let option = if is_moment { option.allow_hyphen_values(true) } else { option };
    let Some(long) = option.get_long() else { return option };
    let renamed = RENAMED_OPTIONS.iter().find(|(id, _)| option.get_id() == id);
    let long = renamed.map_or(long, |(_, released)| released);
    // An option that declares a shared variable keeps it, with the prefix of this binary.
    let variable = match option.get_env().map(|shared| shared.to_string_lossy()) {
        Some(shared) => shared.replacen("TRAITWIRE", &variable_prefix(), 1),
        None => join(prefix, long),
    };
    // The help does not show the value, which may contain a password.
    let option = option.env(variable).hide_env_values(true);
    if is_flag(&option) { option.value_parser(BoolishValueParser::new()) } else { option }
}

fn join(prefix: &str, name: &str) -> String {
    format!("{prefix}_{}", name.to_uppercase().replace(['-', '.'], "_"))
}

/// Ignores the variables that leave a flag off, and those of the flags that the arguments have `disabled`. For clap the
/// flag would be present, so that `TRAITWIRE_INSECURE=false` would conflict with `--cert`.
fn ignore_disabled_flags(command: Command, disabled: &[String]) -> Command {
    command.mut_subcommands(|command| ignore_disabled_flags(command, disabled)).mut_args(|option| {
        if !is_flag(&option) {
            return option;
        }
        let value = option.get_env().and_then(value_of);
        let is_off = value.is_some_and(|value| switch(&value) == Some(false));
        let is_overridden = disabled.iter().any(|name| option.get_long() == Some(name));
        if is_off || is_overridden { option.env(None) } else { option }
    })
}

/// Refuses an empty variable, which is usually a mistake in a script. Using it is unsafe: `token add` with an empty
/// `--read` allows all keys. So is ignoring it: `serve` would start without its `--peers`.
fn refuse_empty(in_effect: &[FromEnvironment]) -> Result<(), Failure> {
    for FromEnvironment { option, variable } in in_effect {
        if value_of(variable).is_some_and(|value| value.is_empty()) {
            let variable = variable.display();
            return Err(Failure::usage(format!("{variable} is empty: give it a value for {option}, or unset it")));
        }
    }
    Ok(())
}

/// The value of a variable, without the carriage return that a shell leaves if its file has CRLF line ends.
fn value_of(variable: &OsStr) -> Option<OsString> {
    match without_carriage_return(variable) {
        Some(trimmed) => Some(trimmed.into()),
        None => std::env::var_os(variable),
    }
}

/// `None` unless the variable ends with a carriage return.
fn without_carriage_return(variable: &OsStr) -> Option<String> {
    std::env::var(variable).ok()?.strip_suffix('\r').map(str::to_owned)
}

/// Returns the arguments with a further option for each variable that ends with a carriage return, which has the value
/// without it. clap reads variables itself, so only an option, which takes precedence, can correct one.
fn with_trimmed_variables(
    mut command: &Command,
    arguments: &[OsString],
    in_effect: &[FromEnvironment],
) -> Vec<OsString> {
    // The new options go right after the names of the binary and of the command, such as `jobs member add`.
    let mut name_count = arguments.len().min(1);
    while let Some(subcommand) = arguments.get(name_count).and_then(|name| command.find_subcommand(name)) {
        command = subcommand;
        name_count += 1;
    }
    let (names, rest) = arguments.split_at(name_count);
    let mut extended = names.to_vec();
    for FromEnvironment { option, variable } in in_effect {
        let Some(value) = without_carriage_return(variable) else { continue };
        if turns_flag_on(command, variable, &value) {
            extended.push(option.into());
        } else {
            extended.push(format!("{option}={value}").into());
        }
    }
    extended.extend_from_slice(rest);
    extended
}

/// Whether a variable belongs to a flag of the command, and this value means true.
fn turns_flag_on(command: &Command, variable: &OsStr, value: &str) -> bool {
    let is_of_flag = command.get_arguments().any(|option| is_flag(option) && option.get_env() == Some(variable));
    is_of_flag && switch(value.as_ref()) == Some(true)
}

/// Moves the [`CONNECTION_OPTIONS`] that stand before the names of a command behind them: `jobs --ca FILE member list`
/// becomes `jobs member list --ca FILE`.
fn with_leading_options_moved(mut command: &Command, arguments: &[OsString]) -> Vec<OsString> {
    let mut rest = arguments.iter();
    let Some(binary) = rest.next() else { return Vec::new() };
    let mut names = vec![binary];
    let mut options = Vec::new();
    while command.has_subcommands() {
        let Some(word) = rest.next() else { break };
        let text = word.to_string_lossy();
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            names.push(word);
        } else if CONNECTION_OPTIONS.contains(&option_name(&text)) {
            options.push(word);
            if !text.contains('=') {
                // The value is the next word.
                options.extend(rest.next());
            }
        } else if !command.is_subcommand_required_set() {
            // The command has a subcommand only for other uses, as `backup` does, and its own arguments begin here.
            options.push(word);
            break;
        } else {
            // Anything else is left to clap, as it was typed.
            return arguments.to_vec();
        }
    }
    names.into_iter().chain(options).chain(rest).cloned().collect()
}

/// The `--ca` of `--ca=FILE`, or the whole word if it has no `=`.
fn option_name(word: &str) -> &str {
    word.split_once('=').map_or(word, |(name, _)| name)
}

/// The arguments that may be commands or options: neither the name of the binary, nor what follows `--`.
fn words(arguments: &[OsString]) -> impl Iterator<Item = &OsString> {
    arguments.iter().skip(1).take_while(|argument| *argument != "--")
}

/// The innermost command that the arguments name.
fn selected<'a>(mut command: &'a Command, arguments: &[OsString]) -> &'a Command {
    for word in words(arguments) {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        }
    }
    command
}

/// The options of the selected command whose variables are set, and which the arguments do not override.
fn in_effect(command: &Command, arguments: &[OsString]) -> Vec<FromEnvironment> {
    let mut in_effect = Vec::new();
    for argument in selected(command, arguments).get_arguments() {
        let Some(long) = argument.get_long() else { continue };
        let Some(variable) = argument.get_env() else { continue };
        let option = format!("--{long}");
        let mut names = argument.get_all_aliases().unwrap_or_default();
        names.push(long);
        let is_typed = words(arguments).any(|word| {
            option_name(&word.to_string_lossy()).strip_prefix("--").is_some_and(|name| names.contains(&name))
        });
        if !is_typed && std::env::var_os(variable).is_some() {
            in_effect.push(FromEnvironment { option, variable: variable.to_owned() });
        }
    }
    in_effect
}

/// Says where the options in a usage error come from, if the user has not typed them.
fn name_variables(error: &str, in_effect: &[FromEnvironment]) {
    let problem = error.split("Usage:").next().unwrap_or_default();
    for FromEnvironment { option, variable } in in_effect {
        if problem.split([' ', '\'', '\n']).any(|word| word == option) {
            note(format_args!("{option} is set by the environment variable {}.", variable.display()));
        }
    }
}
