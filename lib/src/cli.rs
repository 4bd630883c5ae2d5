//! The commands `schema list`, `show`, `export`, `diff`, `check`, `bless` and `probe` for the services of an
//! application. They document the services, and find changes that break clients or servers of other versions.
//!
//! An application without a command line of its own passes them to [`main`]:
//!
//! ```
//! use std::process::ExitCode;
//!
//! use traitwire::RpcResult;
//!
//! #[traitwire::service]
//! trait Clock: Send + Sync {
//!     /// The seconds since the epoch.
//!     #[rpc(read_only)]
//!     async fn now(&self) -> RpcResult<u64>;
//! }
//!
//! fn main() -> ExitCode {
//!     if std::env::args().nth(1).as_deref() == Some("schema") {
//!         return traitwire::cli::main(&[&CLOCK_SERVICE], env!("CARGO_PKG_VERSION"));
//!     }
//!     // Serve the clock here.
//!     ExitCode::SUCCESS
//! }
//! ```
//!
//! An application that uses clap adds a [`SchemaCommand`] to its own commands.
//!
//! [`schema::testing`](crate::schema::testing) has the same checks for tests.

#![deny(clippy::disallowed_macros)]

// The hidden modules are shared with the command lines of `traitwire-raft` and `traitwire-kv`: failures with exit
// codes, output that survives a closed pipe, and the parsers of common options.

mod application;
#[doc(hidden)]
pub mod arguments;
mod compat;
mod export;
#[doc(hidden)]
pub mod failure;
#[doc(hidden)]
pub mod fetch;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod quantities;
mod schema;

use std::fmt::Display;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use traitwire_schema::Catalogue;

use self::application::Application;
use self::failure::Failure;

/// The command `schema`, to be added to the commands of an application that uses clap.
///
/// ```
/// use std::process::ExitCode;
///
/// use clap::Parser;
/// use traitwire::ServiceDescriptor;
/// use traitwire::cli::SchemaCommand;
///
/// #[derive(Parser)]
/// enum Command {
///     /// Serve until Ctrl-C.
///     Serve,
///     Schema(SchemaCommand),
/// }
///
/// /// All services of the application, such as `&GREETER_SERVICE`.
/// static SERVICES: &[&ServiceDescriptor] = &[];
///
/// fn run(command: Command) -> ExitCode {
///     match command {
///         Command::Serve => ExitCode::SUCCESS,
///         Command::Schema(command) => command.run(SERVICES, env!("CARGO_PKG_VERSION")),
///     }
/// }
///
/// run(Command::parse_from(["greeter", "schema", "list"]));
/// ```
#[derive(Debug, Args)]
#[command(
    about = "Document the services of this binary, and check them for compatibility",
    long_about = "Document the services of this binary, and check them for compatibility.\n\nExit codes: 0 done; 1 a \
                  promise of compatibility is broken, or a file cannot be written; 2 wrong usage, or an input cannot \
                  be read."
)]
pub struct SchemaCommand {
    #[command(subcommand)]
    command: schema::Command,
}

impl SchemaCommand {
    /// Runs the command for these services and returns its exit code. A failure is reported on standard error, or as
    /// JSON on standard output if that is the format of the output.
    ///
    /// `services` is a list of descriptors, or a [`Catalogue`] if the documents need settings. `version` is that of the
    /// application, `env!("CARGO_PKG_VERSION")`, which `schema bless` records.
    ///
    /// This blocks until the command has ended. It can be called from asynchronous code too.
    pub fn run(&self, services: impl TryInto<Catalogue, Error: Display>, version: &str) -> ExitCode {
        let catalogue = services.try_into().map_err(Failure::new);
        match catalogue.and_then(|catalogue| self.command.run(&Application { catalogue, version })) {
            Ok(code) => ExitCode::from(code),
            Err(failure) => output::report(failure, self.command.prints_json()),
        }
    }
}

/// A command line with the command `schema` alone.
#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Schema(SchemaCommand),
}

/// Runs the command that the arguments of the program name, such as `greeter schema list`, and returns the exit code of
/// the program. See [`SchemaCommand::run`].
///
/// The arguments must begin with `schema`. Others are reported as wrong usage, so an application handles its own
/// arguments first.
pub fn main(services: impl TryInto<Catalogue, Error: Display>, version: &str) -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    match arguments::parse(&arguments) {
        Ok(CommandLine { command: Command::Schema(command) }) => command.run(services, version),
        Err(code) => code,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        CommandLine::command().debug_assert();
    }
}
