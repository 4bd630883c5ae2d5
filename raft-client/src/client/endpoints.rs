//! The endpoints that a client knows, and which one it calls first. No clock and no I/O: times are arguments.
//!
//! A client keeps two kinds of endpoints: those that the caller has named, and the URL of every member on the newest
//! list. A member may have both. Then the client calls it where the caller says, because a client may reach a node at
//! another URL than the other nodes do. The member's own URL is the reserve: it is used once the first one is lost, for
//! example because the node has moved. It has to be known before that happens, because by then there may be nobody left
//! to ask. No call goes to a member's URL that has never answered.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use traitwire::RpcClient;

use super::endpoint::Endpoint;
use crate::services::member::{MemberInfo, MemberList, MemberRole};
use crate::services::raft::{ClusterId, Goal, Index, NodeId};
use crate::services::rsm::StatusReply;
use crate::url::ServerUrl;

/// The greatest number of endpoints that a client learns of.
const LEARNED_MAX: usize = 64;

/// The endpoints.
///
/// Invariant: there is at least one, and `current` is the position of one.
pub(super) struct Endpoints {
    all: Vec<Arc<Endpoint>>,
    /// The endpoint that is called first: that of the leader, as far as the client knows.
    current: usize,
    /// The cluster that the client uses, once it knows it.
    cluster_id: Option<ClusterId>,
    /// The clusters at the URLs of the caller, as far as they have shown. `None` is a server without a cluster.
    seen: BTreeMap<String, Option<ClusterId>>,
    newest: Option<Newest>,
}

/// What a server says that it is.
#[derive(Debug)]
pub(super) enum Server {
    /// A node, perhaps of a cluster.
    Node(Box<StatusReply>),
    /// A server that belongs to no cluster.
    Alone,
}

impl Server {
    /// The id of the node.
    pub(super) fn id(&self) -> Option<NodeId> {
        self.status().map(|status| status.id)
    }

    fn status(&self) -> Option<&StatusReply> {
        match self {
            Self::Node(status) => Some(status),
            Self::Alone => None,
        }
    }
}

/// The newest list of members.
struct Newest {
    cluster_id: Option<ClusterId>,
    index: Index,
    ids: BTreeSet<NodeId>,
}

impl Endpoints {
    /// The endpoints that the caller has named.
    ///
    /// # Panics
    /// If there is none.
    pub(super) fn new(given: impl IntoIterator<Item = Endpoint>) -> Self {
        let all: Vec<_> = given.into_iter().map(Arc::new).collect();
        assert!(!all.is_empty(), "a client needs at least one server to call");
        // The leader is unknown yet, so any endpoint is as good as another.
        let current = fastrand::usize(..all.len());
        Self { all, current, cluster_id: None, seen: BTreeMap::new(), newest: None }
    }

    /// Keeps the client to one cluster from now on: nodes of others refuse its calls.
    fn keep_to(&mut self, cluster_id: ClusterId) {
        self.cluster_id = Some(cluster_id);
        for endpoint in &self.all {
            endpoint.keep_to(cluster_id);
        }
    }

    /// The cluster that the client uses, if it knows one.
    pub(super) fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// Records the node ids with which some endpoints have answered. The first answers that name a cluster also bind
    /// the client to that cluster, and decide which endpoint is called first.
    ///
    /// # Errors
    /// If the client knows of several clusters, and has used none of them yet.
    pub(super) fn identified(&mut self, found: &[(Arc<Endpoint>, Server)]) -> Result<(), SeveralClusters> {
        if self.cluster_id.is_none() {
            // This also adds their clusters to `seen`.
            self.compare(found)?;
        }
        for (endpoint, server) in found {
            let Server::Node(status) = server else { continue };
            let is_of_other_cluster = match (self.cluster_id, status.cluster_id) {
                (Some(ours), Some(theirs)) => ours != theirs,
                _ => false,
            };
            // An id means nothing outside its cluster, so the endpoint gets 0 for "unknown".
            endpoint.set_id(if is_of_other_cluster { 0 } else { status.id });
        }
        // The comparison has passed, so all servers that were seen agree, and the first one speaks for all.
        if self.cluster_id.is_none()
            && let Some(&Some(cluster_id)) = self.seen.values().next()
        {
            // Calls go first to the leader, if it is among `found`, and from now on only to this cluster.
            self.begin_with(found);
            self.keep_to(cluster_id);
        }
        self.mark_gone();
        Ok(())
    }

