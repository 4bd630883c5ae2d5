//! The environment variables of options, and the parsing of the command line with them.
//!
//! A variable has the name of its command and its option, such as `JOBS_STATUS_TIMEOUT`, so it affects no other
//! command. Those of `serve` leave out the command. An option that means the same everywhere, such as `--ca`, declares
//! a shared variable itself.

mod unknown;

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgMatches, Command};
use traitwire::cli::arguments::{print_usage, wants_json};

pub(super) use self::unknown::unknown;
use super::application::variable_prefix;
use super::failure::Failure;
use super::help;
use super::output::{note, report};

/// The options that say how to reach the nodes. They may stand before the command, so that an alias can hold them.
const CONNECTION_OPTIONS: [&str; 5] = ["--endpoints", "--ca", "--cert", "--key", "--token-file"];

/// The values with which a variable leaves a flag off. They are those of [`BoolishValueParser`].
const OFF: [&str; 6] = ["false", "0", "no", "off", "n", "f"];

/// The command line, with a variable for each option.
pub(super) fn command() -> Command {
    help::command().mut_subcommands(|command| add_variables(command, &variable_prefix()))
}

/// Parses the arguments and the variables. Also returns whether failures are to be reported as JSON. If a help text or
/// a usage error was printed instead, returns the exit code.
pub(super) fn parse<T>(
    arguments: &[OsString],
    read: impl FnOnce(&ArgMatches) -> Result<T, clap::Error>,
) -> Result<(T, bool), ExitCode> {
    let mut command = ignore_disabled_flags(command());
    let arguments = &with_leading_options_moved(&command, arguments);
    let in_effect = in_effect(&command, arguments);
    let json = wants_json(arguments) || in_effect.iter().any(|(option, _)| option == "--json");
    let arguments = with_trimmed_variables(&command, arguments, &in_effect);
    let matches = command.try_get_matches_from_mut(arguments);
    match matches.and_then(|matches| read(&matches).map_err(|error| error.format(&mut command))) {
        Ok(cli) => refuse_empty(&in_effect).map(|()| (cli, json)).map_err(|failure| report(failure, json)),
        Err(error) => {
            let code = print_usage(&error, json);
            if error.use_stderr() && !json {
                name_variables(&error.to_string(), &in_effect);
            }
            Err(code)
        }
    }
}

fn add_variables(command: Command, parent: &str) -> Command {
    let prefix = match command.get_name() {
        "serve" => parent.to_owned(),
        name => join(parent, name),
    };
    command.mut_args(|option| add_variable(option, &prefix)).mut_subcommands(|command| add_variables(command, &prefix))
}

fn add_variable(option: Arg, prefix: &str) -> Arg {
    let has_choices = option.get_action().takes_values() && !option.get_possible_values().is_empty();
    let option = option.ignore_case(has_choices);
    let Some(long) = option.get_long() else { return option };
    let variable = match option.get_env().map(|shared| shared.to_string_lossy()) {
        Some(shared) => shared.replacen("TRAITWIRE", &variable_prefix(), 1),
        None => join(prefix, long),
    };
    // A value may contain a password.
    let option = option.env(variable).hide_env_values(true);
    if is_flag(&option) { option.value_parser(BoolishValueParser::new()) } else { option }
}

fn join(prefix: &str, name: &str) -> String {
    format!("{prefix}_{}", name.to_uppercase().replace(['-', '.'], "_"))
}

fn is_flag(option: &Arg) -> bool {
    matches!(option.get_action(), ArgAction::SetTrue)
}

/// Ignores the variables that leave a flag off. For clap the flag would be present, so that `TRAITWIRE_INSECURE=false`
/// would conflict with `--cert`.
fn ignore_disabled_flags(command: Command) -> Command {
    command.mut_subcommands(ignore_disabled_flags).mut_args(|option| {
        let value = option.get_env().and_then(value_of);
        let is_off = value.is_some_and(|value| OFF.iter().any(|off| value.eq_ignore_ascii_case(off)));
        if is_flag(&option) && is_off { option.env(None) } else { option }
    })
}

