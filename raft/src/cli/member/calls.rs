//! Calls the members of a cluster until one answers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use traitwire::{Retry, RpcClient, RpcError};

use crate::cli::arguments::Endpoints;
use crate::cli::failure::{Failure, MAYBE, USAGE};
use crate::cli::round::{Node, Round, Tried};
use crate::client::routing::on_new_connections;
use crate::services::member::{MemberErr, MemberList, Members as _, MembersStub};
use crate::services::raft::{ClusterId, NodeId};
use crate::services::rsm::{OverviewArgs, OverviewReply, Rsm as _, RsmStub};

/// The exit code for a change that was refused.
pub(super) const REFUSED: u8 = 3;

/// How long the nodes are tried if none answers.
const ANSWER_TIME: Duration = Duration::from_secs(10);
/// The pause before all nodes are tried again.
const PAUSE: Duration = Duration::from_millis(100);

/// How long to look for a node that knows the leader. Elections and restarts take less.
const LEADER_TIME: Duration = Duration::from_secs(3);

/// How long to wait for an overview, which only shows progress.
const OVERVIEW_TIME: Duration = Duration::from_secs(1);

/// The members that a command calls. It learns of others from each list, because the given ones may leave.
pub(super) struct Calls {
    endpoints: Endpoints,
    /// The nodes of `--endpoints`.
    given: Vec<(String, RpcClient)>,
    /// The members that lists have named, by their URLs.
    learned: BTreeMap<String, MembersStub>,
    /// The cluster whose members were learned.
    cluster_id: Option<ClusterId>,
    /// How long a call may take altogether.
    limit: Duration,
    may_have_acted: bool,
}

impl Calls {
    /// Prepares calls to the nodes of `--endpoints`. Each call may take `time`, with all its attempts.
    pub(super) fn new(endpoints: &Endpoints, time: Duration) -> Self {
        // The clients get no deadline of their own. A load balancer may choose another node for each connection.
        let given = endpoints.clients(None).map(|(url, client)| (url, client.with(on_new_connections()))).collect();
        Self {
            endpoints: endpoints.clone(),
            given,
            learned: BTreeMap::new(),
            cluster_id: None,
            limit: time,
            may_have_acted: false,
        }
    }

    /// Whether a call without an answer may have taken effect.
    pub(super) fn may_have_acted(&self) -> bool {
        self.may_have_acted
    }

    /// Sends a change to each node of `--endpoints` in turn, until one accepts it or refuses it for good. No new round
    /// begins after `ANSWER_TIME`, and `limit` ends even a call that is under way.
    ///
    /// Sets `may_have_acted` if an attempt may have taken effect.
    pub(super) async fn call<T, F>(&mut self, call: impl Fn(MembersStub) -> F) -> Result<T, MemberErr>
    where
        F: Future<Output = Result<T, MemberErr>>,
    {
        let began = Instant::now();
        let end = began + self.limit.min(ANSWER_TIME);
        loop {
            let mut last: Option<MemberErr> = None;
            let attempt = async |node: Node| {
                let left = self.limit.saturating_sub(began.elapsed());
                match timeout(left, call(MembersStub::new(node.client))).await {
                    Ok(Err(error)) if is_worth_another(&error) => {
                        self.may_have_acted |= error.may_be_submitted();
                        last = Some(error);
                        Tried::Failed(())
                    }
                    Ok(outcome) => Tried::Final(outcome),
                    Err(_) => {
                        self.may_have_acted = true;
                        let message = "no answer in time".to_owned();
                        Tried::Final(Err(last.take().unwrap_or(MemberErr::NoAnswer {
                            message,
                            submitted: true,
                            cause: None,
                        })))
                    }
                }
            };
            if let Ok(outcome) = Round::once_each(self.given.clone()).until_final(attempt).await {
                return outcome.map_err(|error| self.in_doubt(error));
            }
            if let Some(error) = last
                && Instant::now() + PAUSE >= end
            {
                return Err(self.in_doubt(error));
            }
            sleep(PAUSE).await;
        }
    }

    /// Makes an error say that the outcome is unknown, if an earlier attempt without an answer may have taken effect.
    /// By itself, the error describes only the last attempt.
    fn in_doubt(&self, error: MemberErr) -> MemberErr {
        match error {
            MemberErr::NoAnswer { message, cause, .. } if self.may_have_acted => {
                MemberErr::NoAnswer { message, submitted: true, cause }
            }
            MemberErr::NotLeader { .. } | MemberErr::NotReady if self.may_have_acted => {
                MemberErr::NoAnswer { message: error.to_string(), submitted: true, cause: None }
            }
            error => error,
        }
    }

