//! The key-value service as an ordinary service, whose servers can hang, fail or forward calls. On the wire it is the
//! same as that of the store.
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::{json, value::to_raw_value};
use traitwire::{CallContext, KVError, RpcResult, Version};
use traitwire_kv::services::kv::{GetReply, PutReply};
use traitwire_kv::store::Store;
use traitwire_raft::services::rsm::{
    BatchReply, QueryArgs, QueryBatchArgs, QueryReply, ReadIndexReply, ReplyErr, SessionReply, StatusReply, SubmitArgs,
    SubmitBatchArgs, SubmitReply,
};

#[traitwire::service]
pub(crate) trait AsyncKv: Send + Sync {
    #[rpc(read_only)]
    async fn get(&self, key: String) -> RpcResult<GetReply>;
    async fn put(&self, key: String, value: String, version: Version) -> RpcResult<PutReply>;
}

/// The methods of `Rsm` that a client needs.
#[traitwire::service(prefix = "rsm")]
pub(crate) trait ClientRsm: Send + Sync {
    async fn open_session(&self) -> Result<SessionReply, ReplyErr>;
    async fn submit(&self, args: SubmitArgs) -> Result<SubmitReply, ReplyErr>;
    async fn query(&self, args: QueryArgs) -> Result<QueryReply, ReplyErr>;
    async fn submit_batch(&self, args: SubmitBatchArgs) -> Result<BatchReply, ReplyErr>;
    async fn query_batch(&self, args: QueryBatchArgs) -> Result<BatchReply, ReplyErr>;
    async fn read_index(&self) -> Result<ReadIndexReply, ReplyErr>;
    async fn status(&self) -> RpcResult<StatusReply>;
}

/// Whether the current call asks a follower to pass it on to the leader.
pub(crate) fn is_asked_to_forward() -> bool {
    CallContext::current().is_some_and(|context| context.headers.contains_key("x-traitwire-forward"))
}

/// The store that all nodes of a test have in common.
#[derive(Default)]
pub(crate) struct SharedStore(Mutex<Store>);

impl SharedStore {
    fn store(&self) -> MutexGuard<'_, Store> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, key: &str) -> GetReply {
        match self.store().get(key) {
            Some((value, version)) => GetReply { value: value.to_owned(), version, err: None },
            None => GetReply { value: String::new(), version: 0, err: Some(KVError::NoKey) },
        }
    }

    pub(crate) fn put(&self, key: &str, value: &str, version: Version) -> PutReply {
        let (version, result) = self.store().put(key, value, version);
        PutReply { version, err: result.err() }
    }

    /// Runs a command as the leader of a cluster does.
    pub(crate) fn submit(&self, args: &SubmitArgs) -> SubmitReply {
        let command: serde_json::Value = serde_json::from_str(args.command.get()).unwrap();
        let text = |name: &str| command["put"][name].as_str().unwrap();
        let reply = self.put(text("key"), text("value"), command["put"]["version"].as_u64().unwrap());
        SubmitReply { reply: to_raw_value(&json!({ "put": reply })).unwrap() }
    }

    /// Answers a query as the leader of a cluster does.
    pub(crate) fn query(&self, args: &QueryArgs) -> QueryReply {
        let question: serde_json::Value = serde_json::from_str(args.question.get()).unwrap();
        QueryReply { answer: to_raw_value(&self.get(question["get"]["key"].as_str().unwrap())).unwrap() }
    }
}
