//! Calls the leader of the cluster, which may be this node or another one.

mod commands;
mod reads;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;
use traitwire::codegen::WrappedLayers;
use traitwire::http::HeaderName;
use traitwire::{Call, CallOptions, RpcError};

use self::commands::Forwarder;
pub(crate) use self::commands::Request;
use self::reads::SharedReads;
use super::freshness::Freshness;
use super::others::Others;
use crate::access::caller_name;
use crate::rsm::{DynRsm, RawStateMachine, RsmHandle, StateMachine, commit_deadline, deadline, undecodable};
use crate::rules;
use crate::services::raft::Index;
use crate::services::rsm::{QueryArgs, ReplyErr, Rsm as _, RsmStub};

/// The pause before a node looks for the leader again.
const LEADER_PAUSE: Duration = Duration::from_millis(20);

/// Calls the leader of a node's cluster, wherever it is. [`Node::leader`](super::Node::leader) creates it.
pub struct LeaderClient<M> {
    rsm: Arc<RsmHandle<M>>,
    inner: DynLeaderClient,
}

/// How to reach the leader.
pub enum Leader<M> {
    /// This node leads.
    Local(Arc<RsmHandle<M>>),
    /// Another node leads.
    Remote(RsmStub),
}

impl<M> Clone for LeaderClient<M> {
    fn clone(&self) -> Self {
        Self { rsm: self.rsm.clone(), inner: self.inner.clone() }
    }
}

impl<M> fmt::Debug for LeaderClient<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderClient").finish_non_exhaustive()
    }
}

impl<M> fmt::Debug for Leader<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Local(_) => "Local",
            Self::Remote(_) => "Remote",
        })
    }
}

impl<M: RawStateMachine> LeaderClient<M> {
    pub(super) fn new(rsm: Arc<RsmHandle<M>>, inner: DynLeaderClient) -> Self {
        Self { rsm, inner }
    }

    /// Calls the leader. Repeats the call while it has certainly had no effect: this node cannot know whether the
    /// caller would accept a second execution. Reads are 0 bytes long, and get [`WAIT_MAX`](crate::rsm::WAIT_MAX). A
    /// command of `command_bytes` waits for its reply until the caller's deadline, or for 30 s without one.
    ///
    /// # Errors
    /// The error of the last call, or that no leader is known.
    pub async fn call<T, F: Future<Output = Result<T, ReplyErr>>>(
        &self,
        command_bytes: usize,
        call: impl Fn(Leader<M>) -> F,
    ) -> Result<T, ReplyErr> {
        let call = move |route| match route {
            Route::Local => call(Leader::Local(self.rsm.clone())),
            Route::Remote(stub) => call(Leader::Remote(stub)),
        };
        self.inner.call(command_bytes, call).await
    }

    /// Runs a command, and returns its reply once the command cannot be lost. Both are JSON.
    ///
    /// # Errors
    /// See [`ReplyErr`], which says whether the command may still take effect.
    pub async fn submit_raw(&self, command: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        self.inner.submit_raw(command).await
    }

    /// Answers a query from a state that contains every command acknowledged before this call. Both are JSON.
    ///
    /// # Errors
    /// If no leader answers in time, or if the query is invalid.
    pub async fn query_raw(&self, query: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        self.inner.query_raw(query).await
    }

    /// Waits until the state of this node contains every command acknowledged before this call.
    ///
    /// # Errors
    /// If no leader answers in time, or if this node is far behind.
    pub async fn catch_up(&self) -> Result<(), ReplyErr> {
        self.inner.catch_up().await
    }

    /// Completes once the state of this node may be stale: the node is stopping, has left its cluster, has known no
    /// leader for five election timeouts, or is 5 s behind. Close streams of the state with the returned `unavailable`,
    /// so that their callers continue at another node.
    pub async fn outdated(&self) -> RpcError {
        self.inner.outdated().await
    }
}

impl<M: StateMachine> LeaderClient<M> {
    /// Runs a command on every node, and returns its reply once the command cannot be lost.
    ///
    /// # Errors
    /// See [`ReplyErr`], which says whether the command may still take effect.
    pub async fn submit(&self, command: &M::Command) -> Result<M::Reply, ReplyErr> {
        let command = to_raw_value(command).map_err(|error| ReplyErr::Invalid(error.to_string()))?;
        let reply = self.submit_raw(&command).await?;
        // `true`: the command has taken effect, although its reply cannot be read.
        serde_json::from_str(reply.get()).map_err(|error| undecodable(&error, true))
    }

