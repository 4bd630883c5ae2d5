//! What the caller of a command learns once its entry is applied.

use serde_json::value::RawValue;
use traitwire::RpcError;

use crate::rsm::waiters::Outcome;
use crate::services::replicated::call::write_replay;
use crate::services::rsm::ReplyErr;

/// Begins the reply to a command that has not run because of a panic. A message follows. Sessions keep it like any
/// reply, so that no later copy of the command runs after its caller has learnt that it has no effect.
pub(in crate::rsm) const NOT_RUN: char = '\0';

/// The outcome of a command, for the caller that waits for it.
pub(in crate::rsm) enum CommandOutcome {
    /// The reply as JSON, or one that begins with [`NOT_RUN`].
    Reply(String),
    Error(ReplyErr),
}

impl CommandOutcome {
    /// The stored reply of an idempotency key.
    pub(in crate::rsm) fn replay(reply: String) -> Self {
        Self::Reply(if reply.starts_with(NOT_RUN) { reply } else { write_replay(&reply) })
    }

    /// The length of the reply.
    pub(in crate::rsm) fn bytes(&self) -> usize {
        if let Self::Reply(reply) = self { reply.len() } else { 0 }
    }

    pub(in crate::rsm) fn outcome(self) -> Outcome {
        match self {
            Self::Reply(reply) if reply.starts_with(NOT_RUN) => {
                Err(ReplyErr::Failed(RpcError::internal(&reply[NOT_RUN.len_utf8()..]).not_executed()))
            }
            Self::Reply(reply) => RawValue::from_string(reply).map_err(|error| {
                let message = format!("the command was applied, but the state machine's reply is not JSON: {error}");
                ReplyErr::NoAnswer { message, submitted: true, cause: None }
            }),
            Self::Error(error) => Err(error),
        }
    }
}
