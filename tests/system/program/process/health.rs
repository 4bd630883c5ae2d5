//! `/livez` and `/readyz`, and which changes of a cluster are logged.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_single::client::SingleKvClient;

use crate::common::delay_syncs;
use crate::common::process::{Process, free_ports, new_command};
use crate::common::wait::{PATIENCE, soon, until};
use crate::program::process::traitwire;

/// How long a sync takes on a disk that hangs.
const HUNG: Duration = Duration::from_secs(60);

async fn get(url: &str, path: &str) -> (u16, String) {
    let client = crate::common::plain_http().timeout(Duration::from_secs(5)).build().unwrap();
    let response = client.get(format!("{url}{path}")).send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

/// Lets the nodes found their cluster, then kills them.
async fn found(ids: &[u16], first_port: u16, data: &Path) {
    // Two of three need not wait for the third. All three do, so that the cluster begins with the data folder of each.
    let bootstrap: &[_] = if ids.len() < 3 { &["--bootstrap"] } else { &[] };
    let mut nodes: Vec<_> = ids.iter().map(|id| node_with(*id, first_port, data, bootstrap)).collect();
    for node in &mut nodes {
        let url = node.url().await;
        until(PATIENCE, "a leader", async || (get(&url, "/readyz").await.0 == 200).then_some(())).await;
    }
    for node in &mut nodes {
        node.kill().await;
    }
}

fn node(id: u16, first_port: u16, data: &Path) -> Process {
    node_with(id, first_port, data, &[])
}

fn node_with(id: u16, first_port: u16, data: &Path, more: &[&str]) -> Process {
    let peers: Vec<_> = (1..=3).map(|id| format!("{id}=http://127.0.0.1:{}", first_port + id)).collect();
    let listen = format!("127.0.0.1:{}", first_port + id);
    let data = data.join(id.to_string());
    let id = id.to_string();
    let peers = peers.join(",");
    let data = data.to_str().unwrap();
    let usual =
        ["serve", "--snapshot-log-bytes", "1000", "--id", &id, "--listen", &listen, "--peers", &peers, "--data", data];
    traitwire(usual.iter().chain(more).copied())
}

/// Node 1 runs alone, then with node 2, and alone again.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_quorum_and_its_return_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let first_port = free_ports(4);
    found(&[1, 2], first_port, folder.path()).await;
    let mut first = node(1, first_port, folder.path());
    let url = first.url().await;
    let peers = [2, 3].map(|id| format!("http://127.0.0.1:{}", first_port + id));
    first.logged(&["recovered the log"]).await;
    let (status, body) = get(&url, "/readyz").await;
    assert_eq!((status, body.contains("[-]leader failed: no leader known\n")), (503, true), "{body}");
    for path in ["/livez", "/healthz"] {
        assert_eq!(get(&url, path).await, (200, "ok\n".to_owned()));
    }
    assert!(get(&url, "/livez?verbose").await.1.starts_with("[+]disk ok\n"));
    first.logged(&["no leader:", &peers[0], &peers[1]]).await;
    for peer in &peers {
        soon(first.log.any_with(&["peer unreachable", peer, "refused"])).await.unwrap();
    }
    let log = first.log.lines();
    for peer in &peers {
        let unreachable = |line: &&String| ["peer unreachable", peer, "refused"].iter().all(|it| line.contains(it));
        assert_eq!(log.iter().filter(unreachable).count(), 1, "{log:#?}");
    }
    let mut second = node(2, first_port, folder.path());
    first.logged(&["there is a leader again"]).await;
    // The node is ready once it has also applied what it had then.
    let (_, body) =
        until(PATIENCE, "readiness", async || Some(get(&url, "/readyz?verbose").await).filter(|it| it.0 == 200)).await;
    assert!(body.contains("[+]leader ok\n"), "{body}");
    // A follower asks for the status of the others, so it may notice later than the leader that one is back.
    let reachable = |line: &String| line.contains("peer reachable") && line.contains(&peers[0]);
    if !first.log.read_lines().iter().any(reachable) {
        first.logged(&["peer reachable", &peers[0]]).await;
    }
    let elected = |line: &String| line.contains("became leader") || line.contains("follows leader");
    let log = first.log.read_lines();
    assert!(log.iter().any(|line| elected(line) && line.contains("term=")), "{log:#?}");
    second.kill().await;
    first.logged(&["no leader:", &peers[0]]).await;
    assert_eq!(get(&url, "/readyz").await.0, 503);
    let log = first.log.read_lines();
    assert_eq!(log.iter().filter(|line| reachable(line)).count(), 1, "{log:#?}");
    assert!(log.len() < 40, "too much is logged: {log:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_and_snapshots_are_logged() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let arguments = ["serve", "--listen", "127.0.0.1:0", "--data", data, "--snapshot-log-bytes", "1000"];
    let mut node = traitwire(arguments);
    let url = node.url().await;
    let client = SingleKvClient::new(traitwire::RpcClient::new(url.clone(), 1));
    for version in 0..20 {
        soon(traitwire::KvClient::put(&client, "k", &"v".repeat(200), version)).await.unwrap();
    }
    node.logged(&["snapshot taken", "index=", "bytes=", "reason=log_size"]).await;
    let (_, metrics) = get(&url, "/metrics").await;
    assert!(metrics.contains(r#"traitwire_server_snapshots_taken_total{reason="log_size"}"#), "{metrics}");
    node.signal("KILL").await;
    node.exited().await;
    let mut node = traitwire(arguments);
    node.url().await;
    node.logged(&["recovered the log", "term=", "last_index=", "snapshot_index="]).await;
}

/// A node that starts late receives a snapshot instead of compacted entries.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_is_sent_is_logged_on_both_sides() {
    let folder = tempfile::tempdir().unwrap();
    let first_port = free_ports(4);
    found(&[1, 2, 3], first_port, folder.path()).await;
    let mut nodes = [1, 2].map(|id| node(id, first_port, folder.path()));
    let mut urls = Vec::new();
    for node in &mut nodes {
        urls.push(node.url().await);
    }
    let client = ClusterKvClient::new(urls.clone(), 1);
    for version in 0..60 {
        client.try_put("k", &"v".repeat(200), version, PATIENCE).await.unwrap();
    }
    let mut late = node(3, first_port, folder.path());
    late.url().await;
    late.logged(&["snapshot received from the leader", "index="]).await;
    late.logged(&["snapshot installed", "index=", "bytes="]).await;
    let leading = get(&urls[0], "/status").await.1.contains(r#""role":"leader""#);
    nodes[usize::from(!leading)].logged(&["snapshot sent", "peer=3", "index="]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn a_leader_with_a_hung_disk_reports_it_and_hands_over() {
    let mut machines = crate::common::machines::Machines::bootstrapped(3).await;
    let stalled = machines.leader().await;
    let mut strace = delay_syncs(&machines.process(stalled).pid().to_string(), HUNG).await;
    machines.write(&[1, 2, 3], "during").await;
    machines.problem(stalled, &["the disk has not finished a write"]).await;
    machines.status_when(stalled % 3 + 1, "another leader", |it| it.leader.is_some_and(|id| id != stalled)).await;
    strace.kill().await.unwrap();
    machines.status_when(stalled, "one without a problem", |status| status.problem.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_log_is_not_read_serves_and_stops() {
    let folder = tempfile::tempdir().unwrap();
    let (_unread, mut log) = std::os::unix::net::UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while std::io::Write::write(&mut log, &[0; 1_024]).is_ok() {}
    log.set_nonblocking(false).unwrap();
    let address = format!("127.0.0.1:{}", free_ports(1));
    let mut command = new_command(crate::common::process::traitwire());
    command.args(["serve", "--listen", &address, "--data"]).arg(folder.path()).kill_on_drop(true);
    let mut node = command.stdout(Stdio::null()).stderr(std::os::fd::OwnedFd::from(log)).spawn().unwrap();
    let client = SingleKvClient::new(traitwire::RpcClient::new(format!("http://{address}"), 1));
    assert_eq!(soon(traitwire::KvClient::get(&client, "k")).await, Err(traitwire::KVError::NoKey));
    new_command("kill").arg(node.id().unwrap().to_string()).status().await.unwrap();
    assert!(soon(node.wait()).await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn a_hung_disk_fails_the_liveness_check() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = traitwire(["serve", "--listen", "127.0.0.1:0", "--data", folder.path().to_str().unwrap()]);
    let url = node.url().await;
    node.logged(&["became leader"]).await;
    let mut strace = delay_syncs(&node.pid().to_string(), HUNG).await;
    assert_eq!(get(&url, "/livez").await.0, 200);
    let put = tokio::spawn({
        let client = SingleKvClient::new(traitwire::RpcClient::new(url.clone(), 1));
        async move { traitwire::KvClient::put(&client, "k", "v", 0).await }
    });
    let body = until(PATIENCE, "the liveness check fails", async || {
        let (status, body) = get(&url, "/livez").await;
        (status == 503).then_some(body)
    })
    .await;
    assert!(body.starts_with("[-]disk failed: one write has taken 1"), "{body}");
    assert_eq!(get(&url, "/readyz").await.0, 503);
    put.abort();
    strace.kill().await.unwrap();
    until(PATIENCE, "the disk works again", async || (get(&url, "/livez").await.0 == 200).then_some(())).await;
}

/// None of the peers can answer as one, each for another reason.
#[tokio::test(flavor = "multi_thread")]
async fn peers_that_cannot_be_used_are_reported_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let data = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let mut stranger = traitwire(["serve", "--listen", "127.0.0.1:0", "--data", &data("stranger")]);
    let mut store = traitwire(["serve", "--listen", "127.0.0.1:0", "--memory"]);
    let urls = [
        format!("http://127.0.0.1:{}", free_ports(1)),
        "http://no-such-host.invalid:7101".to_owned(),
        stranger.url().await,
        store.url().await,
    ];
    let mut status = traitwire(["status", "--endpoints", &urls[3]]);
    let lines = [status.next_line().await, status.next_line().await];
    assert!(lines[1].as_ref().is_some_and(|line| line.contains("memory")), "{lines:?}");
    let mut peers = vec!["1=http://127.0.0.1:1".to_owned()];
    peers.extend((2..).zip(&urls).map(|(id, url)| format!("{id}={url}")));
    let arguments = ["serve", "--listen", "127.0.0.1:0", "--data", &data("1"), "--peers", &peers.join(",")];
    let mut node = traitwire(arguments);
    node.url().await;
    node.logged(&["cannot be reached", "refused", "dns error", "answers at", "method"]).await;
    let log = node.log.read_lines();
    let lines: Vec<_> = log.iter().filter(|line| line.contains("cannot be reached")).collect();
    assert!((1..=2).contains(&lines.len()), "{log:#?}");
    for (id, (url, reason)) in (2..).zip(urls.iter().zip(["refused", "dns error", "answers at", "method"])) {
        for part in [format!("node {id}"), url.clone(), reason.to_owned()] {
            assert!(lines[lines.len() - 1].contains(&part), "`{part}` is not in {lines:#?}");
        }
    }
}