    /// Lists the members. Keeps asking the nodes of `--endpoints` (given) and the members that lists have named
    /// (learned), and returns the first list that names a leader. After `LEADER_TIME`, a list without a leader will do.
    /// Fails if there is no list after `ANSWER_TIME`, or if a given node refuses for good. `limit` caps both times.
    ///
    /// The nodes are asked concurrently, each a little after the one before, because packets to any of them may vanish.
    pub(super) async fn list(&mut self) -> Result<MemberList, MemberErr> {
        let ask = |stub: MembersStub, source: Source, delay: Duration| async move {
            sleep(delay).await;
            (stub.list().await, stub, source)
        };
        let given = self.given.iter().map(|(_, client)| (MembersStub::new(client.clone()), Source::Given));
        let stubs = given.chain(self.learned.values().map(|stub| (stub.clone(), Source::Learned)));
        let mut asked: FuturesUnordered<_> =
            stubs.zip(0..).map(|((stub, source), place)| ask(stub, source, PAUSE * place)).collect();
        let began = Instant::now();
        // The result if no node that knows the leader answers in time: a list if there is any, else the last error.
        let mut best = Err(RpcError::deadline_exceeded("no answer in time").not_executed().into());
        loop {
            let patience = if best.is_ok() { LEADER_TIME } else { ANSWER_TIME };
            let end = began + self.limit.min(patience);
            let Ok(Some((answer, stub, source))) = timeout_at(end, asked.next()).await else {
                return best.map_err(|error| self.in_doubt(error));
            };
            match answer {
                // A learned URL is believed only if it leads to the cluster that it was learned from.
                Ok(list) if source == Source::Given || list.cluster_id == self.cluster_id => {
                    for new_member in self.learn(&list) {
                        asked.push(ask(new_member, Source::Learned, PAUSE));
                    }
                    if list.leader.is_some() {
                        return Ok(list);
                    }
                    // A node that waits to be added lists no members, which must not replace a real list.
                    if best.is_err() || !list.members.is_empty() {
                        best = Ok(list);
                    }
                }
                Err(error) if source == Source::Given => {
                    if !is_worth_another(&error) {
                        return Err(error);
                    }
                    if best.is_err() {
                        best = Err(error);
                    }
                }
                // A learned URL has led to another cluster, or nowhere.
                Ok(_) | Err(_) => {}
            }
            // No leader is known yet, so this node is asked again after a pause.
            asked.push(ask(stub, source, PAUSE));
        }
    }

    /// The overview of a member, from the first given node that relays it in time.
    pub(super) async fn overview(&self, member: NodeId) -> Option<OverviewReply> {
        let args = OverviewArgs::new(Some(member), None);
        let ask = async |client: &RpcClient| RsmStub::new(client.clone()).overview(args).await;
        let mut asked: FuturesUnordered<_> = self.given.iter().map(|(_, client)| ask(client)).collect();
        let end = Instant::now() + OVERVIEW_TIME;
        loop {
            if let Ok(overview) = timeout_at(end, asked.next()).await.ok()?? {
                return Some(overview);
            }
        }
    }

    /// Notes the cluster and the members of a list. Returns a stub for each URL that was not learned before.
    fn learn(&mut self, list: &MemberList) -> Vec<MembersStub> {
        self.cluster_id = list.cluster_id.or(self.cluster_id);
        let mut new = Vec::new();
        for url in list.members.iter().filter_map(|member| member.url.as_deref()) {
            if !self.learned.contains_key(url) {
                let stub = MembersStub::new(self.endpoints.client(url).retry(Retry::only_declared()).build());
                self.learned.insert(url.to_owned(), stub.clone());
                new.push(stub);
            }
        }
        new
    }
}

/// Where a URL comes from. From this machine, a learned one may lead nowhere, or to another cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Given,
    Learned,
}

/// Whether another node may succeed. Repeating a change is harmless.
fn is_worth_another(error: &MemberErr) -> bool {
    error.is_transient() || matches!(error, MemberErr::NoAnswer { .. })
}

/// Turns the error of a call into a failure of the command, with its exit code. The error object for `--json` gets the
/// name of the variant as its `code`, and the fields of the variant.
pub(super) fn failure(error: MemberErr) -> Failure {
    let message = error.to_string();
    let exit_code = match &error {
        MemberErr::NoAnswer { submitted: true, .. } => MAYBE,
        MemberErr::NoAnswer { .. }
        | MemberErr::NotLeader { .. }
        | MemberErr::NotReady
        | MemberErr::Unimplemented(_)
        | MemberErr::Denied(_) => 1,
        MemberErr::InvalidUrl(_) => USAGE,
        MemberErr::InProgress(_)
        | MemberErr::NoMember { .. }
        | MemberErr::Exists { .. }
        | MemberErr::LastVoter { .. }
        | MemberErr::NoMajority { .. }
        | MemberErr::DiskFull
        | MemberErr::Unreachable { .. }
        | MemberErr::Unsuitable { .. } => REFUSED,
    };
    let executed = if error.may_be_submitted() { "unknown" } else { "no" };
    let mut failure = Failure::with_code(exit_code, message).with("executed", executed);
    // Serde writes a variant without fields as `"code"`, and any other as `{"code": fields}`.
    let (code, fields) = match serde_json::to_value(&error) {
        Ok(Value::String(code)) => (code, Value::Null),
        Ok(Value::Object(object)) => object.into_iter().next().unwrap_or_default(),
        // These variants are never sent: the server belongs to no cluster, or denies the call.
        Ok(_) | Err(_) => (RpcError::from(error.clone()).code().as_str().to_owned(), Value::Null),
    };
    failure = failure.with("code", code);
    if let Value::Object(fields) = fields {
        for (name, value) in fields {
            // The error object already has a message.
            if name != "message" {
                failure = failure.with(&name, value);
            }
        }
    }
    failure
}
