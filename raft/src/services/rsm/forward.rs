//! Commands that a follower sends to the leader on behalf of its own callers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::Ticket;
use super::batch::{BATCH_ITEMS_MAX, bounded};

/// Commands of any callers. Each succeeds or fails by itself.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ForwardArgs {
    /// The commands, in the order in which they run.
    #[serde(deserialize_with = "bounded")]
    #[schemars(length(max = BATCH_ITEMS_MAX))]
    pub(crate) commands: Vec<ForwardedCommand>,
}

/// A command that a follower has received.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ForwardedCommand {
    /// The request id from the caller, or else from the follower.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ticket: Option<Ticket>,
    /// Absent for an anonymous call without an idempotency key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<Box<CommandOrigin>>,
    /// The command, in the format of the state machine.
    pub(crate) command: Box<RawValue>,
}

/// What a node knows about the call that has brought a command.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CommandOrigin {
    /// The name of the caller. The command sees it only if the sender has a node certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) caller: Option<String>,
    /// If this key was used before, the reply is an array that holds the first reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<CommandKey>,
}

/// The idempotency key of a command.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CommandKey {
    /// The key, without quotes.
    pub(crate) text: String,
    /// A hash of the method and the arguments.
    pub(crate) fingerprint: u64,
    /// How long the key is kept, in seconds.
    pub(crate) lifetime_s: u64,
}
