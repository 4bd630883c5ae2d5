//! The store and the lock on etcd (3.4 or later) in place of this project's nodes.
//!
//! [`EtcdTransport`] answers the calls of the store with requests to etcd's JSON gateway. So every client of the store
//! works with etcd as well, and so does the lock, without knowing about it.
//!
//! What is different:
//!
//! - A command has no request id. So if its answer is lost, a put can end with [`KVError::Maybe`] where a cluster of
//!   this project still knows the result. The put is sent again, and is applied a second time if its key has been
//!   deleted meanwhile, and is back at the version that the put names.
//! - Leases last for whole seconds, at least two with the usual settings of etcd.
//! - Keys and values that are not UTF-8 text cannot be read. Lists and watches leave out such a key, and report such a
//!   value as `None` with a version above 0.
//! - Only calls that change something get a new revision, so several reads can report the same one.

mod gateway;
mod messages;
mod watch;

use std::fmt;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use traitwire::{
    Bytes, Call, Code, Executed, InProcessTransport, KVError, RpcError, RpcResult, Transport, async_trait,
};
use traitwire_raft::replicated::{Consistency, Replicated};

use self::gateway::{Gateway, Terms};
use self::messages::{
    Compare, Int, LeasesReply, RangeReply as FoundKeys, RangeRequest, Request, Response, Span, StreamMessage,
    TxnReply as TxnResponse, TxnRequest,
};
use crate::services::kv::{
    DeleteReply, Fence, GetReply, KeyRange, KvCalls, KvDeleteArgs, KvGetArgs, KvGrantLeaseArgs, KvPutArgs,
    KvRenewLeaseArgs, KvRevokeLeaseArgs, LeaseInfo, LeaseReply, Operation, OperationResult, PutReply, Range,
    RangeReply, Txn, TxnReply, check_key, check_range, check_ttl, check_txn, no_lease,
};
use crate::services::watch::KvWatchServer;
use crate::state::KvState;

/// How many leases are asked for at the same time.
const LEASE_CALLS_MAX: usize = 16;

/// Carries the calls of the store to etcd.
///
/// ```no_run
/// use traitwire::KvClient;
/// use traitwire_kv::kv_raft::client::ClusterKvClient;
///
/// # async fn example() -> Result<(), traitwire::KVError> {
/// let kv = ClusterKvClient::etcd(["http://127.0.0.1:2379".to_owned()]);
/// kv.put("colour", "blue", 0).await?;
/// # Ok(())
/// # }
/// ```
pub struct EtcdTransport {
    gateway: Arc<Gateway>,
    watch: InProcessTransport,
}

impl EtcdTransport {
    /// A transport to the etcd members with these URLs, which belong to one cluster. A URL may contain the name and the
    /// password of a user, as in `http://ada:secret@127.0.0.1:2379`. `http` replaces the default HTTP client.
    pub fn new(urls: impl IntoIterator<Item = String>, http: Option<&reqwest::Client>) -> Self {
        let gateway = Arc::new(Gateway::new(urls, http));
        let watch = InProcessTransport::new(Arc::new(KvWatchServer::new(watch::Watching::new(gateway.clone()))));
        Self { gateway, watch }
    }

    /// Carries out a call other than a watch with requests to etcd, and returns its reply as JSON.
    async fn answer(&self, call: &Call) -> RpcResult<Bytes> {
        let arguments = &call.arguments;
        let is_stale = Consistency::from_headers(&call.headers)? == Consistency::Stale;
        // Any other method must not run twice. If a grant does, the spare lease expires by itself.
        let is_repeatable = matches!(&*call.method, "get" | "range") || call.method.starts_with("lease.");
        let etcd = Etcd { gateway: &self.gateway, terms: Terms { is_repeatable, deadline: call.deadline } };
        match &*call.method {
            "get" => encode(&etcd.get(decode(arguments)?, is_stale).await?),
            "put" => encode(&etcd.put(decode(arguments)?).await?),
            "delete" => encode(&etcd.delete(decode(arguments)?).await?),
            "range" => encode(&etcd.range(decode(arguments)?, is_stale).await?),
            "txn" => encode(&etcd.txn(decode(arguments)?).await?),
            "lease.grant" => encode(&etcd.grant_lease(decode(arguments)?).await?),
            "lease.renew" => encode(&etcd.renew_lease(decode(arguments)?).await?),
            "lease.revoke" => encode(&etcd.revoke_lease(decode(arguments)?).await?),
            "lease.list" => encode(&etcd.list_leases().await?),
            other => Err(RpcError::unimplemented(format!("etcd has no method like `{other}`"))),
        }
    }
}

/// The methods of the store, as requests to etcd.
struct Etcd<'a> {
    gateway: &'a Gateway,
    terms: Terms,
}

