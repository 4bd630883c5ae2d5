//! Which keys a call needs, found by running it on a state that takes notes.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, CallContext, Code, RpcError, RpcResult, RpcStream, Server, Version};
use traitwire_raft::replicated::{Machine, Replicated};
use traitwire_raft::rsm::{ApplyContext, RawStateMachine};
use traitwire_raft::services::raft::Member;
use traitwire_raft::services::rsm::{
    BatchReply, DropKeysArgs, ForwardArgs, KeyHolder, KeyHoldersReply, OverviewArgs, OverviewReply, PauseArgs,
    QueryArgs, QueryBatchArgs, QueryReply, ReadIndexReply, ReplyErr, Rsm, RsmServer, SessionReply, StatusReply,
    SubmitArgs, SubmitBatchArgs, SubmitReply, UnreachablePeer, VersionsReply,
};

use crate::services::kv::{
    DeleteReply, Fence, GetReply, KeyRange, Kv, KvCalls, LeaseInfo, LeaseReply, Operation, PutReply, Range, RangeReply,
    TXN_PARTS_MAX, Txn, TxnReply,
};
use crate::services::watch::{Changes, KvWatch, KvWatchServer};

/// What a call does with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
    /// Uses a lease, which only makes sense for callers who may change some key.
    Lease,
    /// Gives a key this lease, which must belong to the caller.
    Attach(u64),
    /// Removes the keys of this lease.
    Revoke(u64),
}

/// What a call needs.
pub(super) struct Needs {
    /// The keys. A single one stands for all that begin with it, which makes no difference to permissions.
    pub(super) keys: Vec<(Access, KeyRange)>,
    /// The arguments with which the call goes on.
    pub(super) arguments: Bytes,
    /// Whether the method is one for clients. This module does not know what others need.
    pub(super) is_known: bool,
}

impl Needs {
    fn new(keys: Vec<(Access, KeyRange)>, arguments: Bytes) -> Self {
        Self { keys, arguments, is_known: true }
    }
}

/// Calls that need no keys.
const WITHOUT_KEYS: [&str; 4] = ["member.list", "member.watch", "rsm.versions", "rsm.overview"];

/// Finds out which keys a call of the caller `owner` would read or change, without touching the store. Calls of leases
/// get new arguments that name `owner`. Fails if the arguments are invalid. An unknown method is no error: the result
/// then has `is_known: false`.
pub(super) async fn needs(owner: &str, call: &Call) -> RpcResult<Needs> {
    let method = call.descriptor.map_or(&*call.method, |method| method.name);
    let arguments = call.arguments.clone();
    if WITHOUT_KEYS.contains(&method) {
        return Ok(Needs::new(Vec::new(), arguments));
    }
    if let Some(descriptor) = Calls::method(method) {
        let text = std::str::from_utf8(&arguments).map_err(|_| RpcError::invalid_argument("this is not UTF-8"))?;
        Calls::check(method, text)?;
        let mut notes = Notes::new(owner);
        let cx = context();
        // Only the noted keys matter. `?` passes on a call that cannot run, and the method's own result is dropped.
        let _ = if descriptor.is_read_only() {
            Calls::answer(&notes, &cx, method, text)?.map(drop)
        } else {
            Calls::run(&mut notes, &cx, method, text)?.map(drop)
        };
        let keys = std::mem::take(&mut *notes.keys.lock());
        return Ok(Needs::new(keys, notes.arguments.map_or(arguments, Bytes::from)));
    }
    // It is not a method of `Kv`. It may be a watch, or a call of `Rsm` that carries commands or queries.
    let recorder = Arc::new(Recorder { owner: owner.to_owned(), noted: Mutex::default() });
    let rsm = RsmServer::from_arc(recorder.clone());
    let watch = KvWatchServer::from_arc(recorder.clone());
    let servers: [&dyn Server; 2] = [&rsm, &watch];
    let Some(server) = servers.into_iter().find(|server| server.method(method).is_some()) else {
        return Ok(Needs { keys: Vec::new(), arguments, is_known: false });
    };
    // The recorder takes the call in place of the real service. Its reply is a dummy, and only its notes count.
    let result = CallContext::from(call).scope(server.try_dispatch(method, arguments.clone())).await;
    match recorder.noted.lock().take() {
        Some(Noted { keys, new_arguments }) => Ok(Needs::new(keys, new_arguments.map_or(arguments, Bytes::from))),
        // The call has failed before anything was noted, for example because its arguments are invalid.
        None => Err(result.err().unwrap_or_else(|| RpcError::internal("nothing was noted"))),
    }
}

type Calls = KvCalls<Notes>;

/// A context for [`Notes`], which reads nothing from it.
fn context() -> ApplyContext {
    ApplyContext::new(0, Duration::ZERO, 0)
}

/// A state without keys, which notes those that calls name.
#[derive(Default, Serialize, Deserialize)]
struct Notes {
    owner: String,
    #[serde(skip)]
    keys: Mutex<Vec<(Access, KeyRange)>>,
    /// Replaces the arguments of a call of a lease, so that they name the caller as its owner, whatever it has sent.
    arguments: Option<String>,
}

