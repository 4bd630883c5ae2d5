//! `debug keys`: frees the idempotency keys of a running cluster.

use super::Request;
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::services::rsm::{DropKeysArgs, KeyHolder, Rsm as _};

/// Free the space that idempotency keys take.
///
/// `traitwire status` shows that space, and the callers that hold the most.
///
/// Exit codes: 0 done; 1 the cluster has refused, or has not answered; 2 wrong usage.
#[derive(clap::Subcommand)]
pub(crate) enum Keys {
    /// Drop all idempotency keys of one caller.
    ///
    /// The cluster forgets that these commands have run, so a retry of any of them will run again. Stop the caller
    /// first, or wait until it no longer retries.
    ///
    /// Exit codes: 0 the keys are dropped, or the caller had none; 1 the cluster has refused, or has not answered;
    /// 2 wrong usage.
    Drop {
        /// The name of the caller, as `traitwire status` shows it.
        #[arg(required_unless_present = "anonymous")]
        caller: Option<String>,
        /// Drop the keys of all callers without a name.
        #[arg(long, conflicts_with = "caller")]
        anonymous: bool,
        #[command(flatten)]
        request: Request,
    },
}

impl Keys {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        // The parser lets the caller be missing only with `--anonymous`.
        let Self::Drop { caller, anonymous: _, request } = self;
        let args = DropKeysArgs::of(caller);
        let KeyHolder { keys, bytes, .. } = request.send(async |node| node.drop_keys(args.clone()).await).await?;
        if keys == 0 {
            note("this caller had no keys: `status` names those that hold the most");
        } else {
            note(format_args!("keys dropped: {keys}, with {bytes} bytes"));
            note("warning: retries of the commands that had these keys will run again");
        }
        Ok(0)
    }
}
