//! A client follows the members of its cluster, whichever URLs it was given.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use traitwire::{RpcClient, RpcError, RpcResult, RpcStream, Services, Version};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{GetReply, PutReply};
use traitwire_raft::services::member::{
    AddMemberArgs, MemberErr, MemberIdArgs, MemberInfo, MemberList, MemberReply, MemberRole, Members, MembersServer,
    ReplaceMemberArgs, TransferArgs, TransferReply,
};
use traitwire_raft::services::rsm::{
    BatchReply, QueryArgs, QueryBatchArgs, QueryReply, ReadIndexReply, ReplyErr, SessionReply, StatusReply, SubmitArgs,
    SubmitBatchArgs, SubmitReply,
};
use traitwire_raft_core::services::raft::{ClusterId, Member, NodeId};

use crate::store::async_kv::{AsyncKv, AsyncKvServer, ClientRsm, ClientRsmServer, SharedStore, is_asked_to_forward};

const TIME: Duration = Duration::from_secs(30);
const CLUSTER: ClusterId = ClusterId(1);

/// The state of the simulated cluster.
#[derive(Default)]
struct Facts {
    members: BTreeMap<NodeId, String>,
    leader: NodeId,
    index: u64,
    down: BTreeSet<String>,
    /// A node that never answers, and the number of calls to it.
    hanging: Option<String>,
    hung_calls: usize,
    /// If set, two of three connections break, chosen by this generator.
    breaks: Option<fastrand::Rng>,
    /// The nodes at URLs that do not contain their ids.
    ids: BTreeMap<String, NodeId>,
    /// The number of calls that each node has forwarded.
    forwarded: BTreeMap<String, usize>,
}

#[derive(Clone)]
struct World(Arc<(Mutex<Facts>, SharedStore)>);

/// The node at a URL.
#[derive(Clone)]
struct At {
    url: String,
    world: World,
}

fn url(id: NodeId) -> String {
    format!("http://node-{id}:1")
}

impl World {
    fn new(members: impl IntoIterator<Item = NodeId>, leader: NodeId) -> Self {
        let world = Self(Arc::new((Mutex::default(), SharedStore::default())));
        world.become_cluster_of(members, leader);
        world
    }

    fn change<T>(&self, change: impl FnOnce(&mut Facts) -> T) -> T {
        change(&mut self.0.0.lock().unwrap())
    }

    fn become_cluster_of(&self, members: impl IntoIterator<Item = NodeId>, leader: NodeId) {
        self.change(|facts| {
            facts.members = members.into_iter().map(|id| (id, url(id))).collect();
            facts.leader = leader;
            facts.index += 1;
        });
    }

    fn connect(&self, url: &str) -> RpcClient {
        let at = At { url: url.to_owned(), world: self.clone() };
        let services = Services::new().mount(ClientRsmServer::new(at.clone())).mount(AsyncKvServer::new(at.clone()));
        RpcClient::in_process(services.mount(MembersServer::new(at)))
    }

    fn client(&self, ids: impl IntoIterator<Item = NodeId>) -> ClusterKvClient {
        let world = self.clone();
        ClusterKvClient::connecting(ids.into_iter().map(url), move |url| world.connect(url))
    }
}

impl At {
    fn id(&self) -> NodeId {
        if let Some(id) = self.world.change(|facts| facts.ids.get(&self.url).copied()) {
            return id;
        }
        self.url.trim_start_matches("http://node-").trim_end_matches(":1").parse().unwrap()
    }

    async fn leads(&self) -> Result<(), ReplyErr> {
        self.lives().await?;
        let leader = self.world.change(|facts| facts.leader);
        if self.id() == leader {
            return Ok(());
        }
        Err(ReplyErr::WrongLeader { leader: Some(leader), submitted: false })
    }

    /// Accepts a call for the leader if this node leads, or is asked to forward it.
    async fn leads_or_forwards(&self) -> Result<(), ReplyErr> {
        match self.leads().await {
            Err(ReplyErr::WrongLeader { .. }) if is_asked_to_forward() => {
                self.forward();
                Ok(())
            }
            outcome => outcome,
        }
    }

    async fn lives(&self) -> RpcResult<()> {
        if self.world.change(|facts| facts.down.contains(&self.url)) {
            return Err(RpcError::unavailable("refused").not_executed());
        }
        if self.world.change(|facts| facts.hanging.as_ref() == Some(&self.url)) {
            self.world.change(|facts| facts.hung_calls += 1);
            std::future::pending::<()>().await;
        }
        let breaks = self.world.change(|facts| facts.breaks.as_mut().is_some_and(|random| random.u8(..3) > 0));
        if breaks {
            return Err(RpcError::unavailable("connection closed before message completed"));
        }
        Ok(())
    }