/// The result of a write that expects a version.
struct ConditionalWrite {
    revision: u64,
    /// The version of the key if it was not the expected one, so that nothing was written.
    other_version: Option<u64>,
}

/// What [`Request::metadata`] has found. Both are 0 if the key does not exist.
#[derive(Default)]
struct Metadata {
    version: u64,
    revision: u64,
}

impl Etcd<'_> {
    async fn call<T: DeserializeOwned>(&self, path: &str, request: &impl Serialize) -> RpcResult<T> {
        self.gateway.call(path, request, self.terms).await
    }

    /// Runs a transaction of etcd: `success` if all of `compare` hold, and otherwise `failure`.
    async fn commit(
        &self,
        compare: Vec<Compare>,
        success: Vec<Request>,
        failure: Vec<Request>,
    ) -> RpcResult<TxnResponse> {
        self.call("kv/txn", &TxnRequest { compare, success, failure }).await
    }

    /// Runs a transaction, but fails without running either branch if the lock of `fence` is no longer held. For that,
    /// it is nested in an outer transaction that checks the fence.
    async fn commit_fenced(&self, request: TxnRequest, fence: Option<Fence>) -> RpcResult<TxnResponse> {
        let Some(fence) = fence else { return self.call("kv/txn", &request).await };
        let mut outer = self.commit(vec![Compare::fence(&fence)], vec![Request::Txn(request)], Vec::new()).await?;
        if !outer.succeeded {
            return Err(fence.broken());
        }
        let Some(Response::Txn { succeeded, responses }) = outer.responses.pop() else {
            return Err(RpcError::internal("etcd has not sent the result of the transaction").maybe_executed());
        };
        Ok(TxnResponse { header: outer.header, succeeded, responses })
    }

    async fn get(&self, KvGetArgs { key }: KvGetArgs, serializable: bool) -> RpcResult<GetReply> {
        check_key(&key)?;
        let request = RangeRequest { span: Span::only(&key), serializable, ..RangeRequest::default() };
        get_reply(&self.call("kv/range", &request).await?)
    }

    /// Runs `write` if `key` has this version and the lock of `fence`, if any, is still held. A lost lock is an error.
    /// A different version is not: the result then has it in `other_version`.
    async fn write_if(
        &self,
        write: Request,
        key: &str,
        version: u64,
        fence: Option<Fence>,
    ) -> RpcResult<ConditionalWrite> {
        check_key(key)?;
        let mut compare = vec![Compare::version(key, version)];
        // etcd does not say which comparison has failed, so the `else` branch reads the keys of both.
        let mut reads = vec![Request::metadata(key)];
        if let Some(fence) = &fence {
            compare.push(Compare::fence(fence));
            reads.push(Request::metadata(&fence.lock));
        }
        let reply = self.commit(compare, vec![write], reads).await?;
        let revision = reply.header.revision.0;
        if reply.succeeded {
            return Ok(ConditionalWrite { revision, other_version: None });
        }
        // The responses have the order of `reads`: the key, and then the lock.
        let mut found = reply.responses.iter().map(metadata);
        let current = found.next().unwrap_or_default();
        if let Some(fence) = fence
            && let Some(lock) = found.next()
        {
            // A missing key has revision 0, which must not match a token of 0.
            let is_held = lock.revision > 0 && lock.revision == fence.token;
            if !is_held {
                return Err(fence.broken());
            }
        }
        Ok(ConditionalWrite { revision, other_version: Some(current.version) })
    }

    async fn put(&self, args: KvPutArgs) -> RpcResult<PutReply> {
        let KvPutArgs { key, value, version, lease, fence } = args;
        if let Some(lease) = lease {
            check_lease(lease)?;
        }
        let put = Request::put(&key, &value, lease);
        let written = self.write_if(put, &key, version, fence).await?;
        Ok(match written.other_version {
            None => PutReply { version: version + 1, err: None },
            Some(version) => PutReply { version, err: Some(version_error(version)) },
        })
    }

    async fn delete(&self, KvDeleteArgs { key, version, fence }: KvDeleteArgs) -> RpcResult<DeleteReply> {
        let ConditionalWrite { revision, other_version } =
            self.write_if(Request::delete(&key), &key, version, fence).await?;
        Ok(match other_version {
            // Version 0 matches a key that does not exist, so there was nothing to delete.
            None if version == 0 => DeleteReply { revision, version: 0, err: Some(KVError::NoKey) },
            None => DeleteReply { revision, version: 0, err: None },
            Some(version) => DeleteReply { revision, version, err: Some(version_error(version)) },
        })
    }

    /// Reads one page of keys, and leaves out those that are not text. With `serializable`, any member may answer from
    /// its own copy, which may be stale.
    async fn range(&self, range: Range, serializable: bool) -> RpcResult<RangeReply> {
        check_range(&range)?;
        let Range { prefix, start, end, after, limit, keys_only } = range;
        let mut span = Span::from_range(&KeyRange { prefix, start, end });
        if let Some(after) = after {
            // No key lies between a key and that key with a zero byte appended.
            let successor = format!("{after}\0");
            // `span.key` is the first key of the span.
            span.key = span.key.max(successor.as_str().into());
        }
        let limit = Int(limit.into());
        let mut request = RangeRequest { span, limit, keys_only, serializable, ..RangeRequest::default() };
        let mut page = self.gateway.page(&request, self.terms).await?;
        // Any further page is read at the revision of the first.
        request.revision = page.header.revision;
        loop {
            let entries: Vec<_> = page.kvs.iter().filter_map(|found| found.entry(keys_only)).collect();
            // A caller continues after the last key of a page. If all keys were left out because they are not text, it
            // would have none, so the next page is read here.
            if entries.is_empty()
                && let Some(next) = page.next_key()
            {
                request.span.key = next;
                page = self.gateway.page(&request, self.terms).await?;
                continue;
            }
            return Ok(RangeReply { revision: request.revision.0, entries, more: page.more });
        }
    }

    async fn txn(&self, txn: Txn) -> RpcResult<TxnReply> {
        check_txn(&txn)?;
        for operation in txn.then.iter().chain(&txn.otherwise) {
            if let Operation::Put { lease: Some(lease), .. } = operation {
                check_lease(*lease)?;
            }
        }
        let Txn { conditions, then, otherwise, fence, unknown: _ } = txn;
        let operations = |all: &[_]| all.iter().map(Request::from).collect();
        // A condition becomes one comparison for each thing that it asks.
        let compare = conditions.iter().flat_map(Compare::all_of).collect();
        let request = TxnRequest { compare, success: operations(&then), failure: operations(&otherwise) };
        let reply = self.commit_fenced(request, fence).await?;
        let results: RpcResult<Vec<_>> = reply.responses.iter().map(operation_result).collect();
        // The transaction has run, even if its results cannot be converted.
        let results = results.map_err(RpcError::maybe_executed)?;
        Ok(TxnReply { revision: reply.header.revision.0, succeeded: reply.succeeded, results })
    }

    async fn grant_lease(&self, KvGrantLeaseArgs { ttl_ms, .. }: KvGrantLeaseArgs) -> RpcResult<LeaseReply> {
        check_ttl(&ttl_ms)?;
        let request = json!({ "TTL": Int(ttl_ms.div_ceil(1_000)) });
        let granted: messages::LeaseReply = self.call("lease/grant", &request).await?;
        Ok(LeaseReply { lease: granted.id.0, ttl_ms: granted.ttl.0 * 1_000 })
    }

    /// Renews a lease. etcd reports one that does not exist with a TTL of 0, which becomes an error here.
    async fn renew_lease(&self, KvRenewLeaseArgs { lease, .. }: KvRenewLeaseArgs) -> RpcResult<LeaseReply> {
        check_lease(lease)?;
        let renewed = self.call("lease/keepalive", &json!({ "ID": Int(lease) })).await?;
        match renewed {
            StreamMessage::Result(messages::LeaseReply { ttl: Int(0), .. }) => Err(no_lease(lease)),
            StreamMessage::Result(renewed) => Ok(LeaseReply { lease, ttl_ms: renewed.ttl.0 * 1_000 }),
            StreamMessage::Error(error) => {
                Err(gateway::replies::error_from(&error).unwrap_or_else(|| RpcError::internal(error.to_string())))
            }
        }
    }

    /// Revokes a lease, and returns whether it existed.
    async fn revoke_lease(&self, KvRevokeLeaseArgs { lease, .. }: KvRevokeLeaseArgs) -> RpcResult<bool> {
        // etcd gives no lease such a number, so there is nothing to ask.
        if check_lease(lease).is_err() {
            return Ok(false);
        }
        let revoked: RpcResult<serde_json::Value> = self.call("lease/revoke", &json!({ "ID": Int(lease) })).await;
        match revoked {
            Ok(_) => Ok(true),
            // This is certain only if no earlier attempt, whose answer was lost, can have revoked the lease.
            Err(error) if error.code() == Code::NotFound && error.executed() == Executed::No => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// All leases, ordered by id. etcd lists only the ids, so each lease takes another request.
    async fn list_leases(&self) -> RpcResult<Vec<LeaseInfo>> {
        let all: LeasesReply = self.call("lease/leases", &json!({})).await?;
        let infos = stream::iter(all.leases).map(|lease| self.lease_info(lease.id));
        let infos: Vec<Option<LeaseInfo>> = infos.buffered(LEASE_CALLS_MAX).try_collect().await?;
        let mut infos: Vec<_> = infos.into_iter().flatten().collect();
        infos.sort_unstable_by_key(|info| info.lease);
        Ok(infos)
    }

    /// The details of a lease, or `None` if it has expired since it was listed.
    async fn lease_info(&self, id: Int) -> RpcResult<Option<LeaseInfo>> {
        let request = json!({ "ID": id, "keys": true });
        let found: messages::LeaseReply = self.call("lease/timetolive", &request).await?;
        if found.granted_ttl == Int(0) {
            return Ok(None);
        }
        Ok(Some(LeaseInfo {
            lease: found.id.0,
            ttl_ms: found.granted_ttl.0 * 1_000,
            left_ms: found.ttl.0 * 1_000,
            keys: found.keys.len() as u64,
            owner: None,
        }))
    }
}

#[async_trait]
impl Transport for EtcdTransport {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        self.gateway.check_cleartext(&call)?;
        // A method that `Kv` does not have, such as `watch`, counts as a query.
        let is_query = || KvCalls::<KvState>::method(&call.method).is_none_or(|method| method.is_read_only());
        if call.headers.contains_key(&traitwire::IDEMPOTENCY_KEY) && !is_query() {
            let message = "idempotency keys are not available with etcd, which keeps none: send the call without one";
            return Err(RpcError::new(traitwire::Code::FailedPrecondition, message).not_executed());
        }
        if call.wants_stream() { self.watch.send(call).await } else { self.answer(&call).await }
    }
}