impl Notes {
    fn new(owner: &str) -> Self {
        Self { owner: owner.to_owned(), ..Self::default() }
    }

    fn note(&self, access: Access, range: KeyRange) {
        self.keys.lock().push((access, range));
    }

    fn note_key(&self, access: Access, key: &str) {
        self.note(access, KeyRange::with_prefix(key));
    }

    fn note_lease(&self, lease: Option<u64>) {
        if let Some(lease) = lease {
            self.note(Access::Attach(lease), KeyRange::default());
        }
    }

    fn note_fence(&self, fence: Option<Fence>) {
        if let Some(fence) = fence {
            self.note_key(Access::Read, &fence.lock);
        }
    }
}

impl Kv for Notes {
    fn get(&self, _: &ApplyContext, key: &str) -> GetReply {
        self.note_key(Access::Read, key);
        GetReply { value: String::new(), version: 0, err: None }
    }

    fn put(
        &mut self,
        _: &ApplyContext,
        key: &str,
        _: &str,
        _: Version,
        lease: Option<u64>,
        fence: Option<Fence>,
    ) -> RpcResult<PutReply> {
        self.note_key(Access::Write, key);
        self.note_fence(fence);
        self.note_lease(lease);
        Ok(PutReply { version: 0, err: None })
    }

    fn delete(&mut self, _: &ApplyContext, key: &str, _: Version, fence: Option<Fence>) -> RpcResult<DeleteReply> {
        self.note_key(Access::Write, key);
        self.note_fence(fence);
        Ok(DeleteReply { revision: 0, version: 0, err: None })
    }

    fn range(&self, _: &ApplyContext, range: Range) -> RangeReply {
        let Range { prefix, start, end, after: _, limit: _, keys_only: _ } = range;
        self.note(Access::Read, KeyRange { prefix, start, end });
        RangeReply { revision: 0, entries: Vec::new(), more: false }
    }

    fn txn(&mut self, _: &ApplyContext, txn: Txn) -> RpcResult<TxnReply> {
        self.note_fence(txn.fence);
        for condition in txn.conditions {
            self.note_key(Access::Read, &condition.key);
            self.note_fence(condition.fence);
        }
        for operation in txn.then.iter().chain(&txn.otherwise) {
            let access = match operation {
                Operation::Get { .. } => Access::Read,
                Operation::Put { .. } | Operation::Delete { .. } => Access::Write,
            };
            self.note_key(access, operation.key());
            if let Operation::Put { lease, .. } = operation {
                self.note_lease(*lease);
            }
        }
        Ok(TxnReply { revision: 0, succeeded: true, results: Vec::new() })
    }

    fn grant_lease(&mut self, _: &ApplyContext, ttl_ms: u64, _: Option<String>) -> RpcResult<LeaseReply> {
        self.note(Access::Lease, KeyRange::default());
        self.arguments = Some(json!({ "ttl_ms": ttl_ms, "owner": self.owner }).to_string());
        Ok(LeaseReply { lease: 0, ttl_ms })
    }

    fn renew_lease(&mut self, _: &ApplyContext, lease: u64, _: Option<String>) -> RpcResult<LeaseReply> {
        self.note(Access::Lease, KeyRange::default());
        self.arguments = Some(json!({ "lease": lease, "owner": self.owner }).to_string());
        Ok(LeaseReply { lease, ttl_ms: 0 })
    }

    fn revoke_lease(&mut self, _: &ApplyContext, lease: u64, _: Option<String>) -> bool {
        self.note(Access::Revoke(lease), KeyRange::default());
        self.arguments = Some(json!({ "lease": lease, "owner": self.owner }).to_string());
        true
    }

    fn list_leases(&self, _: &ApplyContext) -> RpcResult<Vec<LeaseInfo>> {
        self.note(Access::Read, KeyRange::default());
        Ok(Vec::new())
    }

    fn expire_leases(&mut self, _: &ApplyContext) -> u64 {
        self.note(Access::Write, KeyRange::default());
        0
    }
}

/// What a [`Recorder`] has found out about a call.
struct Noted {
    keys: Vec<(Access, KeyRange)>,
    /// The arguments with which the call goes on, if they differ from its own.
    new_arguments: Option<String>,
}

/// Takes the calls of the services in front of the state, and notes what they need.
struct Recorder {
    owner: String,
    noted: Mutex<Option<Noted>>,
}

impl Recorder {
    fn record(&self, keys: Vec<(Access, KeyRange)>, new_arguments: Option<String>) {
        *self.noted.lock() = Some(Noted { keys, new_arguments });
    }

    fn needs_nothing(&self) {
        self.record(Vec::new(), None);
    }

