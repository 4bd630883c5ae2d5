//! What the caller of a command learns once its entry is applied.

use serde_json::value::RawValue;
use traitwire::RpcError;
use traitwire_raft_client::replicated::call::write_replay;

use crate::services::rsm::ReplyErr;

/// Begins the reply to a command that has not run because of a panic. A message follows. Sessions keep it like any
/// reply, so that no later copy of the command runs after its caller has learnt that it has no effect.
pub(super) const NOT_RUN: char = '\0';

/// Stands for a stored reply that a node had no memory for. It is not JSON, so an earlier release also tells the caller
/// that the command has run, and that its reply cannot be read.
pub(super) const REPLY_DROPPED: &str = "\u{1}";

/// What the caller of a command receives.
pub(super) type Outcome = Result<Box<RawValue>, ReplyErr>;

/// The outcome of an entry, for the caller that waits under its id.
pub(super) struct EntryOutcome {
    pub(super) id: u64,
    pub(super) outcome: CommandOutcome,
}

/// The outcome of a command, as the state machine has left it.
pub(super) enum CommandOutcome {
    /// The reply as JSON, or one that begins with [`NOT_RUN`].
    Reply(String),
    Error(ReplyErr),
}

impl CommandOutcome {
    /// The reply to an entry that has nothing to say.
    pub(super) fn null() -> Self {
        Self::Reply("null".to_owned())
    }

    /// The stored reply of an idempotency key, marked so that the caller can tell it from a first reply.
    pub(super) fn replay(reply: String) -> Self {
        if reply.starts_with(NOT_RUN) || reply == REPLY_DROPPED {
            return Self::Reply(reply);
        }
        Self::Reply(write_replay(&reply))
    }

    /// The length of the reply.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Reply(reply) => reply.len(),
            Self::Error(_) => 0,
        }
    }

    /// What the caller receives. This parses the reply, so only the node at which a caller waits does it.
    pub(super) fn for_caller(self) -> Outcome {
        match self {
            // The command was aborted or refused because of a panic. A message follows the marker.
            Self::Reply(reply) if reply.starts_with(NOT_RUN) => {
                Err(ReplyErr::Failed(RpcError::internal(&reply[NOT_RUN.len_utf8()..]).not_executed()))
            }
            Self::Reply(reply) if reply == REPLY_DROPPED => Err(ReplyErr::Failed(RpcError::internal(
                "the command has run, but the node had no memory to keep its reply",
            ))),
            Self::Reply(reply) => RawValue::from_string(reply).map_err(|error| {
                let message = format!("the command was applied, but the state machine's reply is not JSON: {error}");
                // `submitted` tells the caller that the command may have taken effect.
                ReplyErr::NoAnswer { message, submitted: true, cause: None }
            }),
            Self::Error(error) => Err(error),
        }
    }
}
