//! Collects the answers of the given servers, and of the other members of their cluster.
//!
//! A given URL may lead to another node with each request, and the members' own URLs may be out of reach.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{sleep, timeout};
use traitwire::{Call, Code, RpcClient, RpcError, RpcResult};

use super::Status;
use crate::cli::application::application;
use crate::client::routing::on_new_connections;
use crate::services::member::{MemberList, Members as _, MembersStub};
use crate::services::raft::{ClusterId, NodeId};
use crate::services::rsm::{KeyHolder, OverviewArgs, OverviewReply, Rsm as _, RsmStub, StatusReply};

/// How often the only URL is asked while it gives no good answer, and the time between the requests.
const ATTEMPTS_MAX: u32 = 6;
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(100);

/// The answer of a server.
pub(super) enum Answer {
    Node(Box<OverviewReply>),
    Memory,
}

/// What the servers have said.
pub(super) struct Survey {
    /// The URLs of servers, and their answers.
    pub(super) answers: Vec<(String, RpcResult<Answer>)>,
    /// `None` if no node has listed the members.
    pub(super) list: Option<MemberList>,
    /// The callers whose idempotency keys take the most. Only admins learn them.
    pub(super) key_holders: Vec<KeyHolder>,
}

impl Survey {
    /// The nodes that have answered.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &OverviewReply> + Clone {
        self.answers.iter().filter_map(|(_, answer)| node(answer))
    }

    /// The node that leads in the latest term, if it has answered.
    pub(super) fn leader(&self) -> Option<&OverviewReply> {
        self.nodes().filter(|node| node.status.leader == Some(node.status.id)).max_by_key(|node| node.status.term)
    }

    /// Whether there may be members that were not asked.
    pub(super) fn is_partial(&self) -> bool {
        self.list.is_none() && self.nodes().next().is_some()
    }

    /// Whether a node is known not to be a member. The list says nothing about the nodes of another cluster.
    pub(super) fn is_outsider(&self, node: &StatusReply) -> bool {
        let Some(list) = &self.list else { return false };
        !are_different(list.cluster_id, node.cluster_id) && list.members.iter().all(|member| member.id != node.id)
    }

    /// The nodes that have answered, without those of other clusters than that of `node`.
    pub(super) fn nodes_beside(&self, node: &StatusReply) -> impl Iterator<Item = &OverviewReply> {
        let own = node.cluster_id;
        self.nodes().filter(move |other| !are_different(own, other.status.cluster_id))
    }

    /// The URLs at which each cluster has answered.
    pub(super) fn clusters(&self) -> BTreeMap<ClusterId, Vec<&str>> {
        let mut clusters = BTreeMap::<_, Vec<_>>::new();
        for (url, answer) in &self.answers {
            if let Some(cluster_id) = node(answer).and_then(|node| node.status.cluster_id) {
                clusters.entry(cluster_id).or_default().push(url.as_str());
            }
        }
        clusters
    }
}

