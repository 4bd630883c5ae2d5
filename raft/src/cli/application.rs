//! What the commands know of the application that they belong to.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read};
use std::path::Path;
use std::sync::OnceLock;

use clap::{Arg, ArgMatches, Command, Subcommand};
use traitwire::ServiceDescriptor;

use super::extras::{Extras, Started};
use super::failure::Failure;
use super::manual::Manual;
use crate::backup::{BackupError, Recovered};
use crate::program_name::{self, program_name};
use crate::rsm::{DynMachine, NodeConfig};
use crate::services::rsm::VersionInfo;

/// The built-in commands that are younger than some applications. Each has a second name, which it takes if the
/// application has a command with the first.
pub(super) const YIELDING_COMMANDS: [(&str, &str); 5] = [
    ("state", "node-state"),
    ("log", "node-log"),
    ("replay", "node-replay"),
    ("method", "node-method"),
    ("recover", "node-recover"),
];

static APPLICATION: OnceLock<Application> = OnceLock::new();

/// The values of the application's settings.
static SETTINGS: OnceLock<BTreeMap<&str, String>> = OnceLock::new();

/// The description of an application. A process has one.
pub(super) struct Application {
    pub(super) version: &'static str,
    pub(super) about: String,
    /// The crates of its services and its state, whose lines are logged like those of Traitwire.
    pub(super) crates: Vec<&'static str>,
    /// The services of the application, without those that every node has.
    pub(super) services: Vec<&'static ServiceDescriptor>,
    /// The name and the help of each setting.
    pub(super) settings: Vec<(&'static str, &'static str)>,
    /// The paths of the application's own web pages.
    pub(super) pages: Vec<&'static str>,
    /// Adds the commands of the application.
    pub(super) add_commands: fn(Command) -> Command,
    /// The groups and examples of those commands, if they are the store's.
    pub(super) manual: Option<&'static Manual>,
    pub(super) extras: Extras,
}

/// What depends on the type of the replicated service.
pub(super) trait Service {
    fn versions(&self) -> Vec<VersionInfo>;

    /// Starts a node, or without a configuration a server that keeps its state in memory.
    fn start(self: Box<Self>, config: Option<NodeConfig>) -> Result<Started, Failure>;

    /// A state machine in its initial state.
    fn new_machine(&self) -> Box<dyn DynMachine>;

    fn recover(&self, data: &Path) -> Result<Recovered, BackupError>;

    /// Checks that the state in a snapshot can be read, and describes its tables.
    fn check_state(&self, state: &mut dyn Read) -> io::Result<crate::rsm::CheckedSnapshot>;
}

impl Default for Application {
    fn default() -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION"),
            about: String::new(),
            crates: Vec::new(),
            services: Vec::new(),
            settings: Vec::new(),
            pages: Vec::new(),
            add_commands: |command| command,
            manual: None,
            extras: Extras::default(),
        }
    }
}

/// The application of this process.
pub(super) fn application() -> &'static Application {
    APPLICATION.get_or_init(Application::default)
}

/// What the application's environment variables begin with: `JOB_QUEUE` for a binary called `job-queue`.
pub(super) fn variable_prefix() -> String {
    program_name().to_uppercase().replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}

/// The value of a [setting](super::Program::setting) of this node, if it has one.
pub fn setting(name: &str) -> Option<&'static str> {
    SETTINGS.get()?.get(name).map(String::as_str)
}

/// The settings as arguments of `serve`.
pub(super) fn settings_as_arguments() -> impl Iterator<Item = OsString> {
    SETTINGS.get().into_iter().flatten().map(|(name, value)| format!("--{name}={value}").into())
}

impl Application {
    /// Makes this the application of the process, unless that has one.
    pub(super) fn install(self, name: String) {
        program_name::set(name, self.version);
        let installed = APPLICATION.get_or_init(|| self);
        program_name::rename_commands(installed.renamed_commands());
    }

    /// Adds the settings to the commands that start nodes.
    pub(super) fn add_settings(&self, command: Command) -> Command {
        command.mut_subcommands(|subcommand| {
            if !starts_nodes(subcommand.get_name()) {
                return subcommand;
            }
            let settings = self.settings.iter().map(|(name, help)| Arg::new(*name).long(*name).help(*help));
            let settings = settings.map(|setting| setting.help_heading("Settings of the application"));
            // A built-in option that has the name of a setting gives way, and gets the prefix `node-`.
            subcommand.mut_args(|option| self.rename_if_taken(option)).args(settings)
        })
    }

