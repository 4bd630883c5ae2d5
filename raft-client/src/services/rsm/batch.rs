//! Several commands or queries in one call. The leader then has one handler, one deadline and one wait for all of them.

use std::fmt;
use std::marker::PhantomData;

use schemars::JsonSchema;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::ReplyErr;

/// The greatest number of commands or queries in a batch.
pub const BATCH_ITEMS_MAX: usize = 256;

/// Once the outcomes of a batch have this many bytes, the remaining ones are [omitted](BatchOutcome::Omitted).
pub const BATCH_REPLY_BYTES: usize = 128 << 10;

/// Commands of one session. They are not a transaction: each succeeds or fails by itself.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubmitBatchArgs {
    /// The session.
    pub session: u64,
    /// The client has received the replies to all commands below this number. The nodes may forget them.
    pub answered_below: u64,
    /// The commands, in the order in which they run.
    #[serde(deserialize_with = "bounded")]
    #[schemars(length(max = BATCH_ITEMS_MAX))]
    pub commands: Vec<NumberedCommand>,
}

/// A command in a batch.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NumberedCommand {
    /// Its number in the session, as in a request id.
    pub number: u64,
    /// The command, in the format of the state machine.
    pub command: Box<RawValue>,
}

/// Queries. Commands may be applied between two of them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryBatchArgs {
    /// The queries, in the format of the state machine.
    #[serde(deserialize_with = "bounded")]
    #[schemars(length(max = BATCH_ITEMS_MAX))]
    pub questions: Vec<Box<RawValue>>,
}

/// The reply to a batch.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BatchReply {
    /// The outcome of each command or query, in the same order.
    #[serde(deserialize_with = "bounded")]
    #[schemars(length(max = BATCH_ITEMS_MAX))]
    pub outcomes: Vec<BatchOutcome>,
}

/// The outcome of a command or a query in a batch.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BatchOutcome {
    /// The reply, in the format of the state machine.
    Reply(Box<RawValue>),
    /// The error that a call of its own would have returned.
    Error(Box<ReplyErr>),
    /// The batch had no room or no time for it. Repeat it alone. A command may have run, and needs the same request id.
    Omitted,
}

impl BatchOutcome {
    /// Its size, as counted against [`BATCH_REPLY_BYTES`].
    #[doc(hidden)]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Reply(reply) => reply.get().len(),
            Self::Error(error) => serde_json::to_vec(error).map_or(0, |json| json.len()),
            Self::Omitted => 0,
        }
    }

    /// The result, unless it was omitted.
    #[doc(hidden)]
    pub fn into_result(self) -> Option<Result<Box<RawValue>, ReplyErr>> {
        match self {
            Self::Reply(reply) => Some(Ok(reply)),
            Self::Error(error) => Some(Err(*error)),
            Self::Omitted => None,
        }
    }
}

impl From<Result<Box<RawValue>, ReplyErr>> for BatchOutcome {
    fn from(result: Result<Box<RawValue>, ReplyErr>) -> Self {
        match result {
            Ok(reply) => Self::Reply(reply),
            Err(error) => Self::Error(Box::new(error)),
        }
    }
}

/// Reads the items of a batch. Fails at the first one beyond [`BATCH_ITEMS_MAX`] instead of counting afterwards,
/// because short items take far more memory than their text.
pub(super) fn bounded<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    struct Items<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Items<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an array")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Vec<T>, A::Error> {
            let mut items = Vec::new();
            while let Some(item) = array.next_element()? {
                if items.len() == BATCH_ITEMS_MAX {
                    return Err(A::Error::custom(format!("a batch may hold at most {BATCH_ITEMS_MAX} items")));
                }
                items.push(item);
            }
            Ok(items)
        }
    }

    deserializer.deserialize_seq(Items(PhantomData))
}
