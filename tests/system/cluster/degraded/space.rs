//! Nodes refuse growth before memory or disk run out, and always accept what frees space.

use std::collections::BTreeMap;
use std::io::Write;

use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::to_raw_value;
use traitwire::{Code, Executed, KVError, RpcClient, RpcError, RpcResult};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{KvStub, Operation, Txn};
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::services::rsm::{Rsm as _, RsmStub, SubmitArgs, Ticket};

use super::status;
use crate::common::delay_syncs;
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program, SMALL_DISK_BYTES};
use crate::common::process::traitwire;
use crate::common::wait::until;

/// One attempt to create a key. The error is a refusal for lack of space; attempts without an answer are repeated.
async fn create(machines: &Machines, key: &str, bytes: usize) -> RpcResult<()> {
    until(PATIENCE, "an answer to a put", async || {
        let kv = KvStub::new(RpcClient::new(machines.url(machines.leader().await), 0));
        match kv.put(key, &"v".repeat(bytes), 0, None, None).await {
            Ok(_) => Some(Ok(())),
            Err(error) => (error.code() == Code::ResourceExhausted).then_some(Err(error)),
        }
    })
    .await
}

/// Creates keys until the cluster has no space, and returns their number and the refusal.
async fn fill(machines: &Machines, bytes: usize, count_max: usize) -> (usize, RpcError) {
    let mut count = 0;
    while count < count_max {
        match create(machines, &format!("k{count}"), bytes).await {
            Ok(()) => count += 1,
            Err(error)
                if status(&machines.urls().join(","), &[]).await == (exit::FAILED, Some("no_space".to_owned())) =>
            {
                assert_eq!(error.executed(), Executed::No);
                return (count, error);
            }
            Err(_for_now) => {}
        }
    }
    panic!("{count} values of {bytes} bytes were accepted");
}

/// Deletes a key that exists. While the leader changes, the outcome of a call can be unknown. None may be refused.
async fn delete(kv: &ClusterKvClient, key: &str) {
    assert_eq!(kv.try_get(key, PATIENCE).await.unwrap().1, 1);
    until(PATIENCE, "the key is deleted", async || {
        if let Err(error) = kv.stub().delete(key, 1, None).await {
            assert_eq!((error.code(), error.executed()), (Code::Unavailable, Executed::Unknown), "{error}");
        }
        kv.stub().get(key).await.unwrap().err.filter(|err| *err == KVError::NoKey)
    })
    .await;
}

