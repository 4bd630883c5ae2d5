//! Clusters with the same name whose nodes were given each other's URLs.

use std::process::Output;

use traitwire::{Code, KVError, Retry, RpcClient};
use traitwire_kv::call::CallError;
use traitwire_kv::services::kv::KvStub;
use traitwire_raft::services::member::{MemberErr, MemberIdArgs, Members as _, MembersStub};
use traitwire_raft::services::rsm::StatusReply;

use crate::alerts::{assert_firing, gauge};
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE};
use crate::common::process::new_command;
use crate::common::wait::{until, within};

/// The list of one cluster, with the URL of a node of the other one.
fn crossed(own: &Machines, other: &Machines, id: u64) -> String {
    let urls = own.ids().into_iter().map(|it| {
        let url = if it == id { other.url(it) } else { own.url(it) };
        format!("{it}={url}")
    });
    urls.collect::<Vec<_>>().join(",")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_url_does_not_mix_two_clusters() {
    let (mut first, mut second) = tokio::join!(Machines::bootstrapped(3), Machines::bootstrapped(3));
    first.write(&[1, 2, 3], "first").await;
    second.write(&[1, 2, 3], "second").await;
    let cluster = |status: &StatusReply| status.cluster_id.unwrap();
    let ids = [cluster(&first.status_of(1).await), cluster(&second.status_of(1).await)];
    assert_ne!(ids[0], ids[1]);
    // All nodes of the first cluster reach node 3 of the second one.
    let peers = crossed(&first, &second, 3);
    first.kill_all().await;
    for id in [1, 2] {
        first.start_with_peers(id, &peers, &[]).await;
    }
    let leader = first.leader().await;
    first.write(&[1, 2], "crossed").await;
    first.problem(leader, &["node 3", &second.url(3), "cluster", "check"]).await;
    second.process(3).logged(&["refused a message", "cluster"]).await;
    let lines = second.process(3).lines();
    let refusals = lines.iter().filter(|line| line.contains("refused a message")).count();
    assert!(refusals <= 4, "each sender is refused in one line for each reason: {lines:#?}");
    second.write(&[1, 2, 3], "second again").await;
    second.check(&[1, 2, 3]).await;
    first.kill_all().await;
    let peers = first.peers([1, 2, 3]);
    for id in [1, 2, 3] {
        first.start_with_peers(id, &peers, &[]).await;
    }
    first.leader().await;
    first.settled().await;
    first.check(&[1, 2, 3]).await;
    assert_eq!(cluster(&first.status_of(3).await), ids[0]);
    assert_eq!(cluster(&second.status_of(3).await), ids[1]);
}

/// The leader reaches the follower, so the follower seems well, but its own URL for the leader is wrong.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_forwards_nothing_to_another_cluster() {
    let (mut own, mut other) = tokio::join!(Machines::bootstrapped(3), Machines::bootstrapped(3));
    own.write(&[1, 2, 3], "own").await;
    other.write(&[1, 2, 3], "other").await;
    let leader = own.leader().await;
    let follower = leader % 3 + 1;
    let wrong = other.url(other.leader().await);
    own.kill(follower).await;
    // With this timeout the follower does not campaign, so only forwarded calls and probes use the wrong URL.
    let peers = own.peers([1, 2, 3]).replace(&own.url(leader), &wrong);
    own.start_with_peers(follower, &peers, &["--election-timeout", "10s"]).await;
    let client = RpcClient::builder(own.url(follower)).retry(Retry::only_declared()).timeout(PATIENCE).build();
    let kv = KvStub::new(client.clone());
    let members = MembersStub::new(client);
    // Until a probe has found the mistake, it is the other cluster that refuses.
    kv.put("refused", "early", 0, None, None).await.unwrap_err();
    own.problem(follower, &[&format!("node {leader}"), &wrong, "belongs to another cluster"]).await;
    own.status_when(follower, "a follower", |it| it.leader.is_some()).await;

    let (put, get, removal) =
        tokio::join!(own.refused(follower), kv.get("other-0"), members.remove(MemberIdArgs { id: 3 }));
    assert!(put.message().contains(&wrong), "{put}");
    assert_eq!(get.unwrap_err().code(), Code::Unavailable);
    assert!(matches!(removal, Err(MemberErr::NoAnswer { submitted: false, .. })), "{removal:?}");
    let (status, text) = own.readiness(follower).await;
    assert!(status == 503 && text.contains("belongs to another cluster"), "{status}: {text}");

    let untouched = MembersStub::new(RpcClient::new(wrong, 0)).list().await.unwrap();
    assert_eq!(untouched.members.len(), 3);
    let put = other.client([1, 2, 3]).try_get("refused", PATIENCE).await;
    assert_eq!(put, Err(CallError::Kv(KVError::NoKey)));
}