/// Whether two clusters are known to differ. A node without an id may belong to any.
fn are_different(one: Option<ClusterId>, other: Option<ClusterId>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

fn node(answer: &RpcResult<Answer>) -> Option<&OverviewReply> {
    match answer {
        Ok(Answer::Node(node)) => Some(node),
        Ok(Answer::Memory) | Err(_) => None,
    }
}

/// Whether an answer is final. Behind a load balancer, another node may know the leader if this one does not.
fn is_conclusive(answer: &Answer) -> bool {
    match answer {
        Answer::Node(node) => node.status.leader.is_some(),
        Answer::Memory => true,
    }
}

/// Whether a member was among the given servers: a node has answered with its id, or its URL was asked and has given
/// an error or the answer of a server without a cluster.
fn was_asked(answers: &[(String, RpcResult<Answer>)], id: NodeId, url: &str) -> bool {
    answers.iter().any(|(asked_url, answer)| match node(answer) {
        Some(node) => node.status.id == id,
        None => asked_url == url,
    })
}

impl Status {
    /// Asks the given servers, lets one of them list the members, and then asks the members that are still missing.
    pub(super) async fn survey(&self) -> Survey {
        // A single URL may be a load balancer, so `best` repeats the request there until a node knows the leader.
        // The balancer may pick another node for each connection. The clients get no deadline, since `best` limits the
        // time.
        let given: Vec<_> =
            self.endpoints.clients(None).map(|(url, client)| (url, client.with(on_new_connections()))).collect();
        let asked = given.iter().map(|(url, client)| async move {
            let answer = self.best(|| self.ask(client), is_conclusive).await;
            (url.clone(), answer)
        });
        let mut answers = join_all(asked).await;

        let mut nodes = Vec::new();
        for ((_, client), (_, answer)) in given.iter().zip(&answers) {
            if let Some(node) = node(answer) {
                nodes.push((client, &node.status));
            }
        }
        // `relay` is the server that has listed the members. It can ask those that are out of reach from here.
        let Some((relay, list)) = self.list(nodes).await else {
            return Survey { answers, list: None, key_holders: Vec::new() };
        };

        let mut asked = Vec::new();
        for member in &list.members {
            if let Some(url) = &member.url
                && !was_asked(&answers, member.id, url)
            {
                let answer = self.ask_member(member.id, url, &relay, &list);
                asked.push(async move { (url.clone(), answer.await) });
            }
        }
        answers.extend(join_all(asked).await);
        let mut survey = Survey { answers, list: Some(list), key_holders: Vec::new() };
        let has_keys = survey.leader().is_some_and(|leader| leader.idempotency_keys.keys > 0);
        // Every node has all keys. The call fails for a caller that is not an admin, who still sees the rest.
        if has_keys && let Ok(reply) = self.in_time(relay.key_holders()).await {
            survey.key_holders = reply.holders;
        }
        survey
    }

    /// The members, and the server that has listed them. Nodes that know a leader are asked first, and an empty list is
    /// returned only if there is no other.
    async fn list(&self, mut nodes: Vec<(&RpcClient, &StatusReply)>) -> Option<(RsmStub, MemberList)> {
        nodes.sort_by_key(|(_, status)| status.leader.is_none());
        let mut empty = None;
        for (client, _) in nodes {
            let members = MembersStub::new(client.clone());
            let list = || async { Ok(members.list().await?) };
            let Ok(list) = self.best(list, |list: &MemberList| !list.members.is_empty()).await else { continue };
            let relay = RsmStub::new(client.clone());
            if !list.members.is_empty() {
                return Some((relay, list));
            }
            empty = Some((relay, list));
        }
        empty
    }

    /// Asks a server for its status. One that lacks the method keeps its state in memory.
    async fn ask(&self, client: &RpcClient) -> RpcResult<Answer> {
        match RsmStub::new(client.clone()).overview(OverviewArgs::new(None, self.probe_ms())).await {
            Ok(node) => Ok(Answer::Node(Box::new(node))),
            Err(error) if error.code() == Code::Unimplemented => {
                // An unrelated server lacks the method too. To rule that out, the application may name one of its own
                // methods as a probe, which must succeed.
                if let Some((method, arguments)) = application().extras.probe {
                    client.forward(Call::new(method, arguments)).await?;
                }
                Ok(Answer::Memory)
            }
            Err(error) => Err(error),
        }
    }

    /// Asks a member at its own URL and through `relay` at the same time.
    ///
    /// Returns the first answer that comes from that member. Otherwise it returns what the relay has learned, and the
    /// result at the URL only if the relay itself has failed.
    async fn ask_member(&self, id: NodeId, url: &str, relay: &RsmStub, list: &MemberList) -> RpcResult<Answer> {
        let client = self.endpoints.client(url).build();
        let direct = pin!(self.in_time(self.ask(&client)));
        let relayed = || async move {
            let node = relay.overview(OverviewArgs::new(Some(id), self.probe_ms())).await?;
            Ok(Answer::Node(Box::new(node)))
        };
        // Any answer is good enough, so the first one that is not an error counts.
        let relayed = pin!(self.best(relayed, |_| true));
        // From this machine, the member's URL may lead to another server.
        let is_from_member = |answer: &RpcResult<Answer>| {
            node(answer).is_some_and(|node| node.status.id == id && node.status.cluster_id == list.cluster_id)
        };
        let (direct, relayed) = match select(direct, relayed).await {
            Either::Left((first, _)) | Either::Right((first, _)) if is_from_member(&first) => return first,
            Either::Left((direct, relayed)) => (direct, relayed.await),
            Either::Right((relayed, direct)) => (direct.await, relayed),
        };
        if is_from_member(&direct) {
            return direct;
        }
        match relayed {
            Ok(relayed) => Ok(relayed),
            // With this code, the relay says that the member does not answer it either.
            Err(error) if error.code() == Code::FailedPrecondition => {
                Err(RpcError::unavailable(error.message().to_owned()))
            }
            Err(_) => direct,
        }
    }

    /// How long a node may take to probe its peers. Only `--strict` asks for that.
    fn probe_ms(&self) -> Option<u32> {
        if !self.strict {
            return None;
        }
        Some(u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX))
    }

    /// The first good answer to a request, or else the first answer, or else the first error. A load balancer may pick
    /// a node that hangs, so later requests do not wait for earlier ones.
    ///
    /// The request is repeated only if there is a single URL, which may be such a load balancer.
    async fn best<T, F: Future<Output = RpcResult<T>>>(
        &self,
        ask: impl Fn() -> F,
        is_good: impl Fn(&T) -> bool,
    ) -> RpcResult<T> {
        let attempts = if self.endpoints.urls().count() == 1 { ATTEMPTS_MAX } else { 1 };
        let ask = &ask;
        let attempt = |number| async move {
            sleep(ATTEMPT_INTERVAL * number).await;
            self.in_time(ask()).await
        };
        let mut running: FuturesUnordered<_> = (0..attempts).map(attempt).collect();
        let mut ended = Vec::new();
        while let Some(answer) = running.next().await {
            if answer.as_ref().is_ok_and(&is_good) {
                return answer;
            }
            ended.push(answer);
        }
        // Answers sort before errors, and the first of equals wins.
        ended.into_iter().min_by_key(Result::is_err).expect("there was an attempt")
    }

    /// Awaits an answer for at most `--timeout`, or twice that with `--strict`.
    async fn in_time<T>(&self, answer: impl Future<Output = RpcResult<T>>) -> RpcResult<T> {
        // A node that probes its peers waits for them first.
        let time = self.timeout.saturating_mul(if self.strict { 2 } else { 1 });
        let late = |_| Err(RpcError::deadline_exceeded(format!("no answer within {time:?}")));
        timeout(time, answer).await.unwrap_or_else(late)
    }
}
