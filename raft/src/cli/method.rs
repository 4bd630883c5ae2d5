//! `method`: pauses commands and timers in a running cluster, and resumes them.

use traitwire::Code;

use super::arguments::Endpoints;
use super::failure::Failure;
use super::output::print_line;
use super::request::{NodeError, Nodes};
use super::timeout::Timeout;
use crate::rsm::ALL_METHODS;
use crate::services::rsm::{PauseArgs, Rsm as _, RsmStub};

/// Pause commands and timers that do damage, and resume them.
///
/// Exit codes: 0 done; 1 the cluster has refused, or has not answered; 2 wrong usage, such as an unknown method.
#[derive(clap::Subcommand)]
pub(super) enum Method {
    /// Have the cluster refuse a command, or hold a timer or a task, until it is resumed.
    ///
    /// The callers of a command get `failed_precondition` with the reason, as not executed. Timers that become due
    /// wait, and run in their order on resume. No call of the method runs once this has returned. Queries and all other
    /// methods go on. The pause survives restarts, `status` shows it, and `log` says who has made it. It holds the
    /// names that the leader knows now, so pause again after a release that adds or renames a method.
    ///
    /// Take the name from `traitwire log`, since several methods may do the same damage. In the store, `kv put --force`
    /// and `kv delete --force` call `txn`.
    ///
    /// Exit codes: 0 done; 1 the cluster has refused, or has not answered; 2 wrong usage, such as an unknown method.
    Pause {
        #[command(flatten)]
        methods: Methods,
        /// The reason that refused callers get. `status` shows it to everybody.
        #[arg(long, value_name = "TEXT", default_value = "an operator has stopped it")]
        reason: String,
        #[command(flatten)]
        timeout: Timeout,
        #[command(flatten)]
        endpoints: Endpoints,
    },
    /// Let a paused command, timer or task run again.
    ///
    /// Exit codes: 0 done; 1 the cluster has refused, or has not answered; 2 wrong usage, such as an unknown method.
    Resume {
        #[command(flatten)]
        methods: Methods,
        #[command(flatten)]
        timeout: Timeout,
        #[command(flatten)]
        endpoints: Endpoints,
    },
}

#[derive(clap::Args)]
#[command(about = None, long_about = None)]
pub(super) struct Methods {
    /// The name of the command, the timer or the task on the wire.
    #[arg(required_unless_present = "all")]
    method: Option<String>,
    /// All commands, timers and tasks, in one step.
    #[arg(long, conflicts_with = "method")]
    all: bool,
}

impl Methods {
    fn name(&self) -> &str {
        self.method.as_deref().unwrap_or(ALL_METHODS)
    }

    /// As the subject of a sentence.
    fn subject(&self) -> String {
        if self.name() == ALL_METHODS {
            "each command, timer and task".to_owned()
        } else {
            format!("`{}`", self.name())
        }
    }
}

impl Method {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Pause { methods, reason, timeout, endpoints } => {
                timeout.start().limit(send(&endpoints, PauseArgs::pause(methods.name(), reason))).await?;
                print_line(format_args!("{} is paused", methods.subject()))?;
            }
            Self::Resume { methods, timeout, endpoints } => {
                timeout.start().limit(send(&endpoints, PauseArgs::resume(methods.name()))).await?;
                print_line(format_args!("{} runs again", methods.subject()))?;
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