/// New nodes, one of whose URLs leads to a cluster that exists.
#[tokio::test(flavor = "multi_thread")]
async fn new_nodes_neither_found_nor_join_a_cluster_by_a_wrong_url() {
    let mut existing = Machines::bootstrapped(3).await;
    existing.write(&[1, 2, 3], "existing").await;
    let before = existing.settled().await;
    let mut new = Machines::new(3).await;
    let peers = crossed(&new, &existing, 3);
    for id in [1, 2] {
        new.start_with_peers(id, &peers, &["--bootstrap"]).await;
    }
    for id in [1, 2] {
        new.problem(id, &["its peers belong to the cluster", &before[0].cluster_id.unwrap().to_string()]).await;
        new.refused(id).await;
    }
    existing.check(&[1, 2, 3]).await;
    let after = existing.settled().await;
    assert_eq!(
        after.iter().map(|it| it.incarnation).collect::<Vec<_>>(),
        before.iter().map(|it| it.incarnation).collect::<Vec<_>>()
    );
    new.kill_all().await;
    new.start_with_peers(3, &new.peers([1, 2, 3]), &[]).await;
    for id in [1, 2] {
        new.start_with_peers(id, &new.peers([1, 2, 3]), &[]).await;
    }
    new.leader().await;
    new.settled().await;
}

/// Two machines with the same folder, as after copying a disk.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_of_a_folder_does_not_take_part() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    machines.kill(2).await;
    let copy = machines.data(2).with_extension("copy");
    std::fs::rename(machines.data(2), &copy).unwrap();
    machines.start_with_peers(2, &machines.peers([1, 2, 3]), &[]).await;
    machines.leader().await;
    machines.settled().await;
    machines.write(&[1, 2, 3], "after").await;
    // The earlier folder replaces the one that has rejoined.
    machines.kill(2).await;
    machines.wipe(2);
    std::fs::rename(&copy, machines.data(2)).unwrap();
    machines.start(2, &[]).await;
    machines.problem(2, &["another incarnation"]).await;
    machines.refused(2).await;
    assert_eq!(machines.readiness(2).await.0, 503);
    machines.write(&[1, 3], "without it").await;
    machines.check(&[1, 3]).await;
}

async fn traitwire(arguments: &[&str]) {
    let command = new_command(env!("CARGO_BIN_EXE_traitwire")).args(arguments).kill_on_drop(true).output();
    let Output { status, stderr, .. } = within(PATIENCE, "a command to end", command).await.unwrap();
    assert!(status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&stderr));
}

/// A new cluster is made from the data of an old one, by `debug recover` or from a backup. It runs at an address that
/// the old cluster still calls.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_from_the_data_of_an_old_one_does_not_mix_with_it() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "shared").await;
    let old = machines.settled().await[0].cluster_id.unwrap();
    let leader = machines.leader().await;
    let node = leader % 3 + 1;
    let others = [leader, (leader + 1) % 3 + 1];
    let backup = machines.data(node).with_extension("backup");
    let backup = backup.to_str().unwrap();
    traitwire(&["backup", "--endpoints", &machines.url(leader), "--out", backup]).await;
    for way in ["recover", "restore"] {
        machines.kill(node).await;
        let data = machines.data(node);
        let data = data.to_str().unwrap();
        if way == "recover" {
            traitwire(&["debug", "recover", data, "--force-new-cluster"]).await;
        } else {
            machines.wipe(node);
            traitwire(&["restore", backup, "--data", data, "--id", &node.to_string()]).await;
        }
        // With the unit file of before, which lists the nodes of the old cluster.
        machines.start_with_peers(node, &machines.peers([1, 2, 3]), &[]).await;
        let name = old.to_string();
        machines.process(node).logged(&["refused a message", "cluster", &name]).await;
        machines.problem(leader, &[&format!("node {node}"), &machines.url(node), "belongs to another cluster"]).await;
        let new = machines.status_when(node, "a leader", |it| it.leader == Some(node)).await;
        assert_ne!(new.cluster_id, Some(old), "{way}");
        // Both clusters go on separately, and clients stay with the cluster that they know.
        let [mine, theirs] = [format!("{way}-new"), format!("{way}-old")];
        machines.client([node]).try_put(&mine, "x", 0, PATIENCE).await.unwrap();
        machines.client(others).try_put(&theirs, "x", 0, PATIENCE).await.unwrap();
        let missing = |found: Result<_, CallError>| assert_eq!(found, Err(CallError::Kv(KVError::NoKey)), "{way}");
        missing(machines.client([node]).try_get(&theirs, PATIENCE).await);
        missing(machines.client(others).try_get(&mine, PATIENCE).await);
        machines.check(&[node]).await;
        machines.check(&others).await;
        assert_eq!(machines.status_of(leader).await.cluster_id, Some(old));
        assert_eq!(machines.status_of(node).await.cluster_id, new.cluster_id);
    }
}

