//! Signals to a node, and a cluster whose nodes die.

use traitwire_kv::kv_raft::client::ClusterKvClient;

use crate::common::exit;
use crate::common::permit::Permit;
use crate::common::process::{Process, free_ports, new_command, signal};
use crate::common::wait::{PATIENCE, until, within};
use crate::program::process::relatives::{children, gone, state};
use crate::program::process::{start, traitwire};

async fn serve(data: &std::path::Path) -> Process {
    let data = data.to_str().unwrap();
    let mut node = traitwire(["serve", "--listen", "127.0.0.1:0", "--data", data]);
    node.url().await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn every_signal_stops_a_node_in_order() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["TERM", "INT", "QUIT", "HUP"] {
        let mut node = serve(folder.path()).await;
        node.logged(&["started", "version=", "listen=127.0.0.1:", "data=", "peers="]).await;
        node.signal(name).await;
        node.logged(&["stopping", &format!("SIG{name}")]).await;
        let status = node.exited().await;
        let log = node.log.read_lines();
        assert_eq!(status.code(), Some(exit::SUCCESS), "{name}: {log:#?}");
        assert!(log.last().unwrap().contains("stopped"), "{log:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_signal_ends_a_node_at_once() {
    let folder = tempfile::tempdir().unwrap();
    for (second, code) in [("INT", exit::AFTER_SIGINT), ("QUIT", exit::AFTER_SIGQUIT), ("HUP", exit::AFTER_SIGHUP)] {
        let mut node = serve(folder.path()).await;
        node.logged(&["became leader"]).await;
        // Both are there when the node looks, so that it cannot be done with stopping before.
        node.signal("STOP").await;
        until(PATIENCE, "the node is stopped", async || (state(node.pid()) == Some('T')).then_some(())).await;
        node.signal("TERM").await;
        node.signal(second).await;
        node.signal("CONT").await;
        node.logged(&["ending at once", second]).await;
        assert_eq!(node.exited().await.code(), Some(code), "{:#?}", node.log.read_lines());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nohup_keeps_a_node_alive() {
    let folder = tempfile::tempdir().unwrap();
    let script = r#"trap "" HUP; exec "$0" serve --listen 127.0.0.1:0 --data "$1""#;
    let program = env!("CARGO_BIN_EXE_traitwire");
    let mut node = start(new_command("sh").args(["-c", script, program]).arg(folder.path()));
    node.url().await;
    node.logged(&["became leader"]).await;
    node.signal("HUP").await;
    node.signal("TERM").await;
    assert_eq!(node.exited().await.code(), Some(exit::SUCCESS));
    let log = node.log.read_lines();
    assert!(log.iter().any(|line| line.contains("SIGTERM")), "{log:#?}");
    assert!(!log.iter().any(|line| line.contains("SIGHUP")), "{log:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_tells_an_abstract_socket_that_it_is_ready() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    let name = format!("traitwire-test-{}", fastrand::u64(..));
    let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(["serve", "--listen", "127.0.0.1:0", "--memory"]).env("NOTIFY_SOCKET", format!("@{name}"));
    let _node = start(&mut command);
    let mut message = [0; 16];
    let bytes = tokio::task::block_in_place(|| manager.recv(&mut message)).unwrap();
    assert_eq!(&message[..bytes], b"READY=1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_may_be_held_asks_systemd_for_more_time() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("notify");
    let manager = tokio::net::UnixDatagram::bind(&socket).unwrap();
    let receive = async || {
        let mut message = [0; 64];
        let bytes = within(PATIENCE, "a message for systemd", manager.recv(&mut message)).await.unwrap();
        String::from_utf8_lossy(&message[..bytes]).into_owned()
    };
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(["serve", "--listen", "127.0.0.1:0", "--keep-quorum", "--data"]).arg(directory.path().join("data"));
    let node = start(command.env("NOTIFY_SOCKET", &socket));
    assert_eq!(receive().await, "READY=1\n");
    node.signal("TERM").await;
    assert_eq!(receive().await, "EXTEND_TIMEOUT_USEC=30000000\n");
}

/// The id of the process of a node, as `cluster` reports it.
fn pid_of(line: &str) -> u32 {
    line.split_once("(pid ").unwrap().1.split_once(')').unwrap().0.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_dies_is_reported_and_started_again_while_the_cluster_goes_on() {
    let _permit = Permit::for_nodes(3).await;
    let folder = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    let arguments = ["cluster", "--port", &port.to_string(), "--data", folder.path().to_str().unwrap()];
    let mut cluster = traitwire(arguments);
    let exported = cluster.next_line().await.unwrap();
    let urls = exported.strip_prefix("export TRAITWIRE_ENDPOINTS=").unwrap().split(',').map(str::to_owned);
    let kv = ClusterKvClient::new(urls, 1);
    let log = folder.path().join("node-2.log");
    let pid = pid_of(&cluster.logged(&["node 2 ", "listens at", log.to_str().unwrap()]).await);
    cluster.logged(&["node 3 ", "listens at"]).await;
    let time = std::time::Duration::from_secs(30);
    kv.try_put("k", "before", 0, time).await.unwrap();
    signal(pid, "KILL").await;
    cluster.logged(&["node 2 ", &pid.to_string(), "killed by signal 9", log.to_str().unwrap()]).await;
    let last = std::fs::read_to_string(&log).unwrap().lines().last().unwrap().to_owned();
    cluster.logged(&["|", &last]).await;
    kv.try_put("k", "meanwhile", 1, time).await.unwrap();
    cluster.logged(&["node 2 restarts in 1s"]).await;
    let again = pid_of(&cluster.logged(&["node 2 ", "listens at"]).await);
    assert_ne!(again, pid);
    // The second time soon after, it waits longer.
    signal(again, "KILL").await;
    cluster.logged(&["node 2 restarts in 2s"]).await;
    assert_eq!(kv.try_get("k", time).await.unwrap(), ("meanwhile".to_owned(), 2));
    cluster.signal("TERM").await;
    assert_eq!(cluster.exited().await.code(), Some(exit::SUCCESS));
    let other = std::fs::read_to_string(folder.path().join("node-1.log")).unwrap();
    assert!(other.contains("stopping") && other.contains("stopped"), "{other}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_restarts_a_dead_node_stays_down_until_none_is_left() {
    let _permit = Permit::for_nodes(2).await;
    let folder = tempfile::tempdir().unwrap();
    let port = free_ports(2).to_string();
    let data = folder.path().to_str().unwrap();
    let mut cluster = traitwire(["cluster", "--nodes", "2", "--port", &port, "--data", data, "--no-restart"]);
    cluster.logged(&["node 2 ", "listens at"]).await;
    for (left, pid) in children(cluster.pid(), 2).await.into_iter().enumerate() {
        signal(pid, "KILL").await;
        cluster.logged(&["killed by signal 9"]).await;
        cluster.logged(&["is not restarted"]).await;
        gone(pid).await;
        if left == 0 {
            children(cluster.pid(), 1).await;
        }
    }
    assert_eq!(cluster.exited().await.code(), Some(exit::FAILED));
    let log = cluster.log.read_lines();
    assert!(log.last().unwrap().contains("all nodes have exited"), "{log:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_start_says_why_and_leaves_nobody() {
    let folder = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    let taken = std::net::TcpListener::bind(("127.0.0.1", port + 1)).unwrap();
    let data = folder.path().to_str().unwrap();
    let mut cluster = traitwire(["cluster", "--nodes", "2", "--port", &port.to_string(), "--data", data]);
    assert_eq!(cluster.exited().await.code(), Some(exit::FAILED));
    let log = cluster.log.read_lines().join("\n");
    assert!(log.contains("node 2:") && log.contains(&format!("exited with code {}", exit::FAILED)), "{log}");
    assert!(log.contains(&format!("cannot listen on 127.0.0.1:{}", taken.local_addr().unwrap().port())), "{log}");
    assert!(!folder.path().join("node-2").exists(), "a taken address is noticed before the data is touched");
    std::net::TcpListener::bind(("127.0.0.1", port)).expect("node 1 has gone");
}