    /// Answers a query from a state that contains every command acknowledged before this call.
    ///
    /// # Errors
    /// If no leader answers in time.
    pub async fn query(&self, query: &M::Query) -> Result<M::Answer, ReplyErr> {
        let query = to_raw_value(query).map_err(|error| ReplyErr::Invalid(error.to_string()))?;
        let answer = self.query_raw(&query).await?;
        // `false`: a query has no effect.
        serde_json::from_str(answer.get()).map_err(|error| undecodable(&error, false))
    }
}

/// A [`LeaderClient`] without the type of the state machine. Methods that both have are documented there.
#[derive(Clone)]
pub(crate) struct DynLeaderClient {
    rsm: Arc<DynRsm>,
    others: Arc<Others>,
    freshness: Arc<Freshness>,
    forwarder: Arc<Forwarder>,
    reads: Arc<SharedReads>,
}

/// Where a call to the leader goes.
pub(crate) enum Route<Stub> {
    /// This node leads.
    Local,
    /// Another node leads.
    Remote(Stub),
}

impl DynLeaderClient {
    pub(super) fn new(rsm: Arc<DynRsm>, others: Arc<Others>, freshness: Arc<Freshness>) -> Self {
        Self { rsm, others, freshness, forwarder: Arc::new(Forwarder::new()), reads: Arc::default() }
    }

    /// Runs `call` with the route to the leader, and again after a pause while it has certainly had no effect. Gives up
    /// with the last error at a deadline, which is later the greater `command_bytes` is. A command that is under way
    /// may take longer than that.
    pub(crate) async fn call<T, F: Future<Output = Result<T, ReplyErr>>>(
        &self,
        command_bytes: usize,
        call: impl Fn(Route<RsmStub>) -> F,
    ) -> Result<T, ReplyErr> {
        let end = deadline(command_bytes);
        let answer_by = commit_deadline(command_bytes);
        let mut last_error = ReplyErr::WrongLeader { leader: None, submitted: false };
        loop {
            if let Some(route) = self.route_for_caller() {
                let answer = if command_bytes == 0 {
                    tokio::time::timeout_at(end, call(route)).await.unwrap_or_else(|_| Err(no_answer_in_time()))
                } else {
                    let term = self.rsm.raft().status().term;
                    Box::pin(self.while_leader_lasts(term, answer_by, call(route))).await
                };
                last_error = match answer {
                    Ok(reply) => return Ok(reply),
                    // A failed call to one node becomes `unavailable`, because another node may answer.
                    Err(error) => error.for_cluster(),
                };
                if !is_safe_to_retry(&last_error) {
                    return Err(last_error);
                }
            }
            if Instant::now() + LEADER_PAUSE >= end {
                return Err(self.with_cause_if_leaderless(last_error));
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    }

    pub(crate) async fn submit_raw(&self, command: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        self.submit(Request { command, method: None, request_id: None, key: None, announce: None }).await
    }

    /// Lets the leader answer a query. The query and its answer are JSON.
    pub(crate) async fn query_raw(&self, query: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        let ask = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.rsm.query_raw(query).await,
                Route::Remote(stub) => Ok(stub.query(QueryArgs { question: query.to_owned() }).await?.answer),
            }
        };
        // The 0 is the size of the command, by which the time limit grows. A read has none.
        self.call(0, ask).await
    }

