//! The command line. Each command has a file.

#![deny(clippy::disallowed_macros)]

mod arguments;
mod backup;
mod bench;
mod call;
mod cert;
mod child;
mod cluster;
mod credentials;
mod debug;
mod demo;
mod files;
mod generate;
mod kv;
mod lock;
mod logging;
mod member;
mod restore;
mod serve;
mod signals;
mod status;
mod token;
mod variables;
mod version;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use traitwire::cli::{SchemaCommand, failure, fetch, http, output};
use traitwire_kv::index::SERVICES;

use self::failure::Failure;

/// A replicated key-value store and lock over JSON and HTTP
///
/// Every option has an environment variable, which the help of its command names: TRAITWIRE_KV_PUT_TIMEOUT is --timeout
/// of `kv put`. Commands share only TRAITWIRE_ENDPOINTS, TRAITWIRE_CA, TRAITWIRE_CERT, TRAITWIRE_KEY,
/// TRAITWIRE_TOKEN_FILE and TRAITWIRE_TOKENS. An option on the command line overrides its variable, and an empty
/// variable is an error. Flags take true or false.
///
/// --endpoints, --ca, --cert, --key and --token-file may also stand before the command.
#[derive(Parser)]
#[command(name = "traitwire", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// The commands. Their help texts stand with their arguments, because clap shows only one of the two places.
#[derive(Subcommand)]
enum Command {
    Serve(serve::Serve),
    Cluster(cluster::Cluster),
    Status(status::Status),
    #[command(subcommand)]
    Kv(kv::Kv),
    #[command(subcommand)]
    Lease(kv::Lease),
    #[command(subcommand)]
    Member(member::Member),
    Lock(lock::LockCommand),
    Call(call::Call),
    Schema(SchemaCommand),
    #[command(subcommand)]
    Bench(bench::Bench),
    Backup(backup::Backup),
    Restore(restore::Restore),
    #[command(subcommand)]
    Cert(cert::Cert),
    #[command(subcommand)]
    Token(token::Token),
    #[command(subcommand)]
    Debug(debug::Debug),
    #[command(subcommand)]
    Generate(generate::Generate),
    Version(version::Version),
    /// Try everything in a few seconds: a cluster, reads and writes, a killed leader, and the lock.
    ///
    /// The three nodes are processes on this machine. They keep their data in a temporary folder, which is removed at
    /// the end.
    ///
    /// Exit codes: 0 all steps succeeded; 1 a step failed; 2 wrong usage.
    Demo,
}

/// Runs the command that the arguments name.
pub(crate) fn run() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    let (cli, json) = match variables::parse(&arguments) {
        Ok(parsed) => parsed,
        Err(code) => return code,
    };
    logging::start(match &cli.command {
        Command::Serve(command) => command.options.log,
        Command::Cluster(command) => command.node.log,
        _ => logging::LogOptions::default(),
    });
    let is_node = matches!(cli.command, Command::Serve(_));
    for unknown in variables::unknown().iter().filter(|unknown| is_node || unknown.meant.is_some()) {
        tracing::warn!("{unknown}");
    }
    // A single thread is faster: a call takes less time than waking another thread for it (see `bench rpc`).
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            return output::report(Failure::new(format_args!("cannot start: {error}")), json);
        }
    };
    let result = runtime.block_on(async {
        let code = match cli.command {
            Command::Serve(command) => command.run().await,
            Command::Cluster(command) => command.run().await,
            Command::Status(command) => command.run().await,
            Command::Kv(command) => command.run().await,
            Command::Lease(command) => command.run().await,
            Command::Member(command) => command.run().await,
            Command::Lock(command) => command.run().await,
            Command::Call(command) => command.run().await,
            Command::Schema(command) => return Ok(command.run(SERVICES, env!("CARGO_PKG_VERSION"))),
            Command::Bench(command) => signals::or_signal(command.run()).await,
            Command::Backup(command) => signals::or_signal(command.run()).await,
            Command::Restore(command) => command.run(),
            Command::Cert(command) => command.run(),
            Command::Token(command) => command.run(),
            Command::Debug(command) => command.run(),
            Command::Generate(command) => command.run(),
            Command::Version(command) => command.run(),
            Command::Demo => signals::or_signal(demo::run()).await,
        };
        code.map(ExitCode::from)
    });
    result.unwrap_or_else(|failure| output::report(failure, json))
}
