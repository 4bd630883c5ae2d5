//! The client of a single node: the calls of the example `raft_log`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use traitwire::{CallOptions, RpcClient, RpcResult};
use traitwire_raft_core::services::raft::{Index, NodeId, Term};

use crate::common::wait::PATIENCE;

/// How long a caller waits for a node that may be stopped, and would then never answer.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// How much longer it may take for each megabyte of a record. A client that gave up sooner would append more copies of
/// a long record than a busy node can store.
const MEGABYTE_TIME: Duration = Duration::from_secs(10);

/// Where a record is, once it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Place {
    pub(crate) index: Index,
    pub(crate) term: Term,
}

/// What a node reports about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct State {
    pub(crate) term: Term,
    pub(crate) leads: bool,
    pub(crate) leader: Option<NodeId>,
    pub(crate) commit_index: Index,
    pub(crate) applied_index: Index,
    pub(crate) base_index: Index,
    pub(crate) last_index: Index,
}

/// What a node has applied after some index.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Page {
    pub(crate) up_to: Index,
    pub(crate) records: BTreeMap<Index, Value>,
}

/// A client of one node, without a network between them.
#[derive(Clone, Debug)]
pub(crate) struct LogNode {
    client: RpcClient,
    timeout: Duration,
}

impl LogNode {
    /// A client of a node that must answer, however busy the machine is.
    pub(crate) fn new(url: &str) -> Self {
        Self::with_timeout(url, PATIENCE)
    }

    /// A client of a node that may be stopped. A busy node can miss its calls too, so the caller must repeat them.
    pub(crate) fn impatient(url: &str) -> Self {
        Self::with_timeout(url, SHORT_TIMEOUT)
    }

    fn with_timeout(url: &str, timeout: Duration) -> Self {
        let client = RpcClient::builder(url).timeout(timeout).build();
        Self { client, timeout }
    }

    /// Adds a record if the node leads.
    pub(crate) async fn append(&self, record: &Value) -> RpcResult<Option<Place>> {
        let megabytes = u32::try_from(record.as_str().map_or(0, str::len) >> 20).unwrap();
        let client = self.client.with(CallOptions::new().timeout(self.timeout + megabytes * MEGABYTE_TIME));
        client.try_call("log.append", &json!({ "record": record })).await
    }

    pub(crate) async fn get(&self, index: Index) -> RpcResult<Option<Value>> {
        self.client.try_call("log.get", &index).await
    }

    pub(crate) async fn list(&self, after: Index, limit: u64) -> RpcResult<Page> {
        self.client.try_call("log.list", &json!({ "after": after, "limit": limit })).await
    }

    pub(crate) async fn state(&self) -> RpcResult<State> {
        self.client.try_call("log.state", &json!({})).await
    }
}
