//! The command line of a node: [`Program`] makes it from a replicated service.
//!
//! Each command has a file here, except `schema`, which is in `traitwire`. None of them knows the type of the service,
//! so they are compiled once.
//!
//! Every option has an environment variable (`variables`). Commands print through `traitwire::cli::output`, which
//! escapes control characters, and read the files that people write with `traitwire_schema::text`.

#![deny(clippy::disallowed_macros)]

mod application;
mod archive;
#[doc(hidden)]
pub mod arguments;
#[doc(hidden)]
pub mod backup;
mod call;
mod cert;
#[doc(hidden)]
pub mod child;
mod cluster;
mod columns;
mod credentials;
mod debug;
#[doc(hidden)]
pub mod extras;
mod files;
mod generate;
#[doc(hidden)]
pub mod help;
mod log;
mod logging;
#[doc(hidden)]
pub mod manual;
mod member;
mod method;
mod node_order;
mod program;
mod progress;
mod replay;
mod request;
mod restore;
mod round;
mod serve;
#[doc(hidden)]
pub mod signals;
mod state;
mod status;
mod timeout;
mod token;
mod variables;
mod version;

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches, Subcommand};
use futures_util::future::LocalBoxFuture;
pub use traitwire::cli::failure::Failure;
use traitwire::cli::{SchemaCommand, failure, fetch, http, output};
use traitwire_schema::{Catalogue, DocumentInfo};

pub use self::application::setting;
use self::application::{Service, application};
pub use self::arguments::Endpoints;
pub use self::program::Program;
#[doc(hidden)]
pub use self::serve::allocator::has_ample_memory;

// Their help texts stand with their arguments, because clap shows only one of the two places.
#[derive(Subcommand)]
enum Command {
    Serve(serve::Serve),
    Cluster(cluster::Cluster),
    Status(status::Status),
    #[command(subcommand)]
    Member(member::Member),
    #[command(subcommand)]
    State(state::State),
    Call(call::Call),
    Schema(SchemaCommand),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Recover(debug::Recover),
    Log(log::Log),
    Replay(replay::Replay),
    #[command(subcommand)]
    Method(method::Method),
    #[command(subcommand)]
    Cert(cert::Cert),
    #[command(subcommand)]
    Token(token::Token),
    #[command(subcommand)]
    Debug(debug::Debug),
    #[command(subcommand)]
    Generate(generate::Generate),
    Version(version::Version),
}

/// A command of the application, which is ready to run and returns its exit code.
type OwnCommand = LocalBoxFuture<'static, Result<u8, Failure>>;

/// Reads a command of the application.
type ReadOwnCommand = Box<dyn FnOnce(&ArgMatches) -> Result<OwnCommand, clap::Error>>;

/// The command that the user has typed.
enum Chosen {
    BuiltIn(Box<Command>),
    Own(OwnCommand),
}

impl Chosen {
    fn is_node(&self) -> bool {
        matches!(self.built_in(), Some(Command::Serve(_)))
    }

    /// Reads the command that the user has chosen: a built-in one, or one of the application, which `read_own` parses.
    /// For `serve` and `cluster`, this also stores the values of the application's settings.
    fn read(matches: &ArgMatches, read_own: Option<ReadOwnCommand>) -> Result<Self, clap::Error> {
        if let Some(command) = Command::read_yielding(matches)? {
            return Ok(Self::BuiltIn(Box::new(command)));
        }
        let name = matches.subcommand_name().unwrap_or_default();
        let is_built_in = application().built_in_called(name).is_some();
        if !is_built_in && let Some(read_own) = read_own {
            return read_own(matches).map(Self::Own);
        }
        application().read_settings(matches);
        let command = Command::from_arg_matches(matches)?;
        Ok(Self::BuiltIn(Box::new(command)))
    }

    fn built_in(&self) -> Option<&Command> {
        match self {
            Self::BuiltIn(command) => Some(command),
            Self::Own(_) => None,
        }
    }
}