    fn forward(&self) {
        self.world.change(|facts| *facts.forwarded.entry(self.url.clone()).or_default() += 1);
    }
}

#[traitwire::async_trait]
impl AsyncKv for At {
    async fn get(&self, key: String) -> RpcResult<GetReply> {
        self.lives().await?;
        self.forward();
        Ok(self.world.0.1.get(&key))
    }

    async fn put(&self, key: String, value: String, version: Version) -> RpcResult<PutReply> {
        self.lives().await?;
        self.forward();
        Ok(self.world.0.1.put(&key, &value, version))
    }
}

#[traitwire::async_trait]
impl ClientRsm for At {
    async fn open_session(&self) -> Result<SessionReply, ReplyErr> {
        self.leads_or_forwards().await?;
        Ok(SessionReply { session: 1 })
    }

    async fn submit(&self, args: SubmitArgs) -> Result<SubmitReply, ReplyErr> {
        self.leads_or_forwards().await?;
        Ok(self.world.0.1.submit(&args))
    }

    async fn query(&self, args: QueryArgs) -> Result<QueryReply, ReplyErr> {
        self.leads().await?;
        Ok(self.world.0.1.query(&args))
    }

    async fn submit_batch(&self, _: SubmitBatchArgs) -> Result<BatchReply, ReplyErr> {
        Err(ReplyErr::Invalid("this node takes no batches".into()))
    }

    async fn query_batch(&self, _: QueryBatchArgs) -> Result<BatchReply, ReplyErr> {
        Err(ReplyErr::Invalid("this node takes no batches".into()))
    }

    async fn read_index(&self) -> Result<ReadIndexReply, ReplyErr> {
        self.leads().await?;
        Ok(ReadIndexReply { index: 1 })
    }

    async fn status(&self) -> RpcResult<StatusReply> {
        self.lives().await?;
        let status = serde_json::json!({
            "id": self.id(), "role": "follower", "term": 1, "leader": null, "commit_index": 0, "applied_index": 0,
            "last_log_index": 0, "snapshot_index": 0, "cluster_id": CLUSTER,
        });
        Ok(serde_json::from_value(status).unwrap())
    }
}

#[traitwire::async_trait]
impl Members for At {
    async fn list(&self) -> Result<MemberList, MemberErr> {
        self.lives().await?;
        let node = self.id();
        Ok(self.world.change(|facts| {
            let role = |id| if id == facts.leader { MemberRole::Leader } else { MemberRole::Voter };
            let info = |(id, url): (&NodeId, &String)| MemberInfo {
                id: *id,
                incarnation: None,
                url: Some(url.clone()),
                role: role(*id),
                goal: None,
                behind: None,
                reachable: None,
            };
            MemberList {
                cluster: "test".to_owned(),
                cluster_id: Some(CLUSTER),
                node,
                leader: Some(facts.leader),
                index: facts.index,
                joint: false,
                in_progress: None,
                members: facts.members.iter().map(info).collect(),
            }
        }))
    }

    async fn watch(&self) -> Result<RpcStream<MemberList>, MemberErr> {
        Err(MemberErr::NotReady)
    }

    async fn add(&self, _: AddMemberArgs) -> Result<MemberReply, MemberErr> {
        Err(MemberErr::NotReady)
    }

    async fn promote(&self, _: MemberIdArgs) -> Result<MemberReply, MemberErr> {
        Err(MemberErr::NotReady)
    }

    async fn remove(&self, _: MemberIdArgs) -> Result<MemberReply, MemberErr> {
        Err(MemberErr::NotReady)
    }

    async fn replace(&self, _: ReplaceMemberArgs) -> Result<MemberReply, MemberErr> {
        Err(MemberErr::NotReady)
    }

    async fn transfer(&self, _: TransferArgs) -> Result<TransferReply, MemberErr> {
        Err(MemberErr::NotReady)
    }

    async fn rejoin(&self, _: Member) -> Result<MemberReply, MemberErr> {
        Err(MemberErr::NotReady)
    }
}

async fn put(client: &ClusterKvClient, version: u64) {
    client.try_put("k", "v", version, TIME).await.unwrap();
    assert_eq!(client.try_get("k", TIME).await.unwrap(), ("v".to_owned(), version + 1));
}

/// One URL is enough. Once the list of the members has arrived, the client calls the leader directly.
#[tokio::test(start_paused = true)]
async fn a_client_of_one_node_learns_of_the_others() {
    let world = World::new([1, 2, 3], 3);
    let client = world.client([1]);
    put(&client, 0).await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    world.change(|facts| facts.forwarded.clear());
    world.change(|facts| facts.leader = 2);
    put(&client, 1).await;
    assert_eq!(world.change(|facts| facts.forwarded.clone()), BTreeMap::new());
}

