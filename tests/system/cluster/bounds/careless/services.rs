//! What a careless caller can send to the store, and to the service in `tests/shapes/`.

use std::path::PathBuf;

use serde_json::json;

use super::wire::Message;
use crate::common::machines::binary;
use crate::common::process::traitwire;

/// An oversized message has a little less text than a command may have.
const OVERSIZED_BYTES: usize = 2_900_000;

/// The size of what a stream keeps or sends.
pub(super) const LARGE_BYTES: usize = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Service {
    Store,
    Shapes,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Size {
    Ordinary,
    Oversized,
}

impl Size {
    /// How often a message of this size repeats an element of `bytes`.
    pub(super) fn count(self, bytes: usize) -> usize {
        match self {
            Self::Ordinary => 3,
            Self::Oversized => OVERSIZED_BYTES / bytes,
        }
    }

    fn list(self, element: &str) -> String {
        format!("[{}]", vec![element; self.count(element.len() + 1)].join(","))
    }
}

impl Service {
    pub(super) fn binary(self) -> PathBuf {
        match self {
            Self::Store => traitwire(),
            Self::Shapes => binary("shapes"),
        }
    }

    /// A small call, which must be answered whatever others do.
    pub(super) fn good_call(self) -> Message {
        match self {
            Self::Store => Message::query("get", json!({ "key": "small" }).to_string()),
            Self::Shapes => Message::query("shapes.listed", json!({ "rows": [] }).to_string()),
        }
    }

    /// A message of each shape.
    pub(super) fn messages(self, size: Size) -> Vec<Message> {
        let deep = size.list(&format!("{}{}", "[".repeat(100), "]".repeat(100)));
        let objects = size.list(r#"{"a":0}"#);
        let empty = size.list("{}");
        let conditions = size.list(r#"{"key":"a"}"#);
        match (self, size) {
            // Unknown fields are the only way to the store's buffers, and no transaction may have one.
            (Self::Store, Size::Ordinary) => vec![Message::command("txn", format!(r#"{{"if":{conditions}}}"#))],
            (Self::Store, Size::Oversized) => vec![
                Message::command("txn", format!(r#"{{"if":{conditions}}}"#)),
                Message::command("txn", format!(r#"{{"z":{deep}}}"#)),
                Message::command("txn", format!(r#"{{"if":[{{"key":"a","z":{objects}}}]}}"#)),
            ],
            (Self::Shapes, _) => vec![
                Message::query("shapes.listed", format!(r#"{{"rows":{empty}}}"#)),
                Message::command("shapes.flattened", format!(r#"{{"rows":{empty}}}"#)),
                Message::command("shapes.tagged", format!(r#"{{"tagged":{{"kind":"rows","rows":{empty}}}}}"#)),
                Message::query("shapes.untagged", format!(r#"{{"trees":{deep}}}"#)),
                Message::query("shapes.any", format!(r#"{{"values":{objects}}}"#)),
                Message::query("shapes.any", format!(r#"{{"values":{deep}}}"#)),
            ],
        }
    }

    /// The gRPC method whose first field is a list of messages, which each begin with a string.
    pub(super) fn list_path(self) -> &'static str {
        match self {
            Self::Store => "traitwire.kv.v1.Kv/Txn",
            Self::Shapes => "shapes.v1.Shapes/Listed",
        }
    }

    /// A stream whose arguments are short, but decode to a long list.
    pub(super) fn stream_with_list(self) -> Option<Message> {
        let ranges = format!(r#"{{"ranges":{}}}"#, Size::Oversized.list("{}"));
        (self == Self::Store).then(|| Message::query("watch", ranges))
    }

    /// The kinds of streams that keep a megabyte. Those with another `number` share nothing.
    pub(super) fn large_streams(self, number: usize) -> Vec<Message> {
        let long = |bytes| format!("{number}{}", "a".repeat(bytes));
        match self {
            Self::Store => {
                let ranges = vec![json!({ "prefix": long(LARGE_BYTES / 20) }); 20];
                vec![Message::query("watch", json!({ "ranges": ranges }).to_string())]
            }
            Self::Shapes => vec![
                Message::query("shapes.text.live", json!({ "id": long(LARGE_BYTES), "bytes": 4_000 }).to_string()),
                Message::query("shapes.text.live", json!({ "id": long(0), "bytes": LARGE_BYTES }).to_string()),
                Message::query("plain.download", json!({ "bytes": LARGE_BYTES }).to_string()),
            ],
        }
    }

    /// The kinds of small streams that get a large item with each [`Self::large_change`].
    pub(super) fn followers(self) -> Vec<Message> {
        match self {
            Self::Store => vec![
                Message::query("watch", json!({}).to_string()),
                Message::query("watch", json!({ "previous": true }).to_string()),
            ],
            Self::Shapes => vec![
                Message::query("shapes.events", json!({}).to_string()),
                Message::query("shapes.text.live", json!({ "id": "", "bytes": 2 * LARGE_BYTES }).to_string()),
            ],
        }
    }

    /// A command whose reply has what [`Self::large_change`] has written.
    pub(super) fn command_with_large_reply(self) -> Option<Message> {
        let arguments = json!({ "then": [{ "get": { "key": "large" } }] });
        (self == Self::Store).then(|| Message::command("txn", arguments.to_string()))
    }

    pub(super) fn large_change(self) -> Message {
        let put = json!({ "put": { "key": "large", "value": "v".repeat(2 * LARGE_BYTES) } });
        match self {
            Self::Store => Message::command("txn", json!({ "then": [put] }).to_string()),
            Self::Shapes => Message::command("shapes.change", json!({ "bytes": 2 * LARGE_BYTES }).to_string()),
        }
    }

    /// Calls whose replies are too long, each with a part of its refusal. The list takes a sixth of `megabytes` as a
    /// value, and all of them as JSON. The others are one text each.
    pub(super) fn long_answers(self, megabytes: usize) -> Vec<(Message, &'static str)> {
        if self != Self::Shapes {
            return Vec::new();
        }
        let query = |method, arguments: serde_json::Value| Message::query(method, arguments.to_string());
        vec![
            (query("shapes.texts", json!({ "count": megabytes * 1_000 / 6 })), "the answer of"),
            (query("shapes.text", json!({ "id": "", "bytes": 30_000_000 })), "the answer of"),
            (query("plain.download", json!({ "bytes": 30_000_000 })), "the reply would exceed"),
        ]
    }

    /// A call that keeps about five megabytes of decoded arguments for a few seconds.
    pub(super) fn slow_call(self) -> Option<Message> {
        let arguments = json!({ "rows": vec![json!({}); 3_500], "seconds": 5 });
        (self == Self::Shapes).then(|| Message::query("plain.keep", arguments.to_string()))
    }
}