/// Runs the command that the arguments name.
fn run(service: Box<dyn Service>, read_own: Option<ReadOwnCommand>) -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    // `json` says whether failures are reported as JSON. After `Err`, a help text or a usage error is printed already.
    let (chosen, json) = match variables::parse(&arguments, |matches| Chosen::read(matches, read_own)) {
        Ok(parsed) => parsed,
        Err(code) => return code,
    };
    if chosen.is_node() {
        serve::allocator::tune();
    }
    start_logging(&chosen);
    // One thread for consensus and commands. `serve` starts those for connections.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return output::report(Failure::new(format_args!("cannot start: {error}")), json),
    };
    let result = match chosen {
        Chosen::BuiltIn(command) => runtime.block_on(command.run(service)),
        Chosen::Own(command) => runtime.block_on(command).map(ExitCode::from),
    };
    let is_stderr_read = logging::flush();
    match result {
        Ok(code) => code,
        Err(failure) if is_stderr_read => output::report(failure, json),
        // Nobody reads standard error, so writing the report could keep the process from exiting.
        Err(_) => ExitCode::FAILURE,
    }
}

/// Sets up the log as the command asks, and logs the warnings about the binary and its environment.
fn start_logging(chosen: &Chosen) {
    let options = match chosen.built_in() {
        Some(Command::Serve(command)) => command.options.log,
        Some(Command::Cluster(command)) => command.node.log,
        _ => logging::LogOptions::default(),
    };
    logging::start(options);
    let is_node = chosen.is_node();
    if is_node {
        // Gives the log a thread of its own, so that a node never waits for standard error.
        if let Err(error) = logging::stop_blocking() {
            tracing::warn!(%error, "the log has no thread of its own, so the node waits whenever it is not read");
        }
        // This is set only in a binary that was built for tests.
        if let Some(notice) = version::TEST_BUILD {
            tracing::warn!("this is a {notice}");
        }
    }
    // A node reports every unknown variable. Other commands report only those that look misspelled.
    for unknown in variables::unknown() {
        if is_node || unknown.meant.is_some() {
            tracing::warn!("{unknown}");
        }
    }
}

impl Command {
    /// Reads one of the `YIELDING_COMMANDS`, under the name that it has in this binary. `None` for any other command.
    fn read_yielding(matches: &ArgMatches) -> Result<Option<Self>, clap::Error> {
        let named = |usual: &str| matches.subcommand_matches(application().name_of(usual));
        let command = if let Some(matches) = named("state") {
            Self::State(FromArgMatches::from_arg_matches(matches)?)
        } else if let Some(matches) = named("log") {
            Self::Log(FromArgMatches::from_arg_matches(matches)?)
        } else if let Some(matches) = named("replay") {
            Self::Replay(FromArgMatches::from_arg_matches(matches)?)
        } else if let Some(matches) = named("method") {
            Self::Method(FromArgMatches::from_arg_matches(matches)?)
        } else if let Some(matches) = named("recover") {
            Self::Recover(FromArgMatches::from_arg_matches(matches)?)
        } else {
            return Ok(None);
        };
        Ok(Some(command))
    }

    /// Runs a built-in command, and returns its exit code.
    async fn run(self, service: Box<dyn Service>) -> Result<ExitCode, Failure> {
        let code = match self {
            Self::Serve(command) => Box::pin(command.run(service)).await,
            Self::Cluster(command) => command.run().await,
            Self::Status(command) => command.run().await,
            Self::Member(command) => command.run().await,
            Self::State(command) => Box::pin(command.run(&*service)).await,
            Self::Call(command) => command.run().await,
            Self::Schema(command) => {
                let catalogue = Catalogue::new(&application().services).map_err(Failure::new)?;
                let info = DocumentInfo::new().in_public(serve::public_document_info());
                return Ok(command.run(catalogue.with_info(info), application().version));
            }
            Self::Backup(command) => Box::pin(command.run()).await,
            // A signal drops the command, which removes its temporary files.
            Self::Restore(command) => signals::or_signal(command.run(&*service)).await,
            Self::Replay(command) => signals::or_signal(command.run(&*service)).await,
            Self::Recover(command) => command.run(&*service),
            Self::Log(command) => Box::pin(command.run(&*service)).await,
            Self::Method(command) => command.run().await,
            Self::Cert(command) => command.run(),
            Self::Token(command) => command.run(),
            Self::Debug(command) => command.run(&*service).await,
            Self::Generate(command) => command.run(),
            Self::Version(command) => command.run(&*service),
        };
        code.map(ExitCode::from)
    }
}
