//! No server outlives the command that started it, however that ends.

use std::os::unix::process::ExitStatusExt;

use crate::common::exit;
use crate::common::permit::Permit;
use crate::common::process::{Process, free_ports, new_command};
use crate::program::process::relatives::{children, gone};
use crate::program::process::{start, traitwire};

/// The signals, and the exit codes of `demo` and `bench` after them.
const SIGNALS: [(&str, Option<i32>); 5] = [
    ("TERM", Some(exit::AFTER_SIGTERM)),
    ("INT", Some(exit::AFTER_SIGINT)),
    ("HUP", Some(exit::AFTER_SIGHUP)),
    ("QUIT", Some(exit::AFTER_SIGQUIT)),
    ("KILL", None),
];

/// Starts a command, waits for its servers, sends it the signal, and waits until all of them have ended.
async fn leaves_nobody(arguments: &[&str], servers: usize, signal: &str) -> Process {
    let _permit = Permit::for_nodes(servers as u64).await;
    let folder = tempfile::tempdir().unwrap();
    let program = env!("CARGO_BIN_EXE_traitwire");
    let mut command = start(new_command(program).args(arguments).current_dir(folder.path()));
    let pid = command.pid();
    let servers = tokio::select! {
        servers = children(pid, servers) => servers,
        () = gone(pid) => panic!("{arguments:?} has ended by itself: {:?}", command.log.lines()),
    };
    command.signal(signal).await;
    let status = command.exited().await;
    for pid in servers {
        gone(pid).await;
    }
    if signal == "KILL" {
        assert_eq!(status.signal(), Some(9));
    } else {
        let left: Vec<_> = std::fs::read_dir(folder.path()).unwrap().map(|it| it.unwrap().file_name()).collect();
        let expected: Vec<std::ffi::OsString> =
            if arguments[0] == "cluster" { vec!["traitwire-data".into()] } else { vec![] };
        assert_eq!(left, expected, "{arguments:?} left files behind after {signal}");
    }
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_takes_its_nodes_with_it() {
    for (signal, _) in SIGNALS {
        let port = free_ports(2).to_string();
        let mut cluster = leaves_nobody(&["cluster", "--nodes", "2", "--port", &port], 2, signal).await;
        let code = cluster.exited().await.code();
        // A signal is the usual way to stop a cluster, so the exit code is 0 once its nodes have started.
        assert!(
            matches!(code, None | Some(exit::SUCCESS | exit::AFTER_SIGHUP..=exit::AFTER_SIGTERM)),
            "{signal}: {code:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demo_and_a_bench_take_their_servers_with_them() {
    for (signal, code) in SIGNALS {
        for (arguments, servers) in [
            (&["bench", "kv", "--nodes", "2", "--seconds", "600", "--concurrency", "1"][..], 2),
            (&["bench", "rpc", "--seconds", "600", "--concurrency", "1"], 1),
        ] {
            let mut command = leaves_nobody(arguments, servers, signal).await;
            assert_eq!(command.exited().await.code(), code, "{arguments:?} {signal}");
        }
    }
    for (signal, code) in [SIGNALS[2], SIGNALS[4]] {
        let mut demo = leaves_nobody(&["demo"], 3, signal).await;
        assert_eq!(demo.exited().await.code(), code, "{signal}");
    }
}

/// The parent of a cluster may be killed, which closes the standard input of the cluster.
#[tokio::test(flavor = "multi_thread")]
async fn closing_standard_input_stops_what_asks_for_it() {
    let _permit = Permit::for_nodes(2).await;
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let port = free_ports(2).to_string();
    let arguments = ["cluster", "--nodes", "2", "--port", &port, "--data", data, "--stop-with-stdin"];
    let mut cluster = traitwire(arguments);
    cluster.logged(&["node 2", "listens at"]).await;
    let nodes = children(cluster.pid(), 2).await;
    cluster.close_stdin();
    assert_eq!(cluster.exited().await.code(), Some(exit::SUCCESS));
    for pid in nodes {
        gone(pid).await;
    }
    let mut node = traitwire(["serve", "--listen", "127.0.0.1:0", "--data", data, "--stop-with-stdin"]);
    node.url().await;
    node.logged(&["started"]).await;
    node.close_stdin();
    node.logged(&["stopping", "standard input was closed"]).await;
    assert_eq!(node.exited().await.code(), Some(exit::SUCCESS));
}
