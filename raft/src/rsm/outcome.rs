//! What the caller of a command learns once its entry is applied.

use std::borrow::Cow;

use serde_json::value::RawValue;
use traitwire::RpcError;
use traitwire_raft_client::replicated::call::write_replay;

use crate::services::rsm::ReplyErr;

/// Begins the stored form of [`CommandOutcome::NotRun`]. Sessions and keys keep that like any reply, so that no later
/// copy of the command runs after its caller has learnt that it has no effect.
pub(super) const NOT_RUN: char = '\0';

/// Stands for a stored reply that a node had no memory for. It is not JSON, so no reply can be taken for it.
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
    /// It has run, with this reply in JSON.
    Reply(String),
    /// An earlier copy has run, and this is its stored reply.
    Repeated(String),
    /// It or an earlier copy was aborted, or refused for earlier panics, with this message.
    NotRun(String),
    Error(ReplyErr),
}

impl CommandOutcome {
    /// The reply to an entry that has nothing to say.
    pub(super) fn null() -> Self {
        Self::Reply("null".to_owned())
    }

    /// What a session or an idempotency key has stored.
    pub(super) fn from_stored(stored: String) -> Self {
        match stored.strip_prefix(NOT_RUN) {
            Some(message) => Self::NotRun(message.to_owned()),
            None => Self::Repeated(stored),
        }
    }

    /// The same, marked so that the caller can tell it from a first reply.
    pub(super) fn repeated(stored: String) -> Self {
        match Self::from_stored(stored) {
            Self::Repeated(reply) if reply != REPLY_DROPPED => Self::Repeated(write_replay(&reply)),
            outcome => outcome,
        }
    }

    /// What sessions and idempotency keys store. They store no error.
    pub(super) fn to_stored(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Reply(reply) | Self::Repeated(reply) => Some(Cow::Borrowed(reply)),
            Self::NotRun(message) => Some(Cow::Owned(format!("{NOT_RUN}{message}"))),
            Self::Error(_) => None,
        }
    }

    /// The length of the reply.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Reply(reply) | Self::Repeated(reply) => reply.len(),
            Self::NotRun(_) | Self::Error(_) => 0,
        }
    }

    /// What the caller receives. This parses the reply, so only the node at which a caller waits does it.
    pub(super) fn for_caller(self) -> Outcome {
        match self {
            Self::NotRun(message) => Err(ReplyErr::Failed(RpcError::internal(message).not_executed())),
            Self::Repeated(reply) if reply == REPLY_DROPPED => Err(ReplyErr::Failed(RpcError::internal(
                "the command has run, but the node had no memory to keep its reply",
            ))),
            Self::Reply(reply) | Self::Repeated(reply) => RawValue::from_string(reply).map_err(|error| {
                let message = format!("the command was applied, but the state machine's reply is not JSON: {error}");
                // `submitted` tells the caller that the command may have taken effect.
                ReplyErr::NoAnswer { message, submitted: true, cause: None }
            }),
            Self::Error(error) => Err(error),
        }
    }
}
