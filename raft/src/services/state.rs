//! Reads the state of a running cluster: its tables and fields, timers, events and idempotency keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use traitwire::RpcResult;

use super::raft::Index;
use super::rsm::TimerCount;

/// Shows what a cluster stores. Only a caller that may call `backup.download` may call these methods.
///
/// Any node answers, from a state with every command that was acknowledged before the call. With the header
/// `x-traitwire-consistency: stale`, it answers from its own state, also without a leader.
///
/// A field is named by its service and its path, such as `jobs.open`, or only by its path if that is unique. A key is
/// given as its JSON, and a text needs no quotes. Dates are in UTC, as in RFC 3339.
#[traitwire::service(prefix = "backup.state", compat = "backward")]
pub trait StateReader: Send + Sync {
    /// Lists the tables and the other fields of the state, and counts its timers and idempotency keys.
    #[rpc(read_only, timeout = "30s")]
    async fn tables(&self) -> RpcResult<StateTablesReply>;

    /// Reads one row of a table or a map, or without a key any other field.
    #[rpc(read_only, timeout = "30s")]
    async fn get(&self, args: StateGetArgs) -> RpcResult<StateGetReply>;

    /// Reads a page of the rows of a table or a map.
    #[rpc(read_only, timeout = "30s")]
    async fn rows(&self, args: StateRowsArgs) -> RpcResult<StateRowsReply>;

    /// Reads a page of timers: the failed ones, and then the pending ones by their due time. The tasks follow them.
    #[rpc(read_only, timeout = "30s")]
    async fn timers(&self, args: StateTimersArgs) -> RpcResult<StateTimersReply>;

    /// Reads a page of the events that the node still has, newest first.
    #[rpc(read_only, timeout = "30s")]
    async fn events(&self, args: StateEventsArgs) -> RpcResult<StateEventsReply>;

    /// Finds the commands that have used an idempotency key, until it expires.
    #[rpc(read_only, timeout = "30s")]
    async fn key(&self, args: StateKeyArgs) -> RpcResult<StateKeyReply>;
}

/// What a state consists of.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateTablesReply {
    /// The index of the last entry that the state contains.
    pub revision: Index,
    /// The tables and the other fields, in the order of the state. Empty unless serde saves the state.
    pub fields: Vec<StateField>,
    /// Whether the state has more fields than these, or more tables within its maps and lists.
    pub more: bool,
    /// The number of timers of each method.
    pub timers: Vec<TimerCount>,
    /// The number of idempotency keys.
    pub idempotency_keys: u64,
    /// Their size in bytes.
    pub idempotency_key_bytes: u64,
}

/// A field of a state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateField {
    /// Its service and its path.
    pub name: String,
    /// What it is.
    pub kind: StateFieldKind,
    /// The number of rows of a table or a map.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// The size of a table's rows in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The JSON of a value, as a text. A long one ends with `…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<String>,
}

/// The kinds of fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StateFieldKind {
    /// A `Table` or a `TableSet`.
    Table,
    /// A map in memory, whose entries are read as rows.
    Map,
    /// Anything else.
    Value,
}

/// Which row or field to read.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(example = serde_json::json!({ "table": "keys", "key": "colour" }))]
#[non_exhaustive]
pub struct StateGetArgs {
    /// The name of a table, a map or another field.
    pub table: String,
    /// The key of the row. Without one, the whole field is read.
    #[serde(default)]
    pub key: Option<String>,
    /// A value with more bytes of JSON is cut. By default, it is cut only if the node has no room for it.
    #[serde(default)]
    pub value_bytes: Option<u32>,
}

/// One row or field.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateGetReply {
    /// The index of the last entry that the state contains.
    pub revision: Index,
    /// The full name of the table or the field.
    pub table: String,
    /// Null if there is no such row. The key of a field is null.
    pub row: Option<StateRow>,
}

/// A row, as the types of the service write it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateRow {
    /// Its key. Null if that cannot be read.
    pub key: Box<RawValue>,
    /// Its value. Null in a set, or if the row has `cut` or `error`.
    pub value: Box<RawValue>,
    /// The beginning of the value's JSON, if that is too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<String>,
    /// Why the row cannot be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Which rows to read.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(example = serde_json::json!({ "table": "keys", "where": ["version > 1"], "limit": 50 }))]