    /// Adds the keys that a command of `Kv` needs to `needed`. A command that grants, renews or revokes a lease is also
    /// rewritten to name the caller as the owner. Returns whether `command` was rewritten.
    fn note_command(
        &self,
        command: &mut Box<RawValue>,
        needed: &mut Vec<(Access, KeyRange)>,
    ) -> Result<bool, ReplyErr> {
        let mut machine = Machine::<Calls>::new(Notes::new(&self.owner));
        // Running the command on `Notes` collects its keys, and for a lease its new arguments.
        machine.apply_raw(&context(), command.get())?;
        let Notes { keys, arguments, .. } = machine.state();
        // The node validates every command later. Two kinds are also validated here. A command that is rewritten
        // needs its name. A command with too many parts is refused before each part costs a permission check.
        if arguments.is_some() || keys.lock().len() > TXN_PARTS_MAX {
            let name = Machine::<Calls>::check_command(command.get())?.unwrap_or_default();
            if let Some(arguments) = arguments {
                let changed = RawValue::from_string(format!(r#"{{"{name}":{arguments}}}"#));
                *command = changed.expect("the arguments are JSON, and the names of methods need no escapes");
            }
        }
        needed.append(&mut keys.lock());
        Ok(arguments.is_some())
    }

    /// Records the keys that these queries of `Kv` read as all that the call needs.
    fn note_queries(&self, queries: &[Box<RawValue>]) -> Result<(), ReplyErr> {
        let machine = Machine::<Calls>::new(Notes::new(&self.owner));
        for query in queries {
            // Only the noted keys matter, not the reply.
            let _ = machine.query_raw(&context(), query.get())?;
        }
        let keys = std::mem::take(&mut *machine.state().keys.lock());
        self.record(keys, None);
        Ok(())
    }
}

fn encoded(arguments: &impl Serialize) -> String {
    serde_json::to_string(arguments).expect("they were read from JSON")
}

#[traitwire::async_trait]
impl Rsm for Recorder {
    async fn open_session(&self) -> Result<SessionReply, ReplyErr> {
        self.needs_nothing();
        Ok(SessionReply { session: 0 })
    }

    async fn submit(&self, mut args: SubmitArgs) -> Result<SubmitReply, ReplyErr> {
        let mut keys = Vec::new();
        let is_changed = self.note_command(&mut args.command, &mut keys)?;
        self.record(keys, is_changed.then(|| encoded(&args)));
        Ok(SubmitReply { reply: RawValue::NULL.to_owned() })
    }

    async fn query(&self, args: QueryArgs) -> Result<QueryReply, ReplyErr> {
        self.note_queries(&[args.question])?;
        Ok(QueryReply { answer: RawValue::NULL.to_owned() })
    }

    async fn submit_batch(&self, mut args: SubmitBatchArgs) -> Result<BatchReply, ReplyErr> {
        let mut keys = Vec::new();
        let mut is_changed = false;
        for numbered in &mut args.commands {
            is_changed |= self.note_command(&mut numbered.command, &mut keys)?;
        }
        self.record(keys, is_changed.then(|| encoded(&args)));
        Ok(BatchReply { outcomes: Vec::new() })
    }

    async fn query_batch(&self, args: QueryBatchArgs) -> Result<BatchReply, ReplyErr> {
        self.note_queries(&args.questions)?;
        Ok(BatchReply { outcomes: Vec::new() })
    }

    async fn read_index(&self) -> Result<ReadIndexReply, ReplyErr> {
        self.needs_nothing();
        Ok(ReadIndexReply { index: 0 })
    }

    async fn status(&self) -> RpcResult<StatusReply> {
        self.needs_nothing();
        Err(RpcError::new(Code::Unavailable, "these are only notes"))
    }

    async fn versions(&self) -> RpcResult<VersionsReply> {
        Err(not_for_clients())
    }

    async fn retry_timers(&self) -> RpcResult<()> {
        Err(not_for_clients())
    }

    async fn reset_date(&self) -> RpcResult<()> {
        Err(not_for_clients())
    }

    async fn forward(&self, _: ForwardArgs) -> Result<BatchReply, ReplyErr> {
        Err(ReplyErr::Failed(not_for_clients()))
    }

    async fn overview(&self, _: OverviewArgs) -> RpcResult<OverviewReply> {
        Err(not_for_clients())
    }

    async fn probe(&self, _: Vec<Member>) -> RpcResult<Vec<UnreachablePeer>> {
        Err(not_for_clients())
    }

    async fn key_holders(&self) -> RpcResult<KeyHoldersReply> {
        Err(not_for_clients())
    }

    async fn drop_keys(&self, _: DropKeysArgs) -> RpcResult<KeyHolder> {
        Err(not_for_clients())
    }

    async fn pause(&self, _: PauseArgs) -> RpcResult<()> {
        Err(not_for_clients())
    }
}

/// The error of a method of `Rsm` whose needs the recorder does not know. It notes nothing, so the call fails.
fn not_for_clients() -> RpcError {
    RpcError::new(Code::PermissionDenied, "a token that is limited to some keys may not call this method")
        .not_executed()
}

#[traitwire::async_trait]
impl KvWatch for Recorder {
    async fn watch(&self, ranges: Vec<KeyRange>, _: Option<u64>, _: bool, _: bool) -> RpcResult<RpcStream<Changes>> {
        let ranges = if ranges.is_empty() { vec![KeyRange::default()] } else { ranges };
        let keys = ranges.into_iter().map(|range| (Access::Read, range)).collect();
        self.record(keys, None);
        Err(RpcError::new(Code::Unavailable, "these are only notes"))
    }
}