impl fmt::Debug for EtcdTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EtcdTransport").field(&self.gateway).finish()
    }
}

fn decode<T: DeserializeOwned>(arguments: &Bytes) -> RpcResult<T> {
    serde_json::from_slice(arguments).map_err(|error| RpcError::invalid_argument(error.to_string()))
}

fn encode(reply: &impl Serialize) -> RpcResult<Bytes> {
    let text = serde_json::to_vec(reply).map_err(|error| RpcError::internal(error.to_string()))?;
    Ok(text.into())
}

/// Refuses a number that etcd gives to no lease: 0 stands for none there.
fn check_lease(lease: u64) -> RpcResult<()> {
    let is_possible = lease > 0 && i64::try_from(lease).is_ok();
    if is_possible { Ok(()) } else { Err(no_lease(lease)) }
}

fn get_reply(reply: &FoundKeys) -> RpcResult<GetReply> {
    match reply.kvs.first() {
        Some(found) => Ok(GetReply { value: found.value()?, version: found.version.0, err: None }),
        None => Ok(GetReply { value: String::new(), version: 0, err: Some(KVError::NoKey) }),
    }
}

/// Converts etcd's result of one operation of a transaction. Fails for a value that is not text.
fn operation_result(response: &Response) -> RpcResult<OperationResult> {
    match response {
        Response::Range(found) => Ok(OperationResult::Get(get_reply(found)?)),
        // etcd reports only the key as it was before, with version 0 if it did not exist.
        Response::Put { prev_kv } => Ok(OperationResult::Put { version: prev_kv.version.0 + 1 }),
        Response::Delete { prev_kvs } => {
            let version = prev_kvs.first().map_or(0, |deleted| deleted.version.0);
            Ok(OperationResult::Delete { version })
        }
        Response::Txn { .. } => Err(RpcError::internal("etcd has sent an unexpected result")),
    }
}

/// The version and the revision in the response to a `Request::metadata`.
fn metadata(response: &Response) -> Metadata {
    if let Response::Range(FoundKeys { kvs, .. }) = response
        && let Some(found) = kvs.first()
    {
        return Metadata { version: found.version.0, revision: found.mod_revision.0 };
    }
    Metadata::default()
}

/// The error for a write that did not expect the key to have this version.
fn version_error(version: u64) -> KVError {
    if version == 0 { KVError::NoKey } else { KVError::Version }
}

#[cfg(test)]
mod tests {
    use traitwire::CallOptions;

    use super::*;
    use crate::kv_raft::client::ClusterKvClient;

    #[tokio::test]
    async fn a_command_with_an_idempotency_key_is_not_sent() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let kv = ClusterKvClient::etcd([format!("http://{}", silent.local_addr().unwrap())]);
        let refused = kv.stub().with(CallOptions::new().idempotency_key("a")).put("k", "v", 0, None, None).await;
        assert_eq!(refused.map_err(|it| (it.code(), it.executed())), Err((Code::FailedPrecondition, Executed::No)));
    }
}
