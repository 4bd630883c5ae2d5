//! The command line as a whole, with its help.
//!
//! The text of `--help` stands with each command and option. What concerns the whole is in a `Manual`.
//!
//! | file | its job |
//! |---|---|
//! | `built_in`, `examples.txt` | the manual of the commands that every node has |
//! | `describe` | gives each command its headings, summaries and examples, for the terminal and the man pages |
//! | `terminal` | lays out `-h` and `--help` |
//! | `check` | finds the mistakes of a manual, for tests |

mod built_in;
#[cfg(any(test, feature = "testing"))]
pub mod check;
mod describe;
mod terminal;

use clap::builder::StyledStr;
use clap::{Arg, Command, Subcommand};

pub(super) use self::terminal::{Detail, for_terminal};
use super::application::{YIELDING_COMMANDS, application, variable_prefix};
use crate::program_name::{DEFAULT_NAME, program_name};

/// The whole command line: the built-in commands and those of the application, with their help. The options do not
/// have their environment variables yet; `variables::command` adds those.
pub(super) fn command() -> Command {
    let application = application();
    let built_in = with_name(super::Command::augment_subcommands(Command::new(program_name())));
    let built_in = built_in.mut_subcommands(|command| {
        let name = application.name_of(command.get_name()).to_owned();
        command.name(name)
    });
    // The application's own options join the commands that start nodes.
    let built_in = application.add_settings(built_in);
    let all = (application.add_commands)(built_in).mut_subcommands(with_extras);
    // Without `long_about(None)`, `--help` would open with the doc comment of the type of the own commands.
    all.version(super::version::version_text())
        .about(application.about.clone())
        .long_about(None)
        .subcommand_required(true)
        .arg_required_else_help(true)
}

/// Adds what the manuals say. Parsing needs none of it, so only a command that shows the help pays for it.
pub(super) fn with_manuals(command: Command) -> Command {
    describe::describe_program(command)
}

/// A text that was written for `traitwire`, with the name of this binary.
pub(super) fn with_program_name(text: &str) -> String {
    text.replace(DEFAULT_NAME, program_name()).replace(&DEFAULT_NAME.to_uppercase(), &variable_prefix())
}

/// The same for a text with command lines, which also get the names that the commands have in this binary.
fn named_with_commands(text: &str) -> String {
    let mut text = text.to_owned();
    for (usual, _) in YIELDING_COMMANDS {
        let written = format!("{DEFAULT_NAME} {usual} ");
        if text.contains(&written) {
            text = text.replace(&written, &format!("{DEFAULT_NAME} {} ", application().name_of(usual)));
        }
    }
    with_program_name(&text)
}

/// Puts the name of this binary into the help of a command, its subcommands and its options.
fn with_name(mut command: Command) -> Command {
    if program_name() == DEFAULT_NAME {
        return command;
    }
    if let Some(about) = command.get_about().map(named_styled) {
        command = command.about(about);
    }
    if let Some(long_about) = command.get_long_about().map(named_styled) {
        command = command.long_about(long_about);
    }
    command.mut_subcommands(with_name).mut_args(option_with_name)
}

/// Puts the name of this binary into the help of an option, and into defaults such as `./traitwire-data`.
fn option_with_name(mut option: Arg) -> Arg {
    if let Some(help) = option.get_help().map(named_styled) {
        option = option.help(help);
    }
    if let Some(long_help) = option.get_long_help().map(named_styled) {
        option = option.long_help(long_help);
    }
    let defaults: Vec<_> =
        option.get_default_values().iter().map(|value| with_program_name(&value.to_string_lossy())).collect();
    option.default_values(defaults)
}

fn named_styled(text: &StyledStr) -> StyledStr {
    StyledStr::from(with_program_name(&text.to_string()))
}

/// Adjusts the help to the application's `Extras`: `--endpoints` mentions other kinds of servers if it accepts any, and
/// `--read` and `--write` of `token add` are hidden unless it has keys.
fn with_extras(command: Command) -> Command {
    let extras = &application().extras;
    command.mut_subcommands(with_extras).mut_args(|option| match (option.get_id().as_str(), &extras.foreign) {
        // `urls` is the id of `--endpoints`, and `foreign` describes the other kind of server.
        ("urls", Some(foreign)) => {
            let help = format!("{}. {}", option.get_help().map(ToString::to_string).unwrap_or_default(), foreign.help);
            option.help(help)
        }
        ("read_prefixes" | "write_prefixes", _) => option.hide(extras.key_permissions.is_none()),
        _ => option,
    })
}
