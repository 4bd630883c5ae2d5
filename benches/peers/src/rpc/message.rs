//! The message that goes to the server and back, one type for all peers, and what a client of it is.

use anyhow::Result;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// About 100 bytes as JSON.
#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize, JsonSchema)]
pub struct Message {
    /// 16 bytes.
    #[prost(string, tag = "1")]
    #[schemars(extend("x-field" = 1))]
    pub key: String,
    /// 64 bytes.
    #[prost(string, tag = "2")]
    #[schemars(extend("x-field" = 2))]
    pub value: String,
    /// Any number.
    #[prost(uint64, tag = "3")]
    #[schemars(extend("x-field" = 3))]
    pub version: u64,
}

impl Message {
    /// A message that its number distinguishes from others.
    pub fn numbered(version: u64) -> Self {
        Self { key: "k".repeat(16), value: "v".repeat(64), version }
    }
}

/// The number of messages in a long reply.
pub const ENTRIES: usize = 100;

/// A long reply.
#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize, JsonSchema)]
pub struct Entries {
    /// [`ENTRIES`] of them.
    #[prost(message, repeated, tag = "1")]
    #[schemars(extend("x-field" = 1))]
    pub entries: Vec<Message>,
}

impl Entries {
    /// Copies of a message.
    pub fn new(message: Message) -> Self {
        Self { entries: vec![message; ENTRIES] }
    }
}

/// A client; clones are the same client.
pub trait Echo: Clone + Send + Sync + 'static {
    /// Sends a message to the server, which sends it back.
    fn echo(&self, message: Message) -> impl Future<Output = Result<Message>> + Send;
}