/// All members are replaced, one after the other, while the client is in use.
#[tokio::test(start_paused = true)]
async fn a_client_outlives_all_the_nodes_that_it_was_given() {
    let world = World::new([1, 2, 3], 3);
    let client = world.client([1, 2]);
    put(&client, 0).await;
    for round in 1..=20 {
        let members = round + 1..=round + 3;
        world.become_cluster_of(members.clone(), if round % 2 == 0 { round + 3 } else { round + 1 });
        for call in 0..10 {
            // Calls may be forwarded until the next list of the members arrives.
            if call == 5 {
                world.change(|facts| facts.forwarded.clear());
            }
            put(&client, round * 10 + call - 9).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(world.change(|facts| facts.forwarded.clone()), BTreeMap::new(), "round {round}");
        // Members that have left do not return.
        world.change(|facts| facts.down.insert(url(round)));
    }
}

/// All nodes that the client knows end, and other members take over the URLs that it was given.
#[tokio::test(start_paused = true)]
async fn a_client_finds_new_nodes_at_the_urls_that_it_was_given() {
    let world = World::new([1, 2, 3], 3);
    let client = world.client([1, 2, 3]);
    put(&client, 0).await;
    world.become_cluster_of([4, 5, 6], 5);
    world.change(|facts| facts.down = [1, 2, 3].map(url).into());
    world.change(|facts| facts.down.remove(&url(3)));
    for version in 1..=10 {
        put(&client, version).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    // Nodes 7 and 8 have the URLs of nodes 1 and 2. Nodes 4, 5 and 6 are down.
    world.change(|facts| {
        facts.members = [(7, url(1)), (8, url(2))].into();
        facts.ids = [(url(1), 7), (url(2), 8)].into();
        facts.leader = 8;
        facts.index += 1;
        facts.down = (3..=6).map(url).collect();
    });
    let began = tokio::time::Instant::now();
    put(&client, 11).await;
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
}

/// Two nodes move while the client calls only the third one, which then is killed. The client knows the new URLs
/// already.
#[tokio::test(start_paused = true)]
async fn a_client_finds_moved_nodes_when_the_last_known_one_is_killed() {
    let world = World::new([1, 2, 3], 3);
    let client = world.client([1, 2, 3]);
    put(&client, 0).await;
    for id in [1, 2] {
        let moved = format!("http://moved-{id}:1");
        world.change(|facts| {
            facts.down.insert(url(id));
            facts.ids.insert(moved.clone(), id);
            facts.members.insert(id, moved);
            facts.index += 1;
        });
        tokio::time::sleep(Duration::from_secs(3)).await;
        put(&client, id).await;
    }
    world.change(|facts| {
        facts.down.insert(url(3));
        facts.leader = 2;
    });
    let began = tokio::time::Instant::now();
    put(&client, 3).await;
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
}

/// The first call already reveals the other members, so that the client survives the only node that it was given.
#[tokio::test(start_paused = true)]
async fn one_call_is_enough_to_learn_the_members() {
    let world = World::new([1, 2, 3], 1);
    let client = world.client([1]);
    client.try_put("k", "v", 0, TIME).await.unwrap();
    // The list comes by itself, without another call.
    tokio::time::sleep(Duration::from_millis(10)).await;
    world.change(|facts| {
        facts.down.insert(url(1));
        facts.leader = 2;
    });
    put(&client, 1).await;
}

/// Nodes may use URLs that clients cannot reach. Then the nodes that a client can reach forward its calls.
#[tokio::test(start_paused = true)]
async fn a_leader_out_of_reach_is_reached_through_others() {
    let world = World::new([1, 2, 3], 3);
    world.change(|facts| facts.down.insert(url(3)));
    let client = world.client([1]);
    let began = tokio::time::Instant::now();
    put(&client, 0).await;
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
    for version in 1..100 {
        put(&client, version).await;
    }
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
}

/// Leaders crash one after the other, and come back. The client always calls the leader itself.
#[tokio::test(start_paused = true)]
async fn a_leader_that_was_down_a_moment_ago_is_called_again() {
    let world = World::new([1, 2, 3], 1);
    let client = world.client([1, 2, 3]);
    put(&client, 0).await;
    for round in 0..20 {
        let next = round % 3 + 2;
        let after_ms = 200 + round * 250;
        let next = if next > 3 { 1 } else { next };
        world.change(|facts| {
            facts.down = [url(facts.leader)].into();
            facts.leader = next;
        });
        for call in 0..4 {
            put(&client, 1 + round * 4 + call).await;
            tokio::time::sleep(Duration::from_millis(after_ms / 4)).await;
        }
    }
    assert_eq!(world.change(|facts| facts.forwarded.clone()), BTreeMap::new());
}

/// In a rolling restart, each node is down when the client last calls it. The client must notice that they are back, or
/// it has no node left to call.
#[tokio::test(start_paused = true)]
async fn a_failover_is_quick_after_other_nodes_have_failed_and_returned() {
    for (nodes, failing) in [(3, 1), (5, 1), (5, 2)] {
        for (pause_ms, learns) in [100, 1_000, 2_000, 4_000].into_iter().flat_map(|ms| [(ms, true), (ms, false)]) {
            let world = World::new(1..=nodes, 1);
            let connected = (1..=nodes).map(|id| world.connect(&url(id)));
            let client = if learns { world.client(1..=nodes) } else { ClusterKvClient::with_clients(connected) };
            put(&client, 0).await;
            for round in 1..=3 * nodes {
                world.change(|facts| {
                    let after = |step: u64| (facts.leader + step - 1) % nodes + 1;
                    (facts.down, facts.leader) = ((0..failing).map(after).map(url).collect(), after(failing));
                });
                let began = tokio::time::Instant::now();
                put(&client, round).await;
                let took = began.elapsed();
                let case = format!("{failing} of {nodes} nodes, pauses of {pause_ms} ms, learns: {learns}");
                assert!(took < Duration::from_secs(1), "round {round} took {took:?}: {case}");
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
        }
    }
}

/// The client keeps probing a node that hangs, without making its calls wait for that node or flooding it.
#[tokio::test(start_paused = true)]
async fn a_node_that_hangs_is_probed_in_the_background() {
    let world = World::new(1..=5, 1);
    let client = world.client(1..=5);
    put(&client, 0).await;
    world.change(|facts| (facts.hanging, facts.leader) = (Some(url(1)), 2));
    put(&client, 1).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    // The election takes half a second, in which the other nodes still name the failed leader.
    world.change(|facts| (facts.down, facts.hung_calls) = ([url(2)].into(), 0));
    let began = tokio::time::Instant::now();
    let election = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        world.change(|facts| facts.leader = 3);
    };
    let (answers, ()) = tokio::join!(join_all((0..100).map(|_| client.try_get("k", TIME))), election);
    assert!(answers.iter().all(Result::is_ok) && began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    let probes = world.change(|facts| facts.hung_calls);
    assert!((1..=20).contains(&probes), "{probes} probes");
}

/// The others still name a leader that has just died. Once there is another one, the client calls it itself.
#[tokio::test(start_paused = true)]
async fn calls_are_forwarded_only_until_there_is_a_leader_within_reach() {
    let world = World::new([1, 2, 3], 1);
    let client = world.client([1, 2, 3]);
    put(&client, 0).await;
    world.change(|facts| facts.down.insert(url(1)));
    for version in 1..=30 {
        put(&client, version).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_ne!(world.change(|facts| std::mem::take(&mut facts.forwarded)), BTreeMap::new());
    world.change(|facts| facts.leader = 2);
    tokio::time::sleep(Duration::from_secs(3)).await;
    // This call learns of the leader, and the next one goes there.
    put(&client, 31).await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    world.change(|facts| facts.forwarded.clear());
    put(&client, 32).await;
    assert_eq!(world.change(|facts| facts.forwarded.clone()), BTreeMap::new());
}

/// A broken connection shows that the node is there. Forwarding the call through another node would use two bad links.
#[tokio::test(start_paused = true)]
async fn a_leader_to_which_most_connections_break_is_still_asked_itself() {
    // Fixes the pauses of the client too.
    fastrand::seed(7);
    let world = World::new([1, 2, 3], 3);
    let client = world.client([1, 2, 3]);
    put(&client, 0).await;
    world.change(|facts| facts.breaks = Some(fastrand::Rng::with_seed(7)));
    for version in 1..400 {
        put(&client, version).await;
    }
    assert_eq!(world.change(|facts| facts.forwarded.clone()), BTreeMap::new());
}

/// Lists from a removed node that has joined another cluster, or that lags behind, change nothing.
#[tokio::test(start_paused = true)]
async fn old_lists_change_nothing() {
    let world = World::new([1, 2, 3], 3);
    let client = world.client([1, 2, 3]);
    put(&client, 0).await;
    world.become_cluster_of([3, 4, 5], 5);
    tokio::time::sleep(Duration::from_secs(4)).await;
    put(&client, 1).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    put(&client, 2).await;
    // From here on, all nodes return an old list.
    world.change(|facts| {
        facts.index = 1;
        facts.members = [1, 2, 3].map(|id| (id, url(id))).into();
        facts.down = [1, 2, 3].map(url).into();
    });
    for version in 3..10 {
        put(&client, version).await;
        tokio::time::sleep(Duration::from_secs(4)).await;
    }
}
