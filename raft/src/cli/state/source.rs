//! Where a `state` command reads: a running cluster, a backup, or a moment of an archive.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use traitwire::{CallOptions, Code, RpcResult};
use traitwire_raft_client::replicated::Consistency;

use crate::cli::application::Service;
use crate::cli::archive::Until;
use crate::cli::archive::rerun::state_after;
use crate::cli::archive::scratch::{Scratch, new_playback};
use crate::cli::archive::skips::RerunOptions;
use crate::cli::arguments::Endpoints;
use crate::cli::backup::input::load_moment;
use crate::cli::failure::Failure;
use crate::cli::request::{NodeError, Nodes};
use crate::cli::timeout::{Deadline, Timeout};
use crate::node::state_service::NOT_CURRENT;
use crate::rsm::inspect::past::PastState;
use crate::services::state::{StateReader, StateReaderStub};

/// The exit code for a row, a timer or a key that does not exist.
const NOT_FOUND: u8 = 3;

/// How long a node may take for one page.
const CALL_TIME: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
#[command(about = None, long_about = None)]
pub(in crate::cli) struct Source {
    /// Read the state of the first node that answers, which may be behind. This works without a leader.
    #[arg(long, conflicts_with = "backup")]
    stale: bool,
    /// Read this backup in place of a cluster: a file, `-` for standard input, or the directory of a series or an
    /// archive. Its rows go to a directory in TMPDIR.
    #[arg(long, value_name = "PATH")]
    backup: Option<PathBuf>,
    #[command(flatten)]
    until: Until,
    #[command(flatten)]
    rerun: RerunOptions,
    #[command(flatten)]
    timeout: Timeout,
    #[command(flatten)]
    endpoints: Endpoints,
}

impl Source {
    pub(super) fn is_backup(&self) -> bool {
        self.backup.is_some()
    }

    pub(super) async fn connect(&self, service: &dyn Service) -> Result<Reader, Failure> {
        if let Some(path) = self.backup.clone() {
            let [machine, second_machine] = [service.new_machine(), service.new_machine()];
            let until = self.until;
            let departures = self.rerun.read()?;
            let load = move |scratch: &Path| match departures {
                Some(departures) => {
                    Ok(state_after(&path, until, &departures, [machine, second_machine], scratch)?.playback)
                }
                None => load_moment(&path, until, new_playback(machine, scratch)?),
            };
            let scratch = Scratch::new();
            let playback = scratch.run(load).await?;
            return Ok(Reader::Past { state: Box::new(PastState::new(playback)), _scratch: scratch });
        }
        if self.until.is_given() || self.rerun.rerun {
            return Err(Failure::usage("a cluster has only its present state: name an archive with --backup"));
        }
        let consistency = if self.stale { Consistency::Stale } else { Consistency::Linearizable };
        let deadline = self.timeout.start();
        let nodes = deadline.limit(Nodes::new(&self.endpoints)).await?;
        Ok(Reader::Cluster { nodes, consistency, deadline })
    }
}

pub(super) enum Reader {
    /// Reads from whichever node answers.
    Cluster { nodes: Nodes, consistency: Consistency, deadline: Deadline },
    /// The state is dropped before its directory.
    Past { state: Box<PastState>, _scratch: Scratch },
}

impl Reader {
    pub(super) async fn call<T>(&mut self, call: impl AsyncFn(&dyn StateReader) -> RpcResult<T>) -> Result<T, Failure> {
        let called = match self {
            Self::Cluster { nodes, consistency, deadline } => {
                let options = CallOptions::from(*consistency).timeout(CALL_TIME);
                let called = nodes.call(async |client| call(&StateReaderStub::new(client).with(options.clone())).await);
                deadline.limit(async { Ok(called.await) }).await?
            }
            Self::Past { state, .. } => {
                call(&**state).await.map_err(|error| NodeError { url: "the backup".to_owned(), error })
            }
        };
        called.map_err(explain)
    }
}

pub(super) fn not_found(message: impl Display) -> Failure {
    Failure::with_code(NOT_FOUND, message).with("code", Code::NotFound.as_str())
}

/// The failure for the error of a node, with a hint for the codes that have a known cause.
fn explain(NodeError { url, error }: NodeError) -> Failure {
    let hint = match error.code() {
        // These are about the arguments, whichever node has answered.
        Code::InvalidArgument => return Failure::usage(error.message()),
        Code::NotFound => return not_found(error.message()),
        Code::Unimplemented => {
            let message = format!("{url} has no data directory");
            return Failure::new(message).with("code", error.code().as_str());
        }
        Code::Unavailable if error.has_reason(NOT_CURRENT) => "; --stale reads what the node has",
        _ => "",
    };
    Failure::new(format!("{url}: {error}{hint}")).with("code", error.code().as_str())
}
