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
    #[doc(hidden)]
    pub commands: Vec<ForwardedCommand>,
}

/// A command that a follower has received.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ForwardedCommand {
    /// The request id from the caller, or else from the follower.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Ticket>,
    /// Absent for an anonymous call without an idempotency key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Box<CommandOrigin>>,
    /// The command, in the format of the state machine.
    pub command: Box<RawValue>,
}

/// What a node knows about the call that has brought a command.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CommandOrigin {
    /// The name of the caller. The command sees it only if the sender has a node certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// If this key was used before, the reply is an array that holds the first reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<CommandKey>,
}

/// The idempotency key of a command.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CommandKey {
    /// The key, without quotes.
    pub text: String,
    /// A hash of the method and the arguments.
    pub fingerprint: u64,
    /// How long the key is kept, in seconds.
    pub lifetime_s: u64,
}
