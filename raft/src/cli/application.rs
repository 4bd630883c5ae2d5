//! What the commands know of the program that they belong to.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read};
use std::path::Path;
use std::sync::OnceLock;

use clap::{Arg, ArgMatches, Command};
use traitwire::ServiceDescriptor;

use super::extras::{Extras, Started};
use crate::backup::{BackupError, NewNode, Reader, Recovered, RestoredNode};
use crate::program_name::{self, program_name};
use crate::rsm::{NodeConfig, OpenError};
use crate::services::rsm::VersionInfo;

static APPLICATION: OnceLock<Application> = OnceLock::new();

/// The values of the application's settings.
static SETTINGS: OnceLock<BTreeMap<&str, String>> = OnceLock::new();

/// The description of a program. A process has one.
pub(super) struct Application {
    pub(super) version: &'static str,
    pub(super) about: String,
    /// The crates of its services and its state, whose lines are logged like those of Traitwire.
    pub(super) crates: Vec<&'static str>,
    /// The services of the application, without those that every node has.
    pub(super) services: Vec<&'static ServiceDescriptor>,
    /// The name and the help of each setting.
    pub(super) settings: Vec<(&'static str, &'static str)>,
    /// Adds the commands of the application.
    pub(super) add_commands: fn(Command) -> Command,
    pub(super) extras: Extras,
}

/// What depends on the type of the replicated service.
pub(super) trait Service {
    fn versions(&self) -> Vec<VersionInfo>;

    /// Starts a node, or without a configuration a server that keeps its state in memory.
    fn start(self: Box<Self>, config: Option<NodeConfig>) -> Result<Started, OpenError>;

    fn restore(&self, data: &Path, from: &mut Reader<&mut dyn Read>, to: &NewNode)
    -> Result<RestoredNode, BackupError>;

    fn recover(&self, data: &Path) -> Result<Recovered, BackupError>;

    /// Checks that the state in a snapshot can be read, and describes its tables.
    fn check_state(&self, state: &mut dyn Read) -> io::Result<Option<crate::rows::TablesHeader>>;
}

impl Default for Application {
    fn default() -> Self {
        let (about, crates, services, settings, extras) = Default::default();
        Self { version: env!("CARGO_PKG_VERSION"), about, crates, services, settings, add_commands: |it| it, extras }
    }
}

/// The program of this process.
pub(super) fn application() -> &'static Application {
    APPLICATION.get_or_init(Application::default)
}

/// What the variables of the program begin with.
pub(super) fn variable_prefix() -> String {
    program_name().to_uppercase().replace(|it: char| !it.is_ascii_alphanumeric(), "_")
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
    /// Makes this the program of the process, unless that has one.
    pub(super) fn install(self, name: String) {
        program_name::set(name, self.version);
        APPLICATION.get_or_init(|| self);
    }

    /// Adds the settings to the commands that start nodes.
    pub(super) fn add_settings(&self, command: Command) -> Command {
        let options = || self.settings.iter().map(|(name, help)| Arg::new(*name).long(*name).help(*help));
        let give_way =
            |option: Arg| option.get_long().map(|long| self.own_option(long)).into_iter().fold(option, Arg::long);
        let add = |command: Command| {
            if starts_nodes(command.get_name()) { command.mut_args(give_way).args(options()) } else { command }
        };
        command.mut_subcommands(add)
    }

    /// The name of a built-in option of nodes. A setting keeps its name when a later release adds such an option.
    pub(super) fn own_option(&self, name: &str) -> String {
        if self.settings.iter().any(|(setting, _)| *setting == name) { format!("node-{name}") } else { name.to_owned() }
    }

    pub(super) fn read_settings(&self, matches: &ArgMatches) {
        let Some((_, matches)) = matches.subcommand().filter(|(name, _)| starts_nodes(name)) else { return };
        let values =
            self.settings.iter().filter_map(|(name, _)| Some((*name, matches.get_one::<String>(name)?.clone())));
        SETTINGS.get_or_init(|| values.collect());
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
