//! Asks other nodes to identify themselves, before this node knows the members of its cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use traitwire::http::HeaderValue;
use traitwire::{Code, HttpClientSource, PEER};

use super::bootstrap::IdentifyAnswer;
use crate::Status;
use crate::core::RaftRole;
use crate::outbound::node_client;
use crate::services::member::{Members as _, MembersStub};
use crate::services::raft::{IdentifyReply, Incarnation, NodeId, Raft as _, RaftStub, RunId, Term};
use crate::shared::contacts::reason;

/// How long a node may take to identify itself. The time grows while nothing changes: a lost answer should not cost
/// much, and a link may be slow.
const IDENTIFY_TIME_MIN: Duration = Duration::from_millis(200);
const IDENTIFY_TIME_MAX: Duration = Duration::from_secs(2);

/// For how long an answer counts if a later question is lost. A node that has joined another cluster meanwhile refuses
/// to become a member of a new one.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);

/// How often a leader looks for a copy of its directory while nothing changes.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Clients for other nodes by URL, and the answers of those nodes.
pub(super) struct Asker {
    id: NodeId,
    http: Option<HttpClientSource>,
    stubs: BTreeMap<String, Stubs>,
    /// The latest reply of each other node.
    last_replies: BTreeMap<NodeId, LastReply>,
}

/// The clients for one URL.
struct Stubs {
    raft: RaftStub,
    members: MembersStub,
}

struct LastReply {
    received_at: Instant,
    reply: IdentifyReply,
}

impl Asker {
    pub(in crate::rsm) fn new(id: NodeId, http: Option<HttpClientSource>) -> Self {
        Self { id, http, stubs: BTreeMap::new(), last_replies: BTreeMap::new() }
    }

    /// Asks the other nodes in `urls` to identify themselves, concurrently, and returns an answer for each. If a node
    /// does not answer now, its last reply stands in, provided that is younger than `ANSWER_LIFETIME`.
    pub(super) async fn identify_all(
        &mut self,
        urls: &BTreeMap<NodeId, String>,
        time_limit: Duration,
    ) -> BTreeMap<NodeId, IdentifyAnswer> {
        let time_limit = time_limit.clamp(IDENTIFY_TIME_MIN, IDENTIFY_TIME_MAX);
        let mut calls = JoinSet::new();
        for (&id, url) in urls {
            if id != self.id {
                let stub = self.raft_stub(url);
                calls.spawn(async move { (id, identify(&stub, time_limit).await) });
            }
        }
        let mut answers: BTreeMap<_, _> = calls.join_all().await.into_iter().collect();
        let now = Instant::now();
        for (id, answer) in &mut answers {
            match answer {
                IdentifyAnswer::Identified(reply) => {
                    self.last_replies.insert(*id, LastReply { received_at: now, reply: reply.clone() });
                }
                IdentifyAnswer::Unreachable(_) => {
                    if let Some(last) = self.last_replies.get(id)
                        && now.duration_since(last.received_at) < ANSWER_LIFETIME
                    {
                        *answer = IdentifyAnswer::Identified(last.reply.clone());
                    }
                }
                IdentifyAnswer::NoNode => {}
            }
        }
        answers
    }

    /// Whether the process at `url` uses a copy of this node's data directory: it has the same incarnation (the random
    /// id of a directory), but not the run id of this process. `false` if it does not answer.
    pub(super) async fn is_copy(&mut self, url: &str, own_incarnation: Incarnation, own_run: RunId) -> bool {
        match timeout(IDENTIFY_TIME_MAX, self.raft_stub(url).identify()).await {
            Ok(Ok(reply)) => reply.is_copy_of(own_incarnation, Some(own_run)),
            Ok(Err(_)) | Err(_) => false,
        }
    }

