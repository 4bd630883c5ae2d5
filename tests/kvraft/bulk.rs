//! The memory that nodes need for thousands of clients is bounded.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::value::RawValue;
use tokio::task::JoinSet;
use traitwire::{CallOptions, KVError, KvClient, Retry, RpcClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{KvStub, Operation, Txn};
use traitwire_kv::state::KEPT_BYTES_MAX;
use traitwire_raft::services::rsm::{ReplyErr, Rsm, RsmStub, SubmitArgs, Ticket};

use crate::common::history::{RecordedClient, Recorder};
use crate::common::kv_cluster::Cluster;
use crate::common::network::NetworkConfig;
use crate::common::process::ServerProcess;
use crate::common::wait::{PATIENCE, soon, until};
use crate::kvraft::snapshots::snapshots;

/// How many sessions the nodes remember.
const SESSIONS_MAX: usize = 10_000;
/// The clients come in waves, each as a number of groups that work at the same time. A group has a key of its own,
/// which its clients put one after the other.
const WAVES: usize = 3;
/// Two waves have a third more clients than there are sessions, and one has a third fewer. The numbers are not exact:
/// a client that does not find the leader in time has no session, because another node passes its put on. An election
/// does that to one client of each group.
const GROUPS: usize = 255;
const CLIENTS_PER_GROUP: usize = 27;
const CLIENTS_PER_WAVE: usize = GROUPS * CLIENTS_PER_GROUP;
/// The connections to each node that the clients share.
const CONNECTIONS: usize = 4;
const VALUE_BYTES: usize = 1_000;
/// What a snapshot holds at most: of each session two numbers of entries, its name, its owner, the number of its one
/// reply, that reply and the checksum of its command, in JSON; and the keys.
const SNAPSHOT_BYTES_MAX: u64 = (SESSIONS_MAX * 176 + GROUPS * (VALUE_BYTES + 64)) as u64;

/// Connections to all nodes, which many clients share.
fn connections(cluster: &Cluster) -> Vec<Vec<RpcClient>> {
    let to = |url| RpcClient::builder(url).retry(Retry::only_declared()).build();
    (0..CONNECTIONS).map(|_| cluster.urls().into_iter().map(to).collect()).collect()
}

fn key(group: usize) -> String {
    format!("group {group}")
}

/// Puts until the key has the next version for certain. An election can leave that in doubt.
async fn put(client: &RecordedClient, key: &str, value: &str, version: u64) {
    loop {
        match soon(client.put(key, value, version)).await {
            Ok(()) => return,
            Err(KVError::Maybe) if soon(client.get(key)).await == Ok((value.to_owned(), version + 1)) => return,
            Err(KVError::Maybe) => {}
            Err(other) => panic!("{other}"),
        }
    }
}

/// New clients, each of which puts once. Returns the first one of each group.
async fn wave(recorder: &Arc<Recorder>, connections: &[Vec<RpcClient>], number: usize) -> Vec<Arc<RecordedClient>> {
    let mut groups = JoinSet::new();
    for group in 0..GROUPS {
        let recorder = recorder.clone();
        let connection = connections[group % CONNECTIONS].clone();
        groups.spawn(async move {
            let value = "v".repeat(VALUE_BYTES);
            let mut first = None;
            for client in 0..CLIENTS_PER_GROUP {
                let version = (number * CLIENTS_PER_GROUP + client) as u64;
                let id = version * GROUPS as u64 + group as u64 + 1;
                let client = recorder.client(id, ClusterKvClient::with_clients(connection.clone()));
                put(&client, &key(group), &value, version).await;
                first.get_or_insert(client);
            }
            (group, first.unwrap())
        });
    }
    let first: BTreeMap<_, _> = groups.join_all().await.into_iter().collect();
    first.into_values().collect()
}

/// Asks all nodes until one answers as the leader.
async fn leader_says<T, F: Future<Output = Result<T, ReplyErr>>>(
    cluster: &Cluster,
    ask: impl Fn(RsmStub) -> F,
) -> Result<T, ReplyErr> {
    loop {
        let stub = RsmStub::new(cluster.line(cluster.leader().await)).with(CallOptions::new().timeout(PATIENCE));
        match soon(ask(stub)).await {
            Err(ReplyErr::WrongLeader { .. } | ReplyErr::NoAnswer { .. }) => {}
            said => return said,
        }
    }
}

/// Over 20,000 clients put 1 kB each, once. Nodes remember a bounded number of sessions, and a client whose session
/// was forgotten can go on.
///
/// `tests/memory.rs` has the bound on their memory. Resident memory cannot show it: the allocator keeps most of a peak,
/// and the peak depends on how many retries and snapshots happen to coincide.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: large data"]
async fn twenty_thousand_clients_are_served_and_forgotten() {
    let arguments = ["--snapshot-log-bytes", "1000000", "--snapshot-ratio", "1"];
    let reliable = NetworkConfig::reliable();
    let cluster = Cluster::start_with(3, reliable.clone(), reliable, &arguments).await;
    cluster.leader().await;
    let connections = connections(&cluster);
    let mut sessions = Vec::new();
    let mut clients = Vec::new();
    for number in 0..WAVES {
        let opened = leader_says(&cluster, |stub| async move { stub.open_session().await }).await.unwrap();
        sessions.push(opened.session);
        clients.push(wave(&cluster.recorder, &connections, number).await);
    }

    // A session lives as long as fewer than the bound are newer.
    for (wave, session) in sessions.into_iter().enumerate() {
        let newer = (WAVES - wave) * CLIENTS_PER_WAVE + (WAVES - wave - 1);
        let ticket = Ticket { session, number: 1, answered_below: 1 };
        let command = r#"{"put":{"key":"k","value":"","version":9}}"#;
        let command = RawValue::from_string(command.to_owned()).unwrap();
        let said = leader_says(&cluster, |stub| {
            let args = SubmitArgs { ticket: Some(ticket), command: command.clone() };
            async move { stub.submit(args).await }
        });
        match said.await {
            Err(ReplyErr::NoSession) => assert!(newer >= SESSIONS_MAX, "one of {newer} was forgotten"),
            Ok(_) => assert!(newer < SESSIONS_MAX, "one that {newer} are newer than was kept"),
            Err(other) => panic!("{other}"),
        }
    }
    // The first clients were forgotten, the last ones were not. Neither notices.
    let mut version = (WAVES * CLIENTS_PER_GROUP) as u64;
    for wave in [0, WAVES - 1] {
        for (group, client) in clients[wave].iter().enumerate() {
            put(client, &key(group), "again", version).await;
        }
        version += 1;
    }
    for (group, client) in clients[0].iter().enumerate() {
        assert_eq!(soon(client.get(&key(group))).await, Ok(("again".to_owned(), version)));
    }
    for id in cluster.ids() {
        let sizes = snapshots(&cluster.data(id));
        println!("node {id} has snapshots of {sizes:?} bytes");
        assert!(!sizes.is_empty() && sizes.iter().all(|size| *size <= SNAPSHOT_BYTES_MAX), "node {id}: {sizes:?}");
    }
    cluster.finish().await;
}

/// The requests are small enough to start no thread, whose end would make the allocator return memory by itself.
#[tokio::test]
#[ignore = "slow: measures memory"]
async fn an_idle_server_returns_the_memory_of_deleted_keys() {
    const KEYS: usize = 256;
    const LARGE_BYTES: usize = 250_000;
    let server = ServerProcess::start(["--memory"]).await;
    // An unoptimized server takes seconds to delete that much.
    let kv = KvStub::new(RpcClient::new(server.url().to_owned(), 1)).with(CallOptions::new().timeout(PATIENCE));
    let bound = server.resident_bytes().unwrap() + (KEPT_BYTES_MAX + KEYS * LARGE_BYTES * 3 / 4) as u64;
    let lease = soon(kv.grant_lease(3_600_000, None)).await.unwrap().lease;
    for key in (0..KEYS).map(key) {
        let put = Operation::Put { key, value: "v".repeat(LARGE_BYTES), lease: Some(lease) };
        soon(kv.txn(Txn { then: vec![put], ..Txn::default() })).await.unwrap();
    }
    assert!(server.resident_bytes().unwrap() > bound);
    assert_eq!(soon(kv.revoke_lease(lease, None)).await, Ok(true));
    let is_within = async || server.resident_bytes().filter(|bytes| *bytes <= bound);
    until(PATIENCE, format!("the server to need at most {bound} bytes"), is_within).await;
}

/// One client has more commands under way than its session has room for replies, and none of them gets stuck.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: large data"]
async fn one_client_may_have_thousands_of_puts_under_way() {
    let folder = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(["--data", folder.path().to_str().unwrap()]).await;
    let kv = ClusterKvClient::new([server.url().to_owned()], 1);
    let mut workers = JoinSet::new();
    for worker in 0..5_000 {
        let kv = kv.clone();
        workers.spawn(async move {
            for version in 0..3 {
                assert_eq!(kv.put(&format!("k{worker}"), "v", version).await, Ok(()));
            }
        });
    }
    while let Some(ended) = soon(workers.join_next()).await {
        ended.unwrap();
    }
}