#[non_exhaustive]
pub struct StateRowsArgs {
    /// The name of a table or a map.
    pub table: String,
    /// The key at which to begin. In a map of a service, it must exist.
    #[serde(default)]
    pub from: Option<String>,
    /// Only keys that begin like this: with a text, or with the first parts of a tuple or a struct.
    #[serde(default)]
    pub prefix: Option<String>,
    /// Whether to read from the highest key down. Only a table can.
    #[serde(default)]
    pub reverse: bool,
    /// The `next` of the previous page, whose other arguments were the same.
    #[serde(default)]
    pub cursor: Option<String>,
    /// The most rows: by default 50, and at most 1,000. A page of large rows has fewer.
    #[serde(default)]
    #[schemars(range(min = 1))]
    pub limit: Option<u32>,
    /// A value with more bytes of JSON is cut. By default, it is cut only if the node has no room for it.
    #[serde(default)]
    pub value_bytes: Option<u32>,
    /// Only the rows for which all of these hold, such as `attempts > 2` or `payload.to contains example.org`.
    ///
    /// A condition has a field, one of `=`, `!=`, `<`, `<=`, `>`, `>=` and `contains`, and a value. The field is a path
    /// into the row's value, or it begins with `$key` or `$value`. The value is JSON, and a text needs no quotes.
    /// `limit` counts the rows that are tested, so a page can be empty and still have a `next`.
    #[serde(default, rename = "where", skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<String>,
}

/// A page of rows.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateRowsReply {
    /// The index of the last entry that the state contains.
    pub revision: Index,
    /// The full name of the table or the map.
    pub table: String,
    /// The rows, in the order of their keys.
    pub rows: Vec<StateRow>,
    /// The `cursor` of the next page. Null after the last row.
    pub next: Option<String>,
    /// How many rows were tested for this page, if the call has `where`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scanned: Option<u32>,
}

/// Which timers to read.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(example = serde_json::json!({ "limit": 50 }))]
#[non_exhaustive]
pub struct StateTimersArgs {
    /// Only the timers and tasks with this key, as given to `cx.timer` or `cx.task`.
    #[serde(default)]
    pub key: Option<String>,
    /// Only those that have failed.
    #[serde(default)]
    pub failed: bool,
    /// The `next` of the previous page.
    #[serde(default)]
    pub cursor: Option<String>,
    /// The most timers: by default 50, and at most 1,000. A page of large timers has fewer.
    #[serde(default)]
    #[schemars(range(min = 1))]
    pub limit: Option<u32>,
}

/// A page of timers.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateTimersReply {
    /// The index of the last entry that the state contains.
    pub revision: Index,
    /// The date by the node's clock.
    pub now: Option<String>,
    /// The timers.
    pub timers: Vec<StateTimer>,
    /// The `cursor` of the next page. Null after the last timer.
    pub next: Option<String>,
}

/// A call that is to run later.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateTimer {
    /// The service that has set it.
    pub service: String,
    /// Its key, as given to `cx.timer` or `cx.task`.
    pub key: String,
    /// When it is due, or when it has failed. Null after the year 9999.
    pub due: Option<String>,
    /// Whether it has failed, and waits for another version or for an operator.
    pub failed: bool,
    /// The method that it calls.
    pub method: String,
    /// The arguments of that call.
    pub arguments: Box<RawValue>,
    /// Whether it became due while its method was paused, and waits for that to end. Left out if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Left out for a timer, and for the `then` of a task, which is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<StateTask>,
}

/// How far a task has come.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateTask {
    /// The revision that has started it.
    pub started: Index,
    /// How many of its attempts have failed.
    pub failures: u32,
    /// Why the last one has failed.
    pub error: Option<String>,
}

/// Which events to read.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(example = serde_json::json!({ "limit": 50 }))]
#[non_exhaustive]
pub struct StateEventsArgs {
    /// The `next` of the previous page.
    #[serde(default)]
    pub cursor: Option<String>,
    /// The most commands: by default 50, and at most 1,000. A page of large events has fewer.
    #[serde(default)]
    #[schemars(range(min = 1))]
    pub limit: Option<u32>,
}

/// A page of events.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateEventsReply {
    /// The index of the last entry that the state contains.
    pub revision: Index,
    /// The events of each command, newest first.
    pub commands: Vec<StateEvents>,
    /// The `cursor` of the next page. Null after the oldest event.
    pub next: Option<String>,
}

/// The events of one command.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateEvents {
    /// The index of the command.
    pub revision: Index,
    /// Its date. Null if an earlier release has saved the events.
    pub date: Option<String>,
    /// The method that streams these events.
    pub stream: String,
    /// The list of events.
    pub events: Box<RawValue>,
}

/// Which idempotency key to look up.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateKeyArgs {
    /// The key, as in the header `Idempotency-Key`.
    pub key: String,
    /// The name of the caller. By default, the keys of all callers are searched.
    #[serde(default)]
    pub caller: Option<String>,
}

/// The uses of an idempotency key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateKeyReply {
    /// The index of the last entry that the state contains.
    pub revision: Index,
    /// One for each caller that has used the key. Empty if no command has, or if the key has expired.
    pub uses: Vec<StateKeyUse>,
}

/// The command that one caller has sent with an idempotency key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StateKeyUse {
    /// The name of the caller, if it has one.
    pub caller: Option<String>,
    /// When the key expires. Null after the year 9999.
    pub expires: Option<String>,
    /// The method. Null if the command was aborted, or its reply was dropped.
    pub method: Option<String>,
    /// What the command has returned. Null if it has an error.
    pub reply: Box<RawValue>,
    /// The error that a retry would get, if any.
    pub error: Option<String>,
}