/// Fills the cluster, restarts it, and makes room by deletes.
async fn fills_and_recovers(machines: &mut Machines, bytes: usize, count_max: usize) -> (usize, RpcError) {
    let (count, refusal) = fill(machines, bytes, count_max).await;
    assert!(machines.running.values_mut().all(|node| node.is_running()), "a node has ended");
    let kv = machines.client(machines.ids()).with_timeout(PATIENCE);
    for key in 0..count {
        if key == 1 {
            for id in machines.ids() {
                machines.crash_and_restart(id).await;
            }
        }
        delete(&kv, &format!("k{key}")).await;
    }
    kv.try_put("again", &"v".repeat(bytes), 0, PATIENCE).await.unwrap();
    machines.settled().await;
    (count, refusal)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lowest_quota_of_all_members_refuses_growth_and_allows_deletes() {
    let mut machines = Machines::new(3).await;
    let quota = |id| vec![format!("--quota-bytes={}", if id == 2 { 1_000_000 } else { 0 }).into()];
    machines.start_together(&[1, 2, 3], quota).await;
    machines.settled().await;
    until(PATIENCE, "the leader has heard of the quota", async || {
        let rsm = RsmStub::new(RpcClient::new(machines.url(machines.leader().await), 0));
        rsm.overview(Default::default()).await.ok()?.space.quota_bytes
    })
    .await;
    let (count, refusal) = fills_and_recovers(&mut machines, 90_000, 40).await;
    assert_eq!(count, 11);
    assert!(refusal.message().contains("its quota of 1000000 bytes"), "{refusal}");
    assert_eq!(status(&machines.url(1), &["--strict"]).await, (exit::SUCCESS, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_above_the_quota_fails_alone_and_a_repeated_one_gets_its_reply() {
    let mut machines = Machines::new(1).await;
    machines.start(1, &["--quota-bytes", "100000"]).await;
    let refusal = create(&machines, "huge", 120_000).await.unwrap_err();
    assert!(refusal.message().contains("this command is larger"), "{refusal}");
    assert_eq!(status(&machines.url(1), &["--strict"]).await, (exit::SUCCESS, None));

    let rsm = RsmStub::new(RpcClient::new(machines.url(1), 0));
    let session = until(PATIENCE, "a session", async || rsm.open_session().await.ok()).await.session;
    let command = to_raw_value(&json!({ "put": { "key": "k", "value": "v".repeat(60_000), "version": 0 } })).unwrap();
    let args = SubmitArgs { ticket: Some(Ticket { session, number: 1, answered_below: 1 }), command };
    for _ in 0..2 {
        let reply = until(PATIENCE, "the reply", async || rsm.submit(args.clone()).await.ok()).await.reply;
        assert!(reply.get().contains(r#""version":1"#) && !reply.get().contains("Version"), "{reply}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: measures memory"]
async fn nodes_with_256_mib_of_memory_refuse_before_they_run_out() {
    let mut machines = Machines::with_program(3, Program::Small(traitwire(), 256 << 20)).await;
    machines.start_all(&[]).await;
    let (count, refusal) = fills_and_recovers(&mut machines, 2_000_000, 100).await;
    assert!(count >= 5 && refusal.message().contains("quota"), "{count}: {refusal}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn nodes_on_small_disks_outlive_any_number_of_writes() {
    let mut machines = Machines::new(3).await;
    machines.mount_small_disks().await;
    machines.start_all(&[]).await;
    let kv = machines.client(1..=3).with_timeout(PATIENCE);
    for version in 0..250 {
        kv.try_put("one", &"v".repeat(500_000), version, PATIENCE).await.unwrap();
    }
    let (count, refusal) = fills_and_recovers(&mut machines, 500_000, 130).await;
    assert!(count >= 10 && refusal.message().contains("the disk is full"), "{count}: {refusal}");

    // Others take all the space that is left, and all that a node frees when it replaces its last snapshot.
    let take_space = |machines: &Machines, id| {
        let other = std::fs::File::options().create(true).append(true).open(machines.data(id).join("other"));
        other.unwrap().write_all(&vec![0; SMALL_DISK_BYTES]).unwrap_err();
    };
    for id in machines.ids() {
        take_space(&machines, id);
        machines.crash_and_restart(id).await;
    }
    let refusal = until(PATIENCE, "the refusal of a small value", async || {
        machines.ids().into_iter().for_each(|id| take_space(&machines, id));
        create(&machines, "small", 10).await.err()
    });
    assert_eq!(refusal.await.executed(), Executed::No);
    assert_eq!(kv.stub().delete("one", 250, None).await.unwrap().err, None);
    machines.ids().into_iter().for_each(|id| std::fs::remove_file(machines.data(id).join("other")).unwrap());
    kv.try_put("more", "v", 0, PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn deletes_free_the_space_of_the_last_snapshot() {
    let mut machines = Machines::new(1).await;
    machines.mount_small_disks().await;
    // A stopping node gives its last snapshot up if that takes long, so the test waits for one before.
    machines.start(1, &["--snapshot-log-bytes=1", "--snapshot-ratio=0"]).await;
    let kv = machines.client([1]).with_timeout(PATIENCE);
    for key in 0..6 {
        kv.try_put(&key.to_string(), &"v".repeat(2_000_000), 0, PATIENCE).await.unwrap();
    }
    let applied = machines.status_of(1).await.applied_index;
    machines.status_when(1, "a snapshot", |status| status.snapshot_index >= applied).await;
    machines.process(1).signal("TERM").await;
    machines.exited(1).await;
    let other = machines.data(1).join("other");
    std::fs::write(&other, vec![0; SMALL_DISK_BYTES]).unwrap_err();
    let other = std::fs::File::options().write(true).open(other).unwrap();
    other.set_len(other.metadata().unwrap().len().saturating_sub(3_000_000)).unwrap();
    machines.start(1, &[]).await;
    create(&machines, "more", 10).await.unwrap_err();
    for key in 0..6 {
        assert_eq!(kv.stub().delete(&key.to_string(), 1, None).await.unwrap().err, None);
    }
    kv.try_put("more", "v", 0, PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn the_replies_of_sessions_do_not_keep_an_empty_store_full() {
    let mut machines = Machines::new(1).await;
    machines.mount_small_disks().await;
    machines.start(1, &[]).await;
    create(&machines, "read", 1_000_000).await.unwrap();
    for _ in 0..45 {
        let txn = Txn { then: vec![Operation::Get { key: "read".to_owned() }], ..Txn::default() };
        machines.client([1]).with_timeout(PATIENCE).stub().txn(txn).await.unwrap();
    }
    // More than the disk holds, so snapshots must succeed.
    let kv = machines.client([1]);
    for version in 1..80 {
        kv.try_put("read", &"v".repeat(1_000_000), version, PATIENCE).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn status_reports_a_disk_whose_free_space_is_reserved() {
    let mut machines = Machines::new(1).await;
    machines.mount_small_disks().await;
    machines.start(1, &[]).await;
    create(&machines, "first", 10).await.unwrap();
    let url = machines.url(1);
    let space = async || super::run(&url, &["status", "--timeout", "20"]).await.1["space"].take();
    let other = std::fs::File::create(machines.data(1).join("other")).unwrap();

    // Another program takes the disk in steps that the node sees, until less than 1 MiB of room is left.
    until(PATIENCE, "a nearly full disk", async || {
        let before = space().await;
        if before["disk_room_bytes"].as_u64()? < 1 << 20 {
            return Some(());
        }
        (&other).write_all(&vec![0; 1 << 20]).unwrap();
        until(PATIENCE, "a measurement", async || (space().await != before).then_some(())).await;
        None
    })
    .await;
    create(&machines, "small", 10).await.unwrap();
    assert_eq!(status(&url, &[]).await, (exit::SUCCESS, None));
    assert_eq!(status(&url, &["--strict"]).await.1.as_deref(), Some("problem"));

    (&other).write_all(&vec![0; 3 << 20]).unwrap();
    machines.problem(1, &["the disk is full except for reserved space"]).await;
    until(PATIENCE, "no_space", async || status(&url, &[]).await.1.filter(|code| code == "no_space")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn the_room_of_a_dead_voter_does_not_count() {
    let mut machines = Machines::new(3).await;
    machines.mount_small_disks().await;
    machines.start_all(&[]).await;
    machines.settled().await;
    let leader = machines.leader().await;
    let small = leader % 3 + 1;
    let dead = (leader + 1) % 3 + 1;
    machines.write(&[leader], "before").await;
    machines.kill(dead).await;
    std::fs::write(machines.data(small).join("other"), vec![0; SMALL_DISK_BYTES]).unwrap_err();
    machines.problem(leader, &["the disk is full"]).await;
    assert_eq!(create(&machines, "more", 10).await.unwrap_err().executed(), Executed::No);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn a_leader_whose_disk_alone_is_full_makes_way() {
    const DISK_BYTES: usize = 160 << 20;
    let mut machines = Machines::new(3).await;
    machines.mount_disks(DISK_BYTES).await;
    machines.start_all(&[]).await;
    machines.settled().await;
    let full = machines.leader().await;
    machines.write(&[full], "before").await;
    std::fs::write(machines.data(full).join("other"), vec![0; DISK_BYTES]).unwrap_err();
    machines.status_when(full % 3 + 1, "another leader", |status| status.leader.is_some_and(|id| id != full)).await;
    create(&machines, "more", 10).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace and user namespaces"]
async fn a_leader_outlives_a_disk_that_fills_during_a_burst() {
    let mut machines = Machines::new(1).await;
    machines.mount_disks(2 << 30).await;
    machines.start(1, &[]).await;
    create(&machines, "old", 1).await.unwrap();
    let mut stalled = delay_syncs(&machines.process(1).pid().to_string(), PATIENCE).await;
    let kv = KvStub::new(RpcClient::new(machines.url(1), 0));
    let value = "v".repeat(2_000_000);
    let puts = (0..14).map(async |key| kv.put(&key.to_string(), &value, 0, None, None).await);
    assert!(futures_util::future::join_all(puts).await.iter().all(Result::is_err));
    machines.shrink_disk(1).await;
    stalled.kill().await.unwrap();
    delete(&machines.client([1]).with_timeout(PATIENCE), "old").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_with_tiny_keys_exceed_the_quota_by_at_most_one_of_them() {
    let mut machines = Machines::new(1).await;
    machines.start(1, &["--quota-bytes", "500000"]).await;
    create(&machines, "first", 1).await.unwrap();
    let client = RpcClient::new(machines.url(1), 0);
    for round in 0..100 {
        let put = |key| Operation::Put { key: format!("{round}.{key}"), value: String::new(), lease: None };
        let _refused =
            KvStub::new(client.clone()).txn(Txn { then: (0..100).map(put).collect(), ..Txn::default() }).await;
    }
    let bytes = RsmStub::new(client).overview(Default::default()).await.unwrap().space.state_bytes;
    assert!((480_000..512_000).contains(&bytes), "{bytes}");
}

#[traitwire::service(prefix = "shelf", replicated)]
trait Shelf {
    fn add(&mut self, number: u64, text: String);
    #[rpc(frees_space)]
    fn clear(&mut self);
}

#[derive(Default, Serialize, Deserialize)]
struct Texts(BTreeMap<u64, String>);

impl Shelf for Texts {
    fn add(&mut self, number: u64, text: String) {
        self.0.insert(number, text);
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// Its state has no estimate of its size, so snapshots measure it.
#[tokio::test(flavor = "multi_thread")]
async fn a_service_of_a_user_has_a_quota_too() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("shelf", 1, folder.path()).quota_bytes(100_000);
    let node = ShelfReplica::open(&config, Texts::default()).unwrap();
    let shelf = ShelfStub::new(RpcClient::in_process(node.services()));
    let add = async |number| shelf.add(number, "v".repeat(9_000)).await;
    let is_added = |number| until(PATIENCE, "room for a text", move || async move { add(number).await.ok() });
    // Overwrites fill the log, and not the state.
    for number in (0..30).map(|_| 0).chain(1..10) {
        is_added(number).await;
    }
    let refused = [add(10).await, add(11).await].into_iter().find_map(Result::err).unwrap();
    assert_eq!((refused.code(), refused.executed()), (Code::ResourceExhausted, Executed::No));
    until(PATIENCE, "the command that frees space", async || shelf.clear().await.ok()).await;
    is_added(12).await;
    node.stop().await;
}

/// Texts whose snapshots fail, because they cannot be read back.
#[derive(Default, Serialize, Deserialize)]
struct Unsavable {
    #[serde(rename(deserialize = "other"))]
    texts: Texts,
}

impl Shelf for Unsavable {
    fn add(&mut self, number: u64, text: String) {
        self.texts.add(number, text);
    }

    fn clear(&mut self) {
        self.texts.clear();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_fails_does_not_reset_the_quota() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("shelf", 1, folder.path()).quota_bytes(100_000);
    let node = ShelfReplica::open(&config, Unsavable::default()).unwrap();
    let shelf = ShelfStub::new(RpcClient::in_process(node.services()));
    let add = async |number| shelf.add(number, "v".repeat(60_000)).await;
    until(PATIENCE, "room for a text", async || add(0).await.ok()).await;
    until(PATIENCE, "a failed snapshot", async || {
        add(1).await.unwrap_err();
        node.node().status().problem.filter(|problem| problem.contains("could not be saved"))
    })
    .await;
    assert_eq!(add(1).await.unwrap_err().code(), Code::ResourceExhausted);
    node.stop().await;
}
