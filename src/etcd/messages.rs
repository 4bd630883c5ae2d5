//! The messages of etcd, as its JSON gateway writes them (etcd, `api/etcdserverpb/rpc.proto`).

use std::borrow::Cow;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use traitwire::log::{Excerpt, LogThrottle};
use traitwire::{Code, RpcError, RpcResult, Version};

use crate::services::kv::{Condition, Fence, KeyEntry, KeyRange, Operation};

/// A 64-bit integer, which is text in the JSON of protobuf.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Int(pub(super) u64);

impl Serialize for Int {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Int {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Some are negative: a lease that has ended has -1 s left. The ids of members need all 64 bits.
        let number: i128 = Cow::<str>::deserialize(deserializer)?.parse().map_err(D::Error::custom)?;
        Ok(Self(u64::try_from(number).unwrap_or(0)))
    }
}

/// Bytes, which are Base64 in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Bytes(pub(super) Vec<u8>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        STANDARD.decode(&*Cow::<str>::deserialize(deserializer)?).map(Self).map_err(D::Error::custom)
    }
}

impl From<&str> for Bytes {
    fn from(text: &str) -> Self {
        Self(text.as_bytes().to_vec())
    }
}

/// What every reply begins with.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Header {
    /// The revision of the store when it replied.
    pub(super) revision: Int,
    pub(super) cluster_id: Int,
}

/// A key and what belongs to it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct KeyValue {
    pub(super) key: Bytes,
    value: Bytes,
    pub(super) version: Int,
    pub(super) mod_revision: Int,
    lease: Int,
}

impl KeyValue {
    /// The key for lists and watches, which leave out what is not text.
    pub(super) fn listed_key(&self) -> Option<String> {
        self.listed(&self.key, "key")
    }

    /// The value for lists and watches. `None`, with a warning, if it is not text.
    pub(super) fn listed_value(&self) -> Option<String> {
        self.listed(&self.value, "value of")
    }

    /// The value as text. Fails if it is not UTF-8.
    pub(super) fn value(&self) -> RpcResult<String> {
        String::from_utf8(self.value.0.clone()).map_err(|_| {
            let key = String::from_utf8_lossy(&self.key.0);
            let message = format!("the value of `{}` is not UTF-8 text: read it with `etcdctl`", Excerpt(&key));
            RpcError::new(Code::FailedPrecondition, message).not_executed()
        })
    }

    /// The key as an entry of a list. `None` if its name is not text.
    pub(super) fn entry(&self, keys_only: bool) -> Option<KeyEntry> {
        Some(KeyEntry {
            key: self.listed_key()?,
            value: if keys_only { None } else { self.listed_value() },
            version: self.version.0,
            revision: self.mod_revision.0,
            lease: (self.lease.0 > 0).then_some(self.lease.0),
        })
    }

    /// The bytes as text, or `None` if they are not UTF-8. A warning then names the key, after `what`: "key" or "value
    /// of".
    fn listed(&self, bytes: &Bytes, what: &str) -> Option<String> {
        static LOG: LogThrottle = LogThrottle::new(Duration::from_secs(10));
        let text = String::from_utf8(bytes.0.clone()).ok();
        if text.is_none()
            && let Some(suppressed) = LOG.permit()
        {
            let key = String::from_utf8_lossy(&self.key.0);
            tracing::warn!(suppressed, "left out what is not UTF-8 text, such as the {what} `{}`", Excerpt(&key));
        }
        text
    }
}

/// The keys from `key` up to `range_end`.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Span {
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
}

/// As the start of a span, this means the first key. As its end, it means no upper bound.
const OPEN: &[u8] = b"\0";

impl Span {
    pub(super) fn only(key: &str) -> Self {
        Self { key: key.into(), range_end: Bytes::default() }
    }

    /// The span with the keys of a range. A missing or empty bound becomes `OPEN`.
    pub(super) fn from_range(KeyRange { prefix, start, end }: &KeyRange) -> Self {
        let first = prefix.as_deref().or(start.as_deref()).unwrap_or_default();
        let end = match prefix {
            // No byte of a text is 255, so only the empty prefix has no end.
            Some(prefix) => prefix_end(prefix.as_bytes()).unwrap_or_default(),
            None => end.as_deref().unwrap_or_default().into(),
        };
        let or_open = |bytes: Bytes| if bytes.0.is_empty() { Bytes(OPEN.to_vec()) } else { bytes };
        Self { key: or_open(first.into()), range_end: or_open(end) }
    }

    /// Shortens this span to the keys that share the first `bytes` bytes with its start: from `abc` on, 2 gives the
    /// span from `abc` up to `ac`. `None` if that is not shorter, or if no such end can be formed.
    pub(super) fn within_prefix(&self, bytes: usize) -> Option<Self> {
        let prefix = self.key.0.get(..bytes)?;
        let end = prefix_end(prefix)?;
        let is_narrower = self.range_end.0 == OPEN || end < self.range_end;
        is_narrower.then(|| Self { key: self.key.clone(), range_end: end })
    }