    /// Asks the leader for the index up to which a linearizable read must see the log.
    pub(super) async fn read_index(&self) -> Result<Index, ReplyErr> {
        let ask = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.rsm.read_index().await,
                Route::Remote(stub) => self.read_index_from(&stub).await,
            }
        };
        // The 0 is the size of the command, by which the time limit grows. A read has none.
        self.call(0, ask).await
    }

    /// The read index of another node, which leads.
    ///
    /// It lies below what this node has applied only if a quorum has gone back to earlier disks. Terms repeat then, so
    /// Raft may see no conflict, and the state of this node must not pass for that of the cluster.
    pub(crate) async fn read_index_from(&self, leader: &RsmStub) -> Result<Index, ReplyErr> {
        let applied = self.rsm.applied_index();
        let index = leader.read_index().await?.index;
        if index < applied {
            let message = format!(
                "this node has applied revision {applied}, but its leader only {index}: a quorum has lost data"
            );
            return Err(ReplyErr::NoAnswer { message, submitted: false, cause: None });
        }
        Ok(index)
    }

    /// Waits until the state of this node contains every command acknowledged before this call.
    pub(crate) async fn catch_up(&self) -> Result<(), ReplyErr> {
        let index = self.read_index().await?;
        // This waits briefly for this node to apply the index.
        if self.rsm.catches_up(index).await {
            return Ok(());
        }
        Err(ReplyErr::NoAnswer { message: "this node is behind the leader".into(), submitted: false, cause: None })
    }

    pub(crate) async fn outdated(&self) -> RpcError {
        RpcError::unavailable(self.freshness.outdated(&self.rsm).await).not_executed()
    }

    /// The leader, as far as this node knows, for a call on behalf of the current caller.
    fn route_for_caller(&self) -> Option<Route<RsmStub>> {
        match self.route()? {
            Route::Local => Some(Route::Local),
            Route::Remote(stub) => Some(Route::Remote(self.for_caller(stub))),
        }
    }

    /// The way to the leader. `None` if this node knows no leader, or has no usable URL for it.
    fn route(&self) -> Option<Route<RsmStub>> {
        let raft = self.rsm.raft();
        let leader = raft.status().leader?;
        if leader == raft.id() {
            return Some(Route::Local);
        }
        let is_url_of_other_cluster = raft.problems().leader_in_other_cluster(Some(leader)).is_some();
        if is_url_of_other_cluster {
            return None;
        }
        self.others.rsm(leader).map(Route::Remote)
    }

    /// Whether the nodes use mutual TLS, by which the leader can tell a node from a client.
    fn has_certificates(&self) -> bool {
        self.rsm.raft().profile().http.is_some()
    }

    /// Adds the headers by which the leader recognizes the current caller. With certificates, the leader trusts this
    /// node, and the caller's name is enough. Without them, it needs the caller's own headers.
    fn for_caller(&self, stub: RsmStub) -> RsmStub {
        let cluster = self.rsm.raft().cluster();
        let options = if self.has_certificates() { caller_name::pass_on(cluster) } else { headers_for_layers() };
        match options {
            Some(options) => stub.with(options),
            None => stub,
        }
    }

    /// Replaces the error "no leader is known" with the problem of this node that causes it, if there is one.
    fn with_cause_if_leaderless(&self, error: ReplyErr) -> ReplyErr {
        let ReplyErr::WrongLeader { leader: None, submitted } = error else { return error };
        let leader = self.rsm.raft().status().leader;
        let problems = self.rsm.raft().problems();
        // Either this node cannot take part in its cluster, or its URL for the leader leads to another one.
        match problems.own().or_else(|| problems.leader_in_other_cluster(leader)) {
            Some(message) => ReplyErr::NoAnswer { message, submitted, cause: None },
            None => error,
        }
    }
}

/// The error of a call that this node has stopped waiting for. The leader may still run it.
fn no_answer_in_time() -> ReplyErr {
    ReplyErr::NoAnswer { message: "no answer in time".into(), submitted: true, cause: None }
}

/// The headers of the current call, if layers will check it again at the leader. Without certificates, the leader
/// cannot tell a node from a client, so its layers need the caller's own credentials. `None` if there is nothing to
/// pass on.
fn headers_for_layers() -> Option<CallOptions> {
    // These describe the caller's own request. The forwarded call has its own.
    let is_protocol_header = |name: &HeaderName| {
        let prefixes =
            ["accept", "connect-", "content-", "idempotency-", "sec-", "user-agent", "x-idempotency-", "x-traitwire-"];
        prefixes.iter().any(|prefix| name.as_str().starts_with(prefix))
    };
    let layers = WrappedLayers::current()?;
    let forwarded = layers.headers().iter().filter(|(name, _)| !is_protocol_header(name));
    // The call is never sent. It only turns the headers into options.
    let mut call = Call::new("", "");
    call.headers = Arc::new(forwarded.map(|(name, value)| (name.clone(), value.clone())).collect());
    CallOptions::from_call(&call)
}

/// Whether the same call may succeed elsewhere or later, and cannot take effect twice.
fn is_safe_to_retry(error: &ReplyErr) -> bool {
    match error {
        ReplyErr::WrongLeader { submitted, .. } | ReplyErr::NoAnswer { submitted, .. } => {
            rules::calls::may_forward_again(*submitted)
        }
        ReplyErr::NoSession
        | ReplyErr::TooManyUnanswered
        | ReplyErr::Exhausted(_)
        | ReplyErr::Invalid(_)
        | ReplyErr::NotYetKnown(_)
        | ReplyErr::Failed(_)
        | ReplyErr::Unimplemented(_) => false,
    }
}