    /// Adds the clusters of the `found` servers to `seen`, and fails if that holds more than one cluster. So a server
    /// that has answered earlier and is silent now still counts.
    fn compare(&mut self, found: &[(Arc<Endpoint>, Server)]) -> Result<(), SeveralClusters> {
        for (endpoint, server) in found {
            let cluster_id = match server {
                Server::Alone => None,
                // A node that waits for its cluster may belong to any.
                Server::Node(status) if status.cluster_id.is_none() => continue,
                Server::Node(status) => status.cluster_id,
            };
            if let Some(url) = &endpoint.url {
                self.seen.insert(url.to_string(), cluster_id);
            }
        }
        let mut clusters = BTreeMap::<_, Vec<_>>::new();
        for (url, cluster_id) in &self.seen {
            clusters.entry(*cluster_id).or_default().push(url.clone());
        }
        if clusters.len() > 1 { Err(SeveralClusters(clusters)) } else { Ok(()) }
    }

    /// Chooses the endpoint that is called first: the leader's if it is among `found`, or else that of any node there.
    fn begin_with(&mut self, found: &[(Arc<Endpoint>, Server)]) {
        let nodes = || found.iter().filter_map(|(endpoint, server)| Some((endpoint, server.status()?)));
        let leader = nodes().find_map(|(_, status)| status.leader);
        let leading_node = nodes().find(|(_, status)| Some(status.id) == leader);
        if let Some((first, _)) = leading_node.or_else(|| nodes().next()) {
            self.prefer(first);
        }
    }

    pub(super) fn all(&self) -> &[Arc<Endpoint>] {
        &self.all
    }

    /// The endpoint that is called first.
    pub(super) fn current(&self) -> &Arc<Endpoint> {
        &self.all[self.current]
    }

    /// A random endpoint, and a usable one if there is any.
    pub(super) fn any(&self, now_ms: u64) -> &Arc<Endpoint> {
        let usable: Vec<_> = self.all.iter().filter(|endpoint| self.is_usable(endpoint, now_ms)).collect();
        fastrand::choice(usable).unwrap_or_else(|| self.current())
    }

    /// Makes the next usable endpoint after `from` the current one. Returns `false` and changes nothing if `from` is no
    /// longer current, because another call has switched already.
    pub(super) fn move_on(&mut self, from: &Arc<Endpoint>, now_ms: u64) -> bool {
        if !Arc::ptr_eq(self.current(), from) {
            return false;
        }
        let count = self.all.len();
        // All positions, from the one after the current one round to the current one itself.
        let following = || (1..=count).map(|step| (self.current + step) % count);
        let usable = following().find(|position| self.is_usable(&self.all[*position], now_ms));
        // Without a usable endpoint, try them all: another node may have taken over the URL of one that has left.
        // That leaves out only the learned URLs that have never answered.
        let confirmed = || following().find(|position| self.all[*position].is_confirmed());
        if let Some(next) = usable.or_else(confirmed) {
            self.current = next;
        }
        true
    }

    /// Makes this the endpoint that is called first. Returns `false` if the client no longer has it.
    pub(super) fn prefer(&mut self, endpoint: &Arc<Endpoint>) -> bool {
        let Some(position) = self.position_of(endpoint) else { return false };
        self.current = position;
        true
    }

    fn position_of(&self, endpoint: &Arc<Endpoint>) -> Option<usize> {
        self.all.iter().position(|known| Arc::ptr_eq(known, endpoint))
    }

    /// The endpoint at which to call the node with this id, unless all of its endpoints are lost.
    pub(super) fn with_id(&self, id: NodeId, now_ms: u64) -> Option<&Arc<Endpoint>> {
        // Those that the caller has named come first in the list, and so are preferred.
        self.all.iter().find(|endpoint| endpoint.id() == Some(id) && endpoint.is_reachable(now_ms))
    }

