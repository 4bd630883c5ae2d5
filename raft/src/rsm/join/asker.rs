//! Asks other nodes to identify themselves, before this node knows the members of its cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use traitwire::http::HeaderValue;
use traitwire::{Code, HttpClientSource, PEER};

use super::bootstrap::Answer;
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
/// to be founded.
const ANSWER_TIME: Duration = Duration::from_secs(10);

/// How often a leader looks for a copy of its folder while nothing changes.
const LEADER_LOOKS_EVERY: Duration = Duration::from_secs(10);

/// Clients for other nodes by URL, and the answers of those nodes.
pub(super) struct Asker {
    id: NodeId,
    http: Option<HttpClientSource>,
    stubs: BTreeMap<String, (RaftStub, MembersStub)>,
    /// What the other nodes have answered last, and when.
    heard: BTreeMap<NodeId, (Instant, IdentifyReply)>,
}

impl Asker {
    pub(in crate::rsm) fn new(id: NodeId, http: Option<HttpClientSource>) -> Self {
        Self { id, http, stubs: BTreeMap::new(), heard: BTreeMap::new() }
    }

    /// Asks the other nodes in a list to identify themselves, concurrently.
    pub(super) async fn ask(&mut self, urls: &BTreeMap<NodeId, String>, time: Duration) -> BTreeMap<NodeId, Answer> {
        let mut asked = JoinSet::new();
        let own_id = self.id;
        let time = time.clamp(IDENTIFY_TIME_MIN, IDENTIFY_TIME_MAX);
        for (id, url) in urls.iter().filter(|(id, _)| **id != own_id) {
            let (id, stub) = (*id, self.raft(url));
            asked.spawn(async move {
                let answer = match timeout(time, stub.identify()).await {
                    Ok(Ok(reply)) => Answer::Identified(reply),
                    Ok(Err(error)) if error.code() == Code::Unimplemented => Answer::Earlier,
                    Ok(Err(error)) => Answer::Unreachable(reason(error.message()).to_owned()),
                    Err(_) => Answer::Unreachable("no answer in time".to_owned()),
                };
                (id, answer)
            });
        }
        let mut answers: BTreeMap<_, _> = asked.join_all().await.into_iter().collect();
        let now = Instant::now();
        for (id, answer) in &mut answers {
            match answer {
                Answer::Identified(reply) => {
                    self.heard.insert(*id, (now, reply.clone()));
                }
                Answer::Unreachable(_) => {
                    let recent = self.heard.get(id).filter(|(at, _)| now.duration_since(*at) < ANSWER_TIME);
                    if let Some((_, reply)) = recent {
                        *answer = Answer::Identified(reply.clone());
                    }
                }
                Answer::Earlier => {}
            }
        }
        answers
    }

    /// Whether another process answers at a URL that uses a copy of this node's data folder.
    pub(super) async fn is_copy(&mut self, url: &str, own: (Incarnation, RunId)) -> bool {
        match timeout(IDENTIFY_TIME_MAX, self.raft(url).identify()).await {
            Ok(Ok(reply)) => reply.is_copy_of(own.0, Some(own.1)),
            Ok(Err(_)) | Err(_) => false,
        }
    }

    /// Where the members at these URLs say that a node is, other than at `known`.
    pub(super) async fn elsewhere(&mut self, node: NodeId, known: &str, urls: Vec<String>) -> Vec<String> {
        let mut found = Vec::new();
        for url in urls {
            let Ok(Ok(list)) = timeout(IDENTIFY_TIME_MAX, self.members(&url).list()).await else { continue };
            let urls = list.members.into_iter().filter(|it| it.id == node).filter_map(|it| it.url);
            found.extend(urls.filter(|url| url != known));
        }
        found.sort();
        found.dedup();
        found
    }

    fn stubs(&mut self, url: &str) -> &(RaftStub, MembersStub) {
        let client = || node_client(self.http.as_ref(), self.id, url);
        self.stubs.entry(url.to_owned()).or_insert_with(|| {
            let peer = client().header(PEER.clone(), HeaderValue::from_static("1")).build();
            (RaftStub::new(peer), MembersStub::new(client().build()))
        })
    }

    fn raft(&mut self, url: &str) -> RaftStub {
        self.stubs(url).0.clone()
    }

    /// The `member` methods of the node at a URL.
    pub(super) fn members(&mut self, url: &str) -> MembersStub {
        self.stubs(url).1.clone()
    }
}

/// When a node looks for another process with a copy of its data folder.
#[derive(Default)]
pub(super) struct CopyWatch {
    /// The last look, and the term at that time.
    last: Option<(Term, Instant)>,
}

impl CopyWatch {
    pub(super) fn has_looked(&self) -> bool {
        self.last.is_some()
    }

    /// Whether the node looks now: when it starts, moves or hears of no leader, and as the leader once a term and from
    /// time to time. A follower need not look, because the messages of the leader are for the process that the cluster
    /// reaches.
    pub(in crate::rsm) fn begin(&mut self, status: &Status, has_moved: bool, now: Instant) -> bool {
        let is_due = match self.last {
            None => true,
            Some(_) if has_moved || status.leader.is_none() => true,
            Some((term, at)) => {
                let is_old = term != status.term || now.duration_since(at) >= LEADER_LOOKS_EVERY;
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
            let mut watch = CopyWatch::default();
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
                watch.begin(&status, has_moved, start + Duration::from_secs(*second))
            });
            count.count()
        };
        assert_eq!(looks(Some(1), RaftRole::Follower, false), 1);
        assert_eq!(looks(Some(1), RaftRole::Follower, true), 120);
        assert_eq!(looks(None, RaftRole::Candidate, false), 120);
        assert_eq!(looks(Some(1), RaftRole::Leader, false), 12);
    }
}