/// Restores one backup on each of three hosts, and starts the nodes with their old `--peers`.
async fn restored_on_each_host() -> Machines {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "shared").await;
    let backup = machines.data(1).with_extension("backup");
    let backup = backup.to_str().unwrap();
    traitwire(&["backup", "--endpoints", &machines.urls().join(","), "--out", backup]).await;
    machines.kill_all().await;
    for id in [1, 2, 3] {
        machines.wipe(id);
        traitwire(&["restore", backup, "--data", machines.data(id).to_str().unwrap(), "--id", &id.to_string()]).await;
        machines.start_with_peers(id, &machines.peers([1, 2, 3]), &[]).await;
    }
    for (id, others) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        let urls = others.map(|other| machines.url(other));
        machines.problem(id, &["--peers leads to another cluster", "never share", &urls[0], &urls[1]]).await;
        machines.status_when(id, "a leader", |it| it.leader == Some(id)).await;
    }
    machines
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_on_each_host_is_a_problem_until_one_cluster_is_left() {
    let mut machines = restored_on_each_host().await;
    assert!(gauge(&machines.url(1), "has_problem").await > 0.0);
    let mut status = new_command(env!("CARGO_BIN_EXE_traitwire"));
    status.args(["status", "--timeout", "60", "--endpoints", &machines.urls().join(",")]);
    let output = within(PATIENCE, "the status", status.output()).await.unwrap();
    let [table, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert_eq!(output.status.code(), Some(exit::FAILED));
    assert!(errors.contains("these nodes belong to different clusters"), "{errors}");
    for (id, row) in [1, 2, 3].into_iter().zip(table.lines().skip(1)) {
        let cluster_id = machines.status_of(id).await.cluster_id.unwrap();
        assert!(errors.contains(&format!("{cluster_id} at {}", machines.url(id))), "{errors}");
        let columns: Vec<_> = row.split_whitespace().collect();
        assert_eq!(columns[1], "leader", "{table}");
        // The indexes of the three logs are far apart, and at most an entry of its own is on its way.
        assert!(columns[6].parse::<u64>().unwrap() < 10, "{table}");
    }

    // One old peer is dead, and the other is wiped and waits.
    machines.kill(2).await;
    machines.kill(3).await;
    machines.wipe(3);
    machines.start_with_peers(3, &machines.peers([2, 3]), &[]).await;
    machines.status_when(1, "no problem", |it| it.problem.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn a_restore_on_each_host_fires_an_alert() {
    let machines = restored_on_each_host().await;
    assert_firing(&machines.urls(), &["Problem", "SeveralClusters"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_backups_does_not_become_an_empty_cluster() {
    let machines = Machines::bootstrapped(1).await;
    let series = tempfile::tempdir().unwrap();
    traitwire(&["backup", "--endpoints", &machines.url(1), "--keep", "3", "--out", series.path().to_str().unwrap()])
        .await;
    let archive = tempfile::tempdir().unwrap();
    let mut follow = new_command(env!("CARGO_BIN_EXE_traitwire"));
    follow.args(["backup", "--follow", "--endpoints", &machines.url(1), "--out"]).arg(archive.path());
    let mut archiver = follow.kill_on_drop(true).spawn().unwrap();
    until(PATIENCE, "an archive", async || archive.path().join("archive.json").exists().then_some(())).await;
    archiver.kill().await.unwrap();

    for directory in [series.path(), archive.path()] {
        let files = || std::fs::read_dir(directory).unwrap().count();
        let before = files();
        let mut serve = new_command(env!("CARGO_BIN_EXE_traitwire"));
        serve.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(directory).kill_on_drop(true);
        let output = within(PATIENCE, "a refusal", serve.output()).await.unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(exit::USAGE) && errors.contains("holds an archive"), "{errors}");
        assert_eq!(files(), before);
    }
}

/// A page's client can send the id only if it may read it, and if the browser may send it.
#[tokio::test(flavor = "multi_thread")]
async fn a_page_may_read_and_send_the_id_of_the_cluster() {
    const PAGE: &str = "http://127.0.0.1:3000";
    const HEADER: &str = "x-traitwire-cluster";
    let mut machines = Machines::new(1).await;
    machines.start_all(&["--allow-origin", PAGE]).await;
    let own = machines.settled().await[0].cluster_id.unwrap().to_string();
    let http = reqwest::Client::new();
    let request = |method| http.request(method, format!("{}/rsm.status", machines.url(1))).header("origin", PAGE);

    let preflight = request(reqwest::Method::OPTIONS).header("access-control-request-method", "POST");
    let allowed = preflight.header("access-control-request-headers", HEADER).send().await.unwrap();
    assert_eq!(allowed.headers()["access-control-allow-headers"], HEADER);
    for (named, status) in [(own.clone(), 200), ("7".repeat(32), 503)] {
        let response = request(reqwest::Method::POST).header(HEADER, named).body("{}").send().await.unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()[HEADER], own);
        assert!(response.headers()["access-control-expose-headers"].to_str().unwrap().contains(HEADER));
    }
}