    /// Whether an endpoint is worth a call: its node is a member and answers, and has no better endpoint.
    fn is_usable(&self, endpoint: &Arc<Endpoint>, now_ms: u64) -> bool {
        let is_first_choice = |id| self.with_id(id, now_ms).is_none_or(|first| Arc::ptr_eq(first, endpoint));
        !endpoint.is_gone() && endpoint.is_reachable(now_ms) && endpoint.id().is_none_or(is_first_choice)
    }

    /// Updates the endpoints from a list of the members, unless it is out of date or of another cluster. `connect`
    /// makes the client for a new URL.
    pub(super) fn follow(&mut self, list: &MemberList, connect: impl Fn(&str) -> RpcClient, now_ms: u64) {
        if list.members.is_empty() || !self.is_newest(list) {
            return;
        }
        let ids = list.members.iter().map(|member| member.id).collect();
        self.newest = Some(Newest { cluster_id: list.cluster_id, index: list.index, ids });
        let current = self.current().clone();
        self.replace_learned(list, connect);
        self.mark_gone();
        let leader = list.leader.and_then(|leader| self.with_id(leader, now_ms));
        if leader.is_some() {
            // Calls are forwarded only while the leader is out of reach.
            current.stop_forwarding();
        }
        self.current = self.position_to_call(&current, leader);
    }

    /// Where calls go after the list has changed: to the endpoint that they went to before, or else to the leader, or
    /// else to any member that has answered.
    fn position_to_call(&self, previous: &Arc<Endpoint>, leader: Option<&Arc<Endpoint>>) -> usize {
        if let Some(position) = self.position_of(previous)
            && !previous.is_gone()
        {
            return position;
        }
        if let Some(position) = leader.and_then(|leader| self.position_of(leader)) {
            return position;
        }
        self.all.iter().position(|endpoint| !endpoint.is_gone() && endpoint.is_confirmed()).unwrap_or(0)
    }

    /// Forgets the learned endpoints that are not on a list, and learns its new URLs. The caller must set `current`
    /// afterwards, because positions change.
    fn replace_learned(&mut self, list: &MemberList, connect: impl Fn(&str) -> RpcClient) {
        let url = |member: &MemberInfo| member.url.as_deref()?.parse::<ServerUrl>().ok();
        let members: Vec<_> = list.members.iter().filter_map(|member| Some((member, url(member)?))).collect();
        // Outdated endpoints go first, so that they take no room from new ones.
        let is_listed = |endpoint: &Endpoint| members.iter().any(|(_, url)| endpoint.url.as_ref() == Some(url));
        self.all.retain(|endpoint| endpoint.is_given || is_listed(endpoint));
        for (member, url) in members {
            if let Some(known) = self.all.iter().find(|endpoint| endpoint.url.as_ref() == Some(&url)) {
                known.set_member(member.id);
            } else if will_vote(member) && self.learned() < LEARNED_MAX {
                let endpoint = Endpoint::learned(connect(url.as_str()), url);
                endpoint.set_member(member.id);
                if let Some(cluster_id) = self.cluster_id {
                    endpoint.keep_to(cluster_id);
                }
                self.all.push(Arc::new(endpoint));
            }
        }
    }

    /// Marks the endpoints of nodes that have left the cluster.
    fn mark_gone(&self) {
        let Some(Newest { ids, .. }) = &self.newest else { return };
        for endpoint in &self.all {
            endpoint.set_gone(endpoint.id().is_some_and(|id| !ids.contains(&id)));
        }
    }

    /// The number of endpoints that come from lists of members.
    fn learned(&self) -> usize {
        self.all.iter().filter(|endpoint| !endpoint.is_given).count()
    }

    /// Whether a list is of the client's cluster, and not from a node that lags behind.
    fn is_newest(&self, list: &MemberList) -> bool {
        let cluster_id = self.cluster_id.or(self.newest.as_ref().and_then(|newest| newest.cluster_id));
        let is_own = cluster_id.is_none() || list.cluster_id == cluster_id;
        is_own && self.newest.as_ref().is_none_or(|newest| newest.index <= list.index)
    }
}

/// The endpoints that a client was given lead to several clusters. If it used them all, each cluster would lack what
/// the others have acknowledged.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SeveralClusters(BTreeMap<Option<ClusterId>, Vec<String>>);