    /// The smallest span that covers all these ranges. Without any range, it covers all keys.
    pub(super) fn around(ranges: &[KeyRange]) -> Self {
        let spans = ranges.iter().map(Self::from_range);
        let both = |one: Self, other: Self| Self {
            key: one.key.min(other.key),
            range_end: later_end(one.range_end, other.range_end),
        };
        spans.reduce(both).unwrap_or_else(|| Self::from_range(&KeyRange::default()))
    }
}

/// The first key after all keys with a prefix: `ac` for `ab`. `None` if the prefix is empty or ends with byte 255.
fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    let (last, rest) = prefix.split_last()?;
    Some(Bytes([rest, &[last.checked_add(1)?]].concat()))
}

/// The later of two ends. The open end comes after all others, although its byte sorts first.
fn later_end(one: Bytes, other: Bytes) -> Bytes {
    if one.0 == OPEN {
        one
    } else if other.0 == OPEN {
        other
    } else {
        one.max(other)
    }
}

/// Reads keys.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct RangeRequest {
    #[serde(flatten)]
    pub(super) span: Span,
    pub(super) limit: Int,
    /// Reads the keys as they were at this revision; 0 for now.
    pub(super) revision: Int,
    pub(super) keys_only: bool,
    /// Any member may answer from its own copy.
    pub(super) serializable: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RangeReply {
    pub(super) header: Header,
    pub(super) kvs: Vec<KeyValue>,
    pub(super) more: bool,
    /// How many keys the range has.
    pub(super) count: Int,
}

impl RangeReply {
    /// Where the next page begins, if there is one.
    pub(super) fn next_key(&self) -> Option<Bytes> {
        if !self.more {
            return None;
        }
        // The smallest key after the last one is that key with a zero byte appended.
        let mut key = self.kvs.last()?.key.clone();
        key.0.push(0);
        Some(key)
    }
}

/// A transaction.
#[derive(Debug, Serialize)]
pub(super) struct TxnRequest {
    pub(super) compare: Vec<Compare>,
    pub(super) success: Vec<Request>,
    pub(super) failure: Vec<Request>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct TxnReply {
    pub(super) header: Header,
    pub(super) succeeded: bool,
    pub(super) responses: Vec<Response>,
}

/// A condition of a transaction.
#[derive(Debug, Serialize)]
pub(super) struct Compare {
    key: Bytes,
    result: &'static str,
    target: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<Int>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mod_revision: Option<Int>,
}

impl Compare {
    pub(super) fn version(key: &str, version: Version) -> Self {
        let (result, version) = equal_to(version);
        Self { key: key.into(), result, target: "VERSION", version: Some(version), mod_revision: None }
    }

    fn revision(key: &str, revision: u64) -> Self {
        let (result, revision) = equal_to(revision);
        Self { key: key.into(), result, target: "MOD", version: None, mod_revision: Some(revision) }
    }

    fn exists(key: &str) -> Self {
        Self { result: "GREATER", ..Self::version(key, 0) }
    }

    pub(super) fn fence(fence: &Fence) -> Self {
        // In etcd, revision 0 would match a lock that nobody holds.
        Self::revision(&fence.lock, if fence.token == 0 { u64::MAX } else { fence.token })
    }

    /// One comparison for each thing that a condition asks. If it asks nothing, the key must exist.
    pub(super) fn all_of(Condition { key, version, revision, absent, fence, unknown: _ }: &Condition) -> Vec<Self> {
        let asked = [
            version.map(|version| Self::version(key, version)),
            revision.map(|revision| Self::revision(key, revision)),
            absent.then(|| Self::version(key, 0)),
            fence.as_ref().map(Self::fence),
        ];
        let asked: Vec<_> = asked.into_iter().flatten().collect();
        if asked.is_empty() { vec![Self::exists(key)] } else { asked }
    }
}

/// The comparison with a number. One that etcd's signed integers cannot hold never matches.
fn equal_to(number: u64) -> (&'static str, Int) {
    if i64::try_from(number).is_ok() { ("EQUAL", Int(number)) } else { ("LESS", Int(0)) }
}

/// An operation of a transaction.
#[derive(Debug, Serialize)]
pub(super) enum Request {
    #[serde(rename = "request_range")]
    Range(RangeRequest),
    #[serde(rename = "request_put")]
    Put { key: Bytes, value: Bytes, lease: Int, prev_kv: bool },
    #[serde(rename = "request_delete_range")]
    Delete { key: Bytes, prev_kv: bool },
    #[serde(rename = "request_txn")]
    Txn(TxnRequest),
}

impl Request {
    /// Asks for the version and the revision of a key.
    pub(super) fn metadata(key: &str) -> Self {
        Self::Range(RangeRequest { span: Span::only(key), keys_only: true, ..RangeRequest::default() })
    }

    pub(super) fn put(key: &str, value: &str, lease: Option<u64>) -> Self {
        Self::Put { key: key.into(), value: value.into(), lease: Int(lease.unwrap_or(0)), prev_kv: false }
    }

