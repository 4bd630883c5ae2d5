//! Collects the answers of the given servers, and of the other members of their cluster.
//!
//! A given URL may lead to another node with each request, and the members' own URLs may be out of reach.

use std::pin::pin;

use futures_util::future::{Either, join_all, select};
use tokio::time::timeout;
use traitwire::{Call, Code, RpcClient, RpcError, RpcResult};

use super::Status;
use crate::cli::application::application;
use crate::client::routing::closing;
use crate::services::member::{MemberList, Members as _, MembersStub};
use crate::services::raft::NodeId;
use crate::services::rsm::{OverviewArgs, OverviewReply, Rsm as _, RsmStub, StatusReply};

/// How often a URL is asked for the members while it leads to nodes that know none.
const LIST_ATTEMPTS_MAX: usize = 8;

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
        let asked = given.iter().map(|(url, client)| async { (url.clone(), self.in_time(self.ask(client)).await) });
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
            for _ in 0..LIST_ATTEMPTS_MAX {
                let Ok(Ok(list)) = timeout(self.timeout, MembersStub::new(client.clone()).list()).await else { break };
                let relay = RsmStub::new(client.clone());
                if !list.members.is_empty() {
                    return Some((relay, list));
                }
                empty = Some((relay, list));
            }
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
        let relayed = pin!(self.in_time(async {
            let node = relay.overview(OverviewArgs { id: Some(id), probe_ms: self.probe_ms() }).await?;
            Ok(Answer::Node(Box::new(node)))
        }));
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

    async fn in_time(&self, answer: impl Future<Output = RpcResult<Answer>>) -> RpcResult<Answer> {
        // A node that probes its peers waits for them first.
        let time = self.timeout.saturating_mul(if self.strict { 2 } else { 1 });
        let late = |_| Err(RpcError::deadline_exceeded(format!("no answer within {time:?}")));
        timeout(time, answer).await.unwrap_or_else(late)
    }
}
