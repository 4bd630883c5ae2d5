//! The command line: that of every node, and the commands for keys. Each of those has a file.

#![deny(clippy::disallowed_macros)]

mod arguments;
mod bench;
mod demo;
mod help;
mod kv;
mod lock;
mod node;

use std::process::ExitCode;

use clap::Subcommand;
use traitwire::cli::{failure, http, output};
use traitwire_kv::kv_raft::server::KvNode;
use traitwire_kv::services::kv::KvCalls;
use traitwire_kv::state::KvState;
use traitwire_raft::cli::{Failure, Program, backup, child, signals};

// Their help texts stand with their arguments, because clap shows only one of the two places.
#[derive(Subcommand)]
enum Command {
    #[command(subcommand)]
    Kv(kv::Kv),
    #[command(subcommand)]
    Lease(kv::Lease),
    Lock(lock::LockCommand),
    #[command(subcommand)]
    Bench(bench::Bench),
    /// Try everything in a few seconds: a cluster, reads and writes, a killed leader, and the distributed lock.
    ///
    /// The three nodes are processes on this machine. They keep their data in a temporary directory, which is removed
    /// at the end.
    ///
    /// Exit codes: 0 all steps succeeded; 1 a step failed; 2 wrong usage.
    Demo,
}

impl Command {
    /// Runs the command, and returns its exit code.
    async fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Kv(command) => command.run().await,
            Self::Lease(command) => command.run().await,
            Self::Lock(command) => command.run().await,
            Self::Bench(command) => signals::or_signal(command.run()).await,
            Self::Demo => signals::or_signal(demo::run()).await,
        }
    }
}

/// The command line of any replicated service, with the commands and the extras of the store.
fn program() -> Program<KvCalls<KvState>> {
    KvNode::program(KvState::default)
        .name("traitwire")
        .version(env!("CARGO_PKG_VERSION"))
        .about("A replicated key-value store and lock over HTTP/JSON and gRPC")
        .commands(Command::run)
        .manual(&help::MANUAL)
        .extras(node::extras())
}

/// Runs the command that the arguments name.
pub(crate) fn run() -> ExitCode {
    program().run()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clap::Command;

    /// Collects the options that each variable sets.
    fn collect(command: &Command, path: &str, options: &mut BTreeMap<String, Vec<String>>) {
        for option in command.get_arguments().filter(|option| !option.is_positional()) {
            let name = format!("{path}--{}", option.get_long().unwrap());
            let variable = option.get_env().unwrap_or_else(|| panic!("`{name}` has no variable"));
            assert!(option.is_hide_env_values_set(), "the help shows the value of `{name}`");
            assert!(!option.is_hide_env_set(), "the help hides the variable of `{name}`");
            options.entry(variable.display().to_string()).or_default().push(name);
        }
        for command in command.get_subcommands() {
            collect(command, &format!("{path}{} ", command.get_name()), options);
        }
    }

    #[test]
    fn every_command_has_examples_that_parse() {
        assert_eq!(traitwire_raft::cli::help::check::mistakes(&super::program().into_command()), [""; 0]);
    }

    #[test]
    fn every_option_has_a_variable_and_only_the_documented_ones_are_shared() {
        let command = || super::program().into_command();
        command().debug_assert();
        let mut options = BTreeMap::new();
        collect(&command(), "", &mut options);
        assert_eq!(options["TRAITWIRE_DATA"], ["serve --data"]);
        assert_eq!(options["TRAITWIRE_KV_PUT_TIMEOUT"], ["kv put --timeout"]);
        assert!(!options.contains_key("TRAITWIRE_LOCK_TOKEN"), "`lock` sets this one for its command");
        let is_portable = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
        assert!(options.keys().all(|variable| variable.bytes().all(is_portable)), "{options:?}");

        options.retain(|_, options| options.len() > 1);
        let shared = ["CA", "CERT", "ENDPOINTS", "FORWARD_PROXY", "INSECURE", "KEY", "TOKENS", "TOKEN_FILE"]
            .map(|name| format!("TRAITWIRE_{name}"));
        assert!(options.keys().eq(&shared), "{options:?}");
        let help = command().render_long_help().to_string();
        assert!(shared.iter().all(|variable| help.contains(variable)), "{help}");
    }
}
