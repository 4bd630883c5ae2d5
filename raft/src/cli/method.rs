//! `method`: pauses a command in a running cluster, and resumes it.

use traitwire::Code;

use super::arguments::Endpoints;
use super::failure::Failure;
use super::output::print_line;
use super::request::{NodeError, Nodes};
use super::timeout::Timeout;
use crate::services::rsm::{PauseArgs, Rsm as _, RsmStub};

/// Pause a command that does damage, and resume it.
///
/// Exit codes: 0 done; 1 the cluster has refused, or has not answered; 2 wrong usage, such as an unknown command.
#[derive(clap::Subcommand)]
pub(super) enum Method {
    /// Have the cluster refuse a command until it is resumed.
    ///
    /// Its callers get `failed_precondition` with the reason, as not executed. No call of it runs once this has
    /// returned. Timers and all other methods go on. The pause survives restarts, and `status` shows it.
    ///
    /// Take the name from `traitwire log`, since several methods may do the same damage. In the store, `kv put --force`
    /// and `kv delete --force` call `txn`.
    ///
    /// Exit codes: 0 done; 1 the cluster has refused, or has not answered; 2 wrong usage, such as an unknown command.
    Pause {
        /// The name of the command on the wire.
        method: String,
        /// The reason that refused callers get.
        #[arg(long, value_name = "TEXT", default_value = "an operator has stopped it")]
        reason: String,
        #[command(flatten)]
        timeout: Timeout,
        #[command(flatten)]
        endpoints: Endpoints,
    },
    /// Let a paused command run again.
    ///
    /// Exit codes: 0 done; 1 the cluster has refused, or has not answered; 2 wrong usage, such as an unknown command.
    Resume {
        /// The name of the command on the wire.
        method: String,
        #[command(flatten)]
        timeout: Timeout,
        #[command(flatten)]
        endpoints: Endpoints,
    },
}

impl Method {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Pause { method, reason, timeout, endpoints } => {
                timeout.start().limit(send(&endpoints, PauseArgs::pause(&method, reason))).await?;
                print_line(format_args!("`{method}` is paused"))?;
            }
            Self::Resume { method, timeout, endpoints } => {
                timeout.start().limit(send(&endpoints, PauseArgs::resume(&method))).await?;
                print_line(format_args!("`{method}` runs again"))?;
            }
        }
        Ok(0)
    }
}

async fn send(endpoints: &Endpoints, args: PauseArgs) -> Result<(), Failure> {
    let mut nodes = Nodes::new(endpoints).await?;
    match nodes.call(async |client| RsmStub::new(client).pause(args.clone()).await).await {
        Err(NodeError { error, .. }) if error.code() == Code::InvalidArgument => Err(Failure::usage(error.message())),
        sent => Ok(sent?),
    }
}
