//! Collects the answers of the given servers, and of the other members of their cluster.
//!
//! A given URL may lead to another node with each request, and the members' own URLs may be out of reach.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{sleep, timeout};
use traitwire::{Call, Code, RpcClient, RpcError, RpcResult};

use super::Status;
use crate::cli::application::application;
use crate::client::routing::closing;
use crate::services::member::{MemberList, Members as _, MembersStub};
use crate::services::raft::NodeId;
use crate::services::rsm::{OverviewArgs, OverviewReply, Rsm as _, RsmStub, StatusReply};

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
}

impl Survey {
    /// The nodes that have answered.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &OverviewReply> + Clone {
        self.answers.iter().filter_map(|(_, answer)| node(answer))
    }

    /// The node that leads in the latest term, if it has answered.
    pub(super) fn leader(&self) -> Option<&OverviewReply> {
        self.nodes().filter(|it| it.status.leader == Some(it.status.id)).max_by_key(|it| it.status.term)
    }

    /// Whether there may be members that were not asked.
    pub(super) fn is_partial(&self) -> bool {
        self.list.is_none() && self.nodes().next().is_some()
    }

    /// Whether a node is known not to be a member.
    pub(super) fn is_outsider(&self, node: &StatusReply) -> bool {
        self.list.as_ref().is_some_and(|list| list.members.iter().all(|member| member.id != node.id))
    }
}

fn node(answer: &RpcResult<Answer>) -> Option<&OverviewReply> {
    match answer {
        Ok(Answer::Node(node)) => Some(node),
        Ok(Answer::Memory) | Err(_) => None,
    }
}

impl Status {
    pub(super) async fn survey(&self) -> Survey {
        let given: Vec<_> = self.endpoints.clients(None).map(|(url, client)| (url, client.with(closing()))).collect();
        let knows_leader = |answer: &Answer| !matches!(answer, Answer::Node(node) if node.status.leader.is_none());
        let asked = given
            .iter()
            .map(|(url, client)| async move { (url.clone(), self.best(|| self.ask(client), knows_leader).await) });
        let mut answers = join_all(asked).await;
        let nodes = given.iter().zip(&answers).filter_map(|((_, client), (_, it))| Some((client, &node(it)?.status)));
        let Some((relay, list)) = self.list(nodes.collect()).await else { return Survey { answers, list: None } };
        let others = list.members.iter().filter_map(|member| Some((member.id, member.url.as_ref()?)));
        let others = others.filter(|(id, own_url)| {
            !answers.iter().any(|(url, answer)| node(answer).map_or(url == *own_url, |node| node.status.id == *id))
        });
        let (relay, members) = (&relay, &list);
        let asked =
            others.map(|(id, url)| async move { (url.clone(), self.ask_member(id, url, relay, members).await) });
        let others = join_all(asked).await;
        answers.extend(others);
        Survey { answers, list: Some(list) }
    }

    /// The members, and the server that has listed them.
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

    async fn ask(&self, client: &RpcClient) -> RpcResult<Answer> {
        match OverviewReply::fetch(&RsmStub::new(client.clone()), self.probe_ms()).await {
            Ok(node) => Ok(Answer::Node(Box::new(node))),
            Err(error) if error.code() == Code::Unimplemented => {
                if let Some((method, arguments)) = application().extras.probe {
                    client.forward(Call::new(method, arguments)).await?;
                }
                Ok(Answer::Memory)
            }
            Err(error) => Err(error),
        }
    }

    /// Asks a member at its own URL and through `relay` at the same time.
    async fn ask_member(&self, id: NodeId, url: &str, relay: &RsmStub, list: &MemberList) -> RpcResult<Answer> {
        let client = self.endpoints.client(url).build();
        let direct = pin!(self.in_time(self.ask(&client)));
        let relayed = || async move {
            let node = relay.overview(OverviewArgs { id: Some(id), probe_ms: self.probe_ms() }).await?;
            Ok(Answer::Node(Box::new(node)))
        };
        let relayed = pin!(self.best(relayed, |_| true));
        // From this machine, the member's URL may lead to another server.
        let is_member = |node: &OverviewReply| (node.status.id, node.status.cluster_id) == (id, list.cluster_id);
        let answers = match select(direct, relayed).await {
            Either::Left((first, _)) | Either::Right((first, _)) if node(&first).is_some_and(is_member) => {
                return first;
            }
            Either::Left((direct, relayed)) => (direct, relayed.await),
            Either::Right((relayed, direct)) => (direct.await, relayed),
        };
        match answers {
            (direct, _) if node(&direct).is_some_and(is_member) => direct,
            (_, Ok(relayed)) => Ok(relayed),
            (_, Err(error)) if error.code() == Code::FailedPrecondition => {
                Err(RpcError::unavailable(error.message().to_owned()))
            }
            (direct, Err(_)) => direct,
        }
    }

    fn probe_ms(&self) -> Option<u32> {
        self.strict.then(|| u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX))
    }

    /// The first good answer to a request, or else the first answer, or else the first error. A load balancer may pick
    /// a node that hangs, so later requests do not wait for earlier ones.
    async fn best<T, F: Future<Output = RpcResult<T>>>(
        &self,
        ask: impl Fn() -> F,
        is_good: impl Fn(&T) -> bool,
    ) -> RpcResult<T> {
        let (ask, attempts) = (&ask, if self.endpoints.urls().count() == 1 { ATTEMPTS_MAX } else { 1 });
        let attempt = |number| async move {
            sleep(ATTEMPT_INTERVAL * number).await;
            self.in_time(ask()).await
        };
        let (mut running, mut ended): (FuturesUnordered<_>, _) = ((0..attempts).map(attempt).collect(), Vec::new());
        while let Some(answer) = running.next().await {
            if answer.as_ref().is_ok_and(&is_good) {
                return answer;
            }
            ended.push(answer);
        }
        ended.into_iter().min_by_key(Result::is_err).expect("there was an attempt")
    }

    async fn in_time<T>(&self, answer: impl Future<Output = RpcResult<T>>) -> RpcResult<T> {
        // A node that probes its peers waits for them first.
        let time = self.timeout.saturating_mul(if self.strict { 2 } else { 1 });
        let late = |_| Err(RpcError::deadline_exceeded(format!("no answer within {time:?}")));
        timeout(time, answer).await.unwrap_or_else(late)
    }
}