    pub(super) fn delete(key: &str) -> Self {
        Self::Delete { key: key.into(), prev_kv: true }
    }
}

impl From<&Operation> for Request {
    fn from(operation: &Operation) -> Self {
        match operation {
            Operation::Get { key } => Self::Range(RangeRequest { span: Span::only(key), ..RangeRequest::default() }),
            // etcd does not report the new version, so it is computed from the previous one.
            Operation::Put { key, value, lease } => Self::Put {
                key: key.as_str().into(),
                value: value.as_str().into(),
                lease: Int(lease.unwrap_or(0)),
                prev_kv: true,
            },
            Operation::Delete { key } => Self::delete(key),
        }
    }
}

/// The result of an operation of a transaction.
#[derive(Debug, Deserialize)]
pub(super) enum Response {
    #[serde(rename = "response_range")]
    Range(RangeReply),
    #[serde(rename = "response_put")]
    Put {
        #[serde(default)]
        prev_kv: KeyValue,
    },
    #[serde(rename = "response_delete_range")]
    Delete {
        #[serde(default)]
        prev_kvs: Vec<KeyValue>,
    },
    #[serde(rename = "response_txn")]
    Txn {
        #[serde(default)]
        succeeded: bool,
        #[serde(default)]
        responses: Vec<Response>,
    },
}

/// A lease, as the replies to different questions describe it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct LeaseReply {
    #[serde(rename = "ID")]
    pub(super) id: Int,
    /// How long it still lasts, in seconds; 0 if there is none.
    #[serde(rename = "TTL")]
    pub(super) ttl: Int,
    #[serde(rename = "grantedTTL")]
    pub(super) granted_ttl: Int,
    pub(super) keys: Vec<Bytes>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct LeasesReply {
    pub(super) leases: Vec<LeaseReply>,
}

/// What a stream consists of.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StreamMessage<T> {
    Result(T),
    Error(serde_json::Value),
}

/// A report to a watcher.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct WatchReply {
    pub(super) header: Header,
    pub(super) canceled: bool,
    /// Whether the last revision of this report continues in the next one.
    pub(super) fragment: bool,
    pub(super) cancel_reason: String,
    /// The oldest revision that etcd still has, if the watch began before it.
    pub(super) compact_revision: Int,
    pub(super) events: Vec<WatchEvent>,
}

#[derive(Debug, Deserialize)]
pub(super) struct WatchEvent {
    /// Absent for a put.
    #[serde(rename = "type")]
    pub(super) kind: Option<String>,
    pub(super) kv: KeyValue,
    /// The key before, if it was asked for and existed.
    pub(super) prev_kv: Option<KeyValue>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(range: KeyRange) -> (String, String) {
        let Span { key, range_end } = Span::from_range(&range);
        let text = |Bytes(bytes)| String::from_utf8(bytes).unwrap_or_default();
        (text(key), text(range_end))
    }

    #[test]
    fn numbers_of_all_sizes_can_be_read() {
        for (text, number) in [("7", 7), ("-1", 0), ("10276657743932975437", 10_276_657_743_932_975_437)] {
            assert_eq!(serde_json::from_value::<Int>(text.into()).unwrap(), Int(number));
        }
    }

    #[test]
    fn ranges_of_keys_are_spans() {
        let pair = |one: &str, other: &str| (one.to_owned(), other.to_owned());
        let between = |start: Option<&str>, end: Option<&str>| KeyRange {
            start: start.map(str::to_owned),
            end: end.map(str::to_owned),
            prefix: None,
        };
        assert_eq!(span(KeyRange::with_prefix("a/")), pair("a/", "a0"));
        assert_eq!(span(KeyRange::with_prefix("")), pair("\0", "\0"));
        assert_eq!(span(KeyRange::default()), pair("\0", "\0"));
        assert_eq!(span(between(Some("b"), None)), pair("b", "\0"));
        assert_eq!(span(between(None, Some("b"))), pair("\0", "b"));
        assert_eq!(span(KeyRange::only("k")), pair("k", "k\0"));
    }

    #[test]
    fn one_span_surrounds_all_ranges() {
        let ends = |ranges: &[KeyRange]| {
            let Span { key, range_end } = Span::around(ranges);
            (key.0, range_end.0)
        };
        let a = KeyRange::with_prefix("a");
        let c = KeyRange::with_prefix("c");
        let open = KeyRange { start: Some("b".to_owned()), ..KeyRange::default() };
        assert_eq!(ends(&[c.clone(), a.clone()]), (b"a".to_vec(), b"d".to_vec()));
        assert_eq!(ends(&[open.clone(), c.clone()]), (b"b".to_vec(), OPEN.to_vec()));
        assert_eq!(ends(&[c, open]), (b"b".to_vec(), OPEN.to_vec()));
        assert_eq!(ends(&[]), (OPEN.to_vec(), OPEN.to_vec()));
    }
}