    /// Renames a built-in option if a setting has its name.
    fn rename_if_taken(&self, option: Arg) -> Arg {
        let Some(long) = option.get_long() else { return option };
        let name = self.unclaimed_option_name(long);
        option.long(name)
    }

    /// The name of a built-in option of nodes: `threads`, or `node-threads` if the application has a setting called
    /// `threads`. So a setting keeps its name when a later release adds such an option.
    pub(super) fn unclaimed_option_name(&self, name: &str) -> String {
        if self.settings.iter().any(|(setting, _)| *setting == name) { format!("node-{name}") } else { name.to_owned() }
    }

    /// The name that a built-in command has in this binary; see [`YIELDING_COMMANDS`].
    pub(super) fn name_of<'a>(&self, command: &'a str) -> &'a str {
        if YIELDING_COMMANDS.iter().all(|(usual, _)| *usual != command) {
            return command;
        }
        self.renamed_commands().get(command).copied().unwrap_or(command)
    }

    /// The second names that are in use, by the usual ones.
    fn renamed_commands(&self) -> BTreeMap<&'static str, &'static str> {
        let own_commands = (self.add_commands)(Command::new(program_name()));
        YIELDING_COMMANDS.into_iter().filter(|(usual, _)| own_commands.find_subcommand(usual).is_some()).collect()
    }

    /// The usual name of the built-in command that has this name in this binary. `None` for one of the application.
    pub(super) fn built_in_called<'a>(&self, name: &'a str) -> Option<&'a str> {
        let yielding = YIELDING_COMMANDS.iter().find(|(_, second_name)| *second_name == name);
        let usual = yielding.map_or(name, |(usual, _)| usual);
        let is_built_in = super::Command::has_subcommand(usual) && self.name_of(usual) == name;
        if is_built_in { Some(usual) } else { None }
    }

    /// Stores the values of the settings for [`setting`], if the command is one that has them.
    pub(super) fn read_settings(&self, matches: &ArgMatches) {
        let Some((command, matches)) = matches.subcommand() else { return };
        if !starts_nodes(command) {
            return;
        }
        let mut values = BTreeMap::new();
        for (name, _) in &self.settings {
            if let Some(value) = matches.get_one::<String>(name) {
                values.insert(*name, value.clone());
            }
        }
        SETTINGS.get_or_init(|| values);
    }
}

fn starts_nodes(command: &str) -> bool {
    matches!(command, "serve" | "cluster")
}

#[cfg(test)]
mod tests {
    use clap::Args;

    use super::*;
    use crate::cli::serve::NodeOptions;

    #[test]
    fn a_command_of_the_application_keeps_the_name_state() {
        let name_beside = |add_commands| Application { add_commands, ..Application::default() }.name_of("state");
        assert_eq!(name_beside(|program| program.subcommand(Command::new("report"))), "state");
        assert_eq!(name_beside(|program| program.subcommand(Command::new("state"))), "node-state");
        assert_eq!(name_beside(|program| program.subcommand(Command::new("report").alias("state"))), "node-state");
    }

    #[test]
    fn a_built_in_command_is_known_by_the_name_that_it_has() {
        let add_commands = |program: Command| program.subcommand(Command::new("recover"));
        let application = Application { add_commands, ..Application::default() };
        let found =
            ["recover", "node-recover", "log", "node-log", "report"].map(|name| application.built_in_called(name));
        assert_eq!(found, [None, Some("recover"), Some("log"), None, None]);
    }

    #[test]
    fn settings_keep_the_names_of_newer_options() {
        let application = Application { settings: vec![("threads", ""), ("mcp", "")], ..Application::default() };
        let command = Command::new("jobs").subcommand(NodeOptions::augment_args(Command::new("serve")));
        let line = "jobs serve --threads many --mcp url --node-threads 3";
        let matches = application.add_settings(command).try_get_matches_from(line.split(' ')).unwrap();
        let serve = matches.subcommand_matches("serve").unwrap();
        assert_eq!(["threads", "mcp"].map(|name| serve.get_one::<String>(name).unwrap().as_str()), ["many", "url"]);
        assert_eq!(serve.get_one("connection-threads"), Some(&3_u16));
    }
}
