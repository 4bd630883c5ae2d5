//! The command line as a whole, with the name of the program in its help.

use clap::builder::StyledStr;
use clap::{Arg, Command, Subcommand};

use super::application::{application, variable_prefix};
use crate::program_name::{DEFAULT_NAME, program_name};

const ABOUT_VARIABLES: &str = "Every option has an environment variable, which the help of its command names: \
    TRAITWIRE_STATUS_TIMEOUT is --timeout of `status`. Commands share only TRAITWIRE_ENDPOINTS, TRAITWIRE_CA, \
    TRAITWIRE_CERT, TRAITWIRE_KEY, TRAITWIRE_TOKEN_FILE and TRAITWIRE_TOKENS. An option on the command line overrides \
    its variable, and an empty variable is an error. Flags take true or false.\n\n--endpoints, --ca, --cert, --key and \
    --token-file may also stand before the command.";

/// All commands, without their variables.
pub(super) fn command() -> Command {
    let application = application();
    let built_in = with_name(super::Command::augment_subcommands(Command::new(program_name())));
    let all = (application.add_commands)(application.add_settings(built_in)).mut_subcommands(with_extras);
    all.version(super::version::version_text())
        .about(application.about.clone())
        .long_about(format!("{}\n\n{}", application.about, named(ABOUT_VARIABLES)))
        .subcommand_required(true)
        .arg_required_else_help(true)
}

/// A text that was written for `traitwire`, with the name of this program.
pub(super) fn named(text: &str) -> String {
    text.replace(DEFAULT_NAME, program_name()).replace(&DEFAULT_NAME.to_uppercase(), &variable_prefix())
}

fn with_name(command: Command) -> Command {
    if program_name() == DEFAULT_NAME {
        return command;
    }
    let renamed = |text: Option<&StyledStr>| text.map(|text| StyledStr::from(named(&text.to_string())));
    let [about, long, after] = [command.get_about(), command.get_long_about(), command.get_after_help()].map(renamed);
    let mut command = about.into_iter().fold(command, Command::about);
    command = after.into_iter().fold(long.into_iter().fold(command, Command::long_about), Command::after_help);
    command.mut_subcommands(with_name).mut_args(|option| {
        let [help, long] = [option.get_help(), option.get_long_help()].map(renamed);
        let defaults: Vec<_> = option.get_default_values().iter().map(|it| named(&it.to_string_lossy())).collect();
        long.into_iter().fold(help.into_iter().fold(option, Arg::help), Arg::long_help).default_values(defaults)
    })
}

/// Adjusts the options that depend on what else the program can do.
fn with_extras(command: Command) -> Command {
    let extras = &application().extras;
    command.mut_subcommands(with_extras).mut_args(|option| match (option.get_id().as_str(), &extras.foreign) {
        ("urls", Some(foreign)) => {
            let help = format!("{}. {}", option.get_help().map(ToString::to_string).unwrap_or_default(), foreign.help);
            option.help(help)
        }
        ("read_prefixes" | "write_prefixes", _) => option.hide(extras.key_rights.is_none()),
        _ => option,
    })
}
