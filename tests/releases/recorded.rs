//! The calls that show what frozen files contain, with the replies of the release.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::common::http_client;
use crate::common::machines::PATIENCE;
use crate::common::wait::{promised, until};

/// A file of recorded calls.
pub(crate) struct Contents {
    pub(crate) path: PathBuf,
    pub(crate) calls: Vec<Recorded>,
    pub(crate) http: reqwest::Client,
}

/// A call, and the answer of the release.
#[derive(Deserialize)]
pub(crate) struct Recorded {
    #[serde(default)]
    pub(crate) kind: Kind,
    pub(crate) caller: Option<String>,
    pub(crate) token: Option<String>,
    /// The idempotency key with which the call has already run.
    pub(crate) key: Option<String>,
    pub(crate) method: String,
    /// A session recognizes a repeated command by its exact text.
    pub(crate) arguments: Box<RawValue>,
    pub(crate) status: u16,
    pub(crate) reply: Value,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    #[default]
    Call,
    /// The reply is `null` until a timer has run.
    Awaited,
    /// The reply lists the first items of a stream.
    Stream,
}

impl Contents {
    pub(crate) fn read(release: &Path, name: &str) -> Self {
        let path = release.join(format!("{name}.jsonl"));
        let text = std::fs::read_to_string(&path).unwrap();
        let calls: Vec<_> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(calls.len() > 3, "calls are missing in {}", path.display());
        Self { path, calls, http: http_client() }
    }

    /// Makes all calls in their order, and compares their replies.
    pub(crate) async fn repeat(&self, url: &str) {
        for call in &self.calls {
            let (status, reply) = self.send(call, async || url.to_owned()).await;
            self.compare(call, status, &reply);
        }
    }

    /// Sends a call until a node is available. The node answers a read from its own state.
    pub(crate) async fn send(&self, call: &Recorded, url: impl AsyncFn() -> String) -> (u16, Value) {
        until(PATIENCE, format!("an answer to {} {}", call.method, call.arguments), async || {
            let request = self.http.post(format!("{}/{}", url().await, call.method)).json(&call.arguments);
            let mut request = request.header("x-traitwire-consistency", "stale");
            if let Some(token) = &call.token {
                request = request.bearer_auth(token);
            }
            if let Some(key) = &call.key {
                request = request.header("idempotency-key", key);
            }
            if call.kind == Kind::Stream {
                request = request.header("accept", "application/jsonl");
            }
            let response = request.send().await.unwrap();
            let status = response.status().as_u16();
            if let Some(key) = &call.key
                && status == 200
            {
                let is_replayed = response.headers().contains_key("idempotent-replayed");
                promised!(is_replayed, "{}: the command with the key `{key}` has run again", self.path.display());
            }
            let reply = if call.kind == Kind::Stream
                && status == 200
                && let Some(items) = call.reply.as_array()
            {
                first_items(response, items.len()).await
            } else {
                response.json().await.unwrap()
            };
            let is_early = status == 503 || call.kind == Kind::Awaited && reply.is_null();
            (!is_early).then_some((status, reply))
        })
        .await
    }

    pub(crate) fn compare(&self, call: &Recorded, status: u16, reply: &Value) {
        let Recorded { caller, method, arguments, .. } = call;
        let caller = caller.as_ref().map_or_else(String::new, |caller| format!(" by `{caller}`"));
        promised!(
            status == call.status && includes(reply, &call.reply),
            "{}: {method} {arguments}{caller}\nwas {} {}\nis  {status} {reply}",
            self.path.display(),
            call.status,
            call.reply
        );
    }
}

/// Returns fewer items if the stream ends, or if the client's timeout passes.
async fn first_items(mut response: reqwest::Response, count: usize) -> Value {
    let mut text = Vec::new();
    let mut items = Vec::new();
    while items.len() < count
        && let Ok(Some(chunk)) = response.chunk().await
    {
        text.extend_from_slice(&chunk);
        let lines = serde_json::Deserializer::from_slice(&text).into_iter::<Value>().map_while(Result::ok);
        items = lines.filter_map(|line| line.get("item").cloned()).take(count).collect();
    }
    items.into()
}

/// Whether two values are equal, except for the fields that only the new one has.
pub(crate) fn includes(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(name, old)| new.get(name).is_some_and(|new| includes(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| includes(new, old))
        }
        _ => new == old,
    }
}