/// Refuses an empty variable, which is usually a mistake in a script. As a prefix it would give a token all keys, and
/// ignoring it would let a command go on without its fence or its peers.
fn refuse_empty(in_effect: &[(String, OsString)]) -> Result<(), Failure> {
    match in_effect.iter().find(|(_, variable)| value_of(variable).is_some_and(|value| value.is_empty())) {
        Some((option, variable)) => {
            Err(Failure::usage(format!("{} is empty: give it a value for {option}, or unset it", variable.display())))
        }
        None => Ok(()),
    }
}

/// The value of a variable, without the carriage return that a shell leaves if its file has CRLF line ends.
fn value_of(variable: &OsStr) -> Option<OsString> {
    without_carriage_return(variable).map(OsString::from).or_else(|| std::env::var_os(variable))
}

/// `None` unless the variable ends with a carriage return.
fn without_carriage_return(variable: &OsStr) -> Option<String> {
    std::env::var(variable).ok()?.strip_suffix('\r').map(str::to_owned)
}

/// Adds an option for each variable with a carriage return. clap reads variables itself, and options take precedence.
fn with_trimmed_variables(
    mut command: &Command,
    arguments: &[OsString],
    in_effect: &[(String, OsString)],
) -> Vec<OsString> {
    let mut names = arguments.len().min(1);
    while let Some(inner) = arguments.get(names).and_then(|name| command.find_subcommand(name)) {
        (command, names) = (inner, names + 1);
    }
    let options = in_effect.iter().filter_map(|(long, variable)| {
        let value = without_carriage_return(variable)?;
        let sets_flag = command.get_arguments().any(|option| is_flag(option) && option.get_env() == Some(variable))
            && BoolishValueParser::new().parse_ref(command, None, value.as_ref()).is_ok_and(|is_on| is_on);
        Some(OsString::from(if sets_flag { long.clone() } else { format!("{long}={value}") }))
    });
    arguments[..names].iter().cloned().chain(options).chain(arguments[names..].iter().cloned()).collect()
}

/// Moves the [`CONNECTION_OPTIONS`] that stand before the names of a command behind them.
fn with_leading_options_moved(mut command: &Command, arguments: &[OsString]) -> Vec<OsString> {
    let mut rest = arguments.iter();
    let (mut names, mut options): (Vec<_>, _) = (rest.next().into_iter().collect(), Vec::new());
    while let Some(word) = rest.as_slice().first().filter(|_| command.has_subcommands()) {
        let text = word.to_string_lossy();
        if let Some(inner) = command.find_subcommand(word) {
            command = inner;
            names.extend(rest.next());
        } else if text.split('=').next().is_some_and(|name| CONNECTION_OPTIONS.contains(&name)) {
            options.extend(rest.by_ref().take(if text.contains('=') { 1 } else { 2 }));
        } else {
            return arguments.to_vec();
        }
    }
    names.into_iter().chain(options).chain(rest).cloned().collect()
}

/// The options of the selected command that have their values from the environment, each with its variable.
fn in_effect(mut command: &Command, arguments: &[OsString]) -> Vec<(String, OsString)> {
    let own = arguments.iter().skip(1).take_while(|argument| *argument != "--");
    for name in own.clone() {
        command = command.find_subcommand(name).unwrap_or(command);
    }
    let from_environment = |option: &Arg| {
        let (long, variable) = (format!("--{}", option.get_long()?), option.get_env()?);
        let is_given = own.clone().any(|argument| argument.to_string_lossy().split('=').next() == Some(&long));
        (!is_given && std::env::var_os(variable).is_some()).then(|| (long, variable.to_owned()))
    };
    command.get_arguments().filter_map(from_environment).collect()
}

/// Says where the options in a usage error come from, if the user has not typed them.
fn name_variables(error: &str, in_effect: &[(String, OsString)]) {
    let problem = error.split("Usage:").next().unwrap_or_default();
    for (option, variable) in in_effect {
        if problem.split([' ', '\'', '\n']).any(|word| word == option) {
            note(format_args!("{option} is set by the environment variable {}.", variable.display()));
        }
    }
}
