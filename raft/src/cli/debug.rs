//! `debug`: examines and recovers the files of a node, and repairs what a running cluster holds.

mod keys;
mod recover;
mod snapshot;
mod wal;

use std::path::PathBuf;

use traitwire::RpcResult;

pub(super) use self::recover::Recover;
use self::wal::{Format, inspect_wal};
use super::application::Service;
use super::arguments::Endpoints;
use super::failure::Failure;
use super::request::Nodes;
use super::timeout::Timeout;
use crate::services::rsm::{Rsm as _, RsmStub};

/// Repair the timers of a cluster, its date and its idempotency keys.
///
/// Exit codes: 0 done; 1 the cluster has refused, or has not answered, or a file is damaged; 2 wrong usage.
#[derive(clap::Subcommand)]
pub(super) enum Debug {
    /// Print the log of a node, and what the node would do about damage when it starts.
    ///
    /// Prints the identity of the node, one line per record, the last entry and the result, which covers the
    /// snapshot and the tables too. Changes nothing, and also works while the node is running; the end of the log may
    /// look damaged then.
    ///
    /// The line of a command has its date, caller, method and arguments. Only --json prints long arguments whole.
    ///
    /// Exit codes: 0 the node would start; 1 it would not, its tables are damaged, or its log cannot be read; 2 wrong
    /// usage.
    #[command(hide = true)]
    Wal {
        /// The data directory of the node.
        #[arg(id = "folder", value_name = "DIR")]
        directory: PathBuf,
        /// Print one JSON object per line.
        #[arg(long)]
        json: bool,
    },
    #[command(hide = true)]
    Snapshot(snapshot::Snapshot),
    #[command(hide = true)]
    Recover(Recover),
    /// Run the timers and tasks that have failed again, and an upgrade method that has panicked.
    ///
    /// Use it once the cause is removed. A task gets all its attempts again. The timers also run again when a version
    /// rises, and the upgrade when a node runs another binary.
    ///
    /// Exit codes: 0 they are due again; 1 the cluster has refused, or has not answered; 2 wrong usage.
    RetryTimers(Request),
    /// Set the date that commands see back to the leader's clock.
    ///
    /// After a clock was ahead, that date stands still until the real one has reached it. Correct all clocks first.
    ///
    /// Exit codes: 0 the date is set; 1 the cluster has refused, or has not answered; 2 wrong usage.
    ResetDate(Request),
    #[command(subcommand)]
    Keys(keys::Keys),
}

impl Debug {
    pub(super) async fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        match self {
            Self::Wal { directory, json } => inspect_wal(&directory, if json { Format::Json } else { Format::Text }),
            Self::Snapshot(command) => command.run(service),
            Self::Recover(command) => command.run(service),
            Self::RetryTimers(request) => request.send(async |node| node.retry_timers().await).await.map(|()| 0),
            Self::ResetDate(request) => request.send(async |node| node.reset_date().await).await.map(|()| 0),
            Self::Keys(command) => command.run().await,
        }
    }
}

#[derive(clap::Args)]
pub(crate) struct Request {
    #[command(flatten)]
    timeout: Timeout,
    #[command(flatten)]
    endpoints: Endpoints,
}

impl Request {
    /// Tries each node until one has reached the leader. The call must be harmless to repeat.
    async fn send<T>(self, call: impl AsyncFn(RsmStub) -> RpcResult<T>) -> Result<T, Failure> {
        let send = async {
            let mut nodes = Nodes::new(&self.endpoints).await?;
            Ok(nodes.call(async |client| call(RsmStub::new(client)).await).await?)
        };
        self.timeout.start().limit(send).await
    }
}