    /// Asks the members at `member_urls` where `node` is, and returns each answer other than `known_url` once.
    pub(super) async fn other_urls_of(
        &mut self,
        node: NodeId,
        known_url: &str,
        member_urls: Vec<String>,
    ) -> Vec<String> {
        let mut found = Vec::new();
        for member_url in member_urls {
            let Ok(Ok(list)) = timeout(IDENTIFY_TIME_MAX, self.members_stub(&member_url).list()).await else {
                continue;
            };
            for member in list.members {
                if member.id == node
                    && let Some(url) = member.url
                    && url != known_url
                {
                    found.push(url);
                }
            }
        }
        found.sort();
        found.dedup();
        found
    }

    /// The clients for a URL, which are built at their first use.
    fn stubs(&mut self, url: &str) -> &Stubs {
        let client_builder = || node_client(self.http.as_ref(), self.id, url);
        self.stubs.entry(url.to_owned()).or_insert_with(|| {
            // The header marks the Raft calls as coming from a node, for which a server may reserve capacity.
            let peer_client = client_builder().header(PEER.clone(), HeaderValue::from_static("1")).build();
            Stubs { raft: RaftStub::new(peer_client), members: MembersStub::new(client_builder().build()) }
        })
    }

    fn raft_stub(&mut self, url: &str) -> RaftStub {
        self.stubs(url).raft.clone()
    }

    /// The `member` methods of the node at a URL.
    pub(super) fn members_stub(&mut self, url: &str) -> MembersStub {
        self.stubs(url).members.clone()
    }
}

/// Asks one node who it is.
async fn identify(stub: &RaftStub, time_limit: Duration) -> IdentifyAnswer {
    match timeout(time_limit, stub.identify()).await {
        Ok(Ok(reply)) => IdentifyAnswer::Identified(reply),
        Ok(Err(error)) if error.code() == Code::Unimplemented => IdentifyAnswer::NoNode,
        // `reason` strips the URL that the HTTP client puts before its message.
        Ok(Err(error)) => IdentifyAnswer::Unreachable(reason(error.message()).to_owned()),
        Err(_) => IdentifyAnswer::Unreachable("no answer in time".to_owned()),
    }
}

/// When a node looks for another process with a copy of its data directory.
#[derive(Default)]
pub(super) struct CopyCheckSchedule {
    /// The term of the last check, and its time.
    last: Option<(Term, Instant)>,
}

impl CopyCheckSchedule {
    pub(super) fn has_checked(&self) -> bool {
        self.last.is_some()
    }

    /// Returns whether a check is due, and if so notes that it begins now.
    ///
    /// A node checks when it starts, moves or hears of no leader, and as the leader once a term and from time to time.
    /// A follower need not check, because the messages of the leader go to the process that the cluster reaches.
    pub(in crate::rsm) fn begin_if_due(&mut self, status: &Status, has_moved: bool, now: Instant) -> bool {
        let is_due = match self.last {
            None => true,
            Some(_) if has_moved || status.leader.is_none() => true,
            Some((checked_term, checked_at)) => {
                let is_old = checked_term != status.term || now.duration_since(checked_at) >= LEADER_CHECK_INTERVAL;
                status.role == RaftRole::Leader && is_old
            }
        };
        if is_due {
            self.last = Some((status.term, now));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::DiskSpace;

    #[test]
    fn a_node_looks_for_copies_when_something_changes_and_a_leader_from_time_to_time() {
        let start = Instant::now();
        let looks = |leader, role, has_moved| {
            let mut watch = CopyCheckSchedule::default();
            // It could look once a second, for a minute in each of two terms.
            let count = (0..120).filter(|second| {
                let status = Status {
                    role,
                    term: second / 60,
                    leader,
                    commit_index: 0,
                    leader_commit_index: 0,
                    last_index: 0,
                    durable_index: 0,
                    snapshot_index: 0,
                    is_voter: true,
                    membership_index: 0,
                    disk: DiskSpace::Free,
                };
                watch.begin_if_due(&status, has_moved, start + Duration::from_secs(*second))
            });
            count.count()
        };
        assert_eq!(looks(Some(1), RaftRole::Follower, false), 1);
        assert_eq!(looks(Some(1), RaftRole::Follower, true), 120);
        assert_eq!(looks(None, RaftRole::Candidate, false), 120);
        assert_eq!(looks(Some(1), RaftRole::Leader, false), 12);
    }
}