impl fmt::Display for SeveralClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = |id: &Option<ClusterId>| id.map_or_else(|| "none".to_owned(), |id| id.to_string());
        let clusters: Vec<_> =
            self.0.iter().map(|(id, urls)| format!("{} at {}", cluster(id), urls.join(", "))).collect();
        write!(f, "the servers belong to different clusters: {}. Name those of one cluster only", clusters.join("; "))
    }
}

/// Whether a member votes, or will once it has caught up. Soon it may be the only one left that the client knows.
fn will_vote(member: &MemberInfo) -> bool {
    member.role != MemberRole::Learner || matches!(member.goal, Some(Goal::Vote | Goal::Replace(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(id: NodeId) -> String {
        format!("http://node-{id}:1")
    }

    fn connect(url: &str) -> RpcClient {
        RpcClient::new(url.to_owned(), 1)
    }

    /// A client that was given the URLs of nodes 1 to 3.
    fn given() -> Endpoints {
        let endpoint = |url: String| Endpoint::given(connect(&url), url.parse().ok());
        Endpoints::new((1..=3).map(url).map(endpoint))
    }

    fn list(index: Index, members: &[(NodeId, &str)]) -> MemberList {
        let info = |(id, url): &(NodeId, &str)| MemberInfo {
            id: *id,
            incarnation: None,
            url: Some((*url).to_owned()),
            role: MemberRole::Voter,
            goal: None,
            behind: None,
            reachable: None,
        };
        MemberList {
            cluster: "c".to_owned(),
            cluster_id: Some(ClusterId(1)),
            node: 1,
            leader: None,
            index,
            joint: false,
            in_progress: None,
            members: members.iter().map(info).collect(),
        }
    }

    fn urls(endpoints: &Endpoints) -> Vec<String> {
        endpoints.all().iter().map(|it| it.url.as_ref().unwrap().to_string()).collect()
    }

    /// Calls nodes until one of these URLs answers, and returns how long that takes.
    fn find(endpoints: &mut Endpoints, alive: &[&str], mut now_ms: u64) -> u64 {
        let began_ms = now_ms;
        loop {
            let current = endpoints.current().clone();
            if alive.contains(&current.url.as_ref().unwrap().as_str()) {
                return now_ms - began_ms;
            }
            current.note_silence(now_ms);
            now_ms += 100;
            endpoints.move_on(&current, now_ms);
            assert!(now_ms < began_ms + 60_000, "it finds none of {alive:?} among {:?}", urls(endpoints));
        }
    }

    /// Two nodes move, and the third one is killed before anything has been sent to the old URLs. The client has
    /// learned the new URLs from the list, and needs nobody to ask.
    #[test]
    fn moved_nodes_are_found_without_the_node_that_has_reported_them() {
        let first = "http://moved-1:1";
        let second = "http://moved-2:1";
        let mut endpoints = given();
        endpoints.follow(&list(1, &[(1, &url(1)), (2, &url(2)), (3, &url(3))]), connect, 1);
        endpoints.follow(&list(2, &[(1, first), (2, &url(2)), (3, &url(3))]), connect, 10);
        endpoints.follow(&list(3, &[(1, first), (2, second), (3, &url(3))]), connect, 20);
        endpoints.all().iter().for_each(|probed| probed.note_answer());
        for alive in [first, second] {
            let took_ms = find(&mut endpoints, &[alive], 30_000);
            assert!(took_ms < 5_000, "{alive} is found after {took_ms} ms");
        }
    }

    /// A client may reach a node only at another URL than the other nodes do. Then it stays with that while the node
    /// answers there.
    #[test]
    fn the_url_of_the_caller_is_used_before_that_of_the_member() {
        let mut endpoints = given();
        endpoints.all().iter().zip(1..).for_each(|(endpoint, id)| endpoint.set_id(id));
        let inner = [1, 2, 3].map(|id| format!("http://10.0.0.{id}:1"));
        let members = [1, 2, 3].map(|id| (id, inner[id as usize - 1].as_str()));
        endpoints.follow(&list(1, &members), connect, 1);
        endpoints.all().iter().for_each(|probed| probed.note_answer());
        for now_ms in 1..=9 {
            let current = endpoints.current().clone();
            assert!(current.is_given, "{:?}", current.url);
            endpoints.move_on(&current, now_ms);
        }
        let first = |endpoints: &Endpoints, now_ms| endpoints.with_id(1, now_ms).unwrap().is_given;
        assert!(first(&endpoints, 10));
        endpoints.all()[0].note_silence(10);
        assert!(first(&endpoints, 1_000), "a lost call does not matter");
        assert!(!first(&endpoints, 2_000));
        endpoints.all()[0].note_answer();
        assert!(first(&endpoints, 2_000));
    }

    fn status(id: NodeId, cluster: Option<u128>) -> StatusReply {
        let fields = serde_json::json!({
            "id": id, "role": "follower", "term": 1, "leader": null, "commit_index": 0, "applied_index": 0,
            "last_log_index": 0, "snapshot_index": 0, "cluster_id": cluster.map(ClusterId),
        });
        serde_json::from_value(fields).unwrap()
    }

    /// Node 1 was wiped and has founded a cluster of its own.
    #[test]
    fn the_nodes_of_two_clusters_are_never_used_together() {
        let identified = |endpoints: &mut Endpoints, clusters: [Option<u128>; 3]| {
            let found = (1..).zip(clusters).zip(endpoints.all().to_vec());
            let node = |id, cluster| Server::Node(Box::new(status(id, cluster)));
            let found: Vec<_> = found.map(|((id, cluster), endpoint)| (endpoint, node(id, cluster))).collect();
            endpoints.identified(&found).map_err(|error| error.to_string())
        };
        let mut endpoints = given();
        let error = identified(&mut endpoints, [Some(2), Some(1), Some(1)]).unwrap_err();
        assert!(error.contains("2 at http://node-1:1.") && error.contains("1 at http://node-2:1, http://node-3:1"));
        // The first node is silent, and still belongs to the other cluster.
        assert!(endpoints.identified(&[]).is_err());
        // A node without a cluster does not matter: it may be about to return to this one.
        let mut endpoints = given();
        assert_eq!(identified(&mut endpoints, [None, Some(1), Some(1)]), Ok(()));
        assert_eq!(endpoints.cluster_id, Some(ClusterId(1)));
        assert_eq!(identified(&mut endpoints, [Some(2), Some(1), Some(1)]), Ok(()), "nodes of others refuse its calls");
        let ids: Vec<_> = endpoints.all().iter().map(|endpoint| endpoint.id()).collect();
        assert_eq!(ids, [None, Some(2), Some(3)]);
        let mut other = list(9, &[(1, &url(1))]);
        other.cluster_id = Some(ClusterId(2));
        endpoints.follow(&other, connect, 1);
        assert!(endpoints.newest.is_none(), "nor does it follow their members");
    }

    #[test]
    fn a_server_without_a_cluster_is_not_used_with_one() {
        let mut endpoints = given();
        let [one, two, _] = endpoints.all() else { panic!("there are three") };
        let found = [(one.clone(), Server::Alone), (two.clone(), Server::Node(Box::new(status(2, Some(1)))))];
        let error = endpoints.identified(&found).unwrap_err().to_string();
        assert!(error.contains("none at http://node-1:1;"), "{error}");
        let mut endpoints = given();
        assert_eq!(endpoints.identified(&found[..1]), Ok(()));
        assert_eq!(endpoints.cluster_id(), None);
    }

    /// Learners that will vote may soon be the only nodes left that the client knows.
    #[test]
    fn future_voters_are_learned_and_outdated_urls_forgotten() {
        let mut endpoints = given();
        let mut with_learners = list(1, &[(1, &url(1)), (4, &url(4)), (5, &url(5)), (6, &url(6))]);
        let goals = [(1, Goal::Vote), (2, Goal::Replace(2)), (3, Goal::Learn)];
        for (position, goal) in goals {
            with_learners.members[position].role = MemberRole::Learner;
            with_learners.members[position].goal = Some(goal);
        }
        endpoints.follow(&with_learners, connect, 1);
        assert_eq!(urls(&endpoints), [1, 2, 3, 4, 5].map(url));
        endpoints.follow(&list(2, &[(4, "http://moved:1"), (7, &url(7))]), connect, 2);
        assert_eq!(urls(&endpoints), [url(1), url(2), url(3), "http://moved:1".to_owned(), url(7)]);
        endpoints.follow(&with_learners, connect, 3);
        assert_eq!(endpoints.all().len(), 5, "an older list changes nothing");
    }
}
