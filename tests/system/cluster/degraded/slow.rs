//! A node that restores a snapshot neither leads nor keeps others waiting.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use traitwire_raft::node::Node;
use traitwire_raft::rsm::{NodeConfig, RsmConfig, Snapshot, StateMachine};

use crate::common::wait::{PATIENCE, until};

/// A state without content, whose restores wait while it is held.
#[derive(Clone, Default)]
struct Held {
    is_held: Arc<AtomicBool>,
    has_waited: Arc<AtomicBool>,
    freeze_time: Duration,
}

impl Held {
    fn wait(&self) {
        let began = Instant::now();
        while self.is_held.load(Ordering::SeqCst) && began.elapsed() < 2 * PATIENCE {
            self.has_waited.store(true, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    async fn waits(&self) {
        until(PATIENCE, "the state machine to wait", async || self.has_waited.load(Ordering::SeqCst).then_some(()))
            .await;
    }
}

impl Snapshot for Held {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        std::thread::sleep(self.freeze_time);
        Box::new(io::empty())
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        self.wait();
        Ok(())
    }
}

impl StateMachine for Held {
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, (): ()) {}

    fn query(&self, (): ()) {}
}

fn config(id: u64, folder: &Path) -> NodeConfig {
    let rsm = RsmConfig { snapshot_log_bytes: 1, snapshot_ratio: 0 };
    NodeConfig::new("held", id, folder.join(id.to_string())).rsm(rsm).bootstrap()
}

/// Stops a node once it has a snapshot, and returns a state that holds its next start in the restore.
async fn stop_with_snapshot(node: &Node<Held>, config: &NodeConfig) -> Held {
    until(PATIENCE, "a snapshot", async || {
        node.leader().submit(&()).await.ok().filter(|()| node.status().snapshot_index > 0)
    })
    .await;
    node.stop().await;
    // Without this file, the node restores its snapshot after it has opened, as it does a large one.
    let _ = std::fs::remove_file(config.data.join("answers.json"));
    Held { is_held: Arc::new(true.into()), ..Held::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_the_log_and_has_not_applied_it_does_not_keep_the_leadership() {
    let folder = tempfile::tempdir().unwrap();
    let listeners = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let url = |node: usize| format!("http://{}", listeners[node].local_addr().unwrap());
    let config = |node: usize| config(node as u64 + 1, folder.path()).peer(1, url(0)).peer(2, url(1)).peer(3, url(2));
    let start = |node: usize, state| {
        listeners[node].set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listeners[node].try_clone().unwrap()).unwrap();
        let node = Node::open(&config(node), state).unwrap();
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let serving = tokio::spawn(node.serve(node.server(node.services()), listener, async { drop(stopped.await) }));
        (node, stop, serving)
    };
    let [first, second, (last, stop, serving)] = [0, 1, 2].map(|node| start(node, Held::default()));
    let state = stop_with_snapshot(&last, &config(2)).await;
    drop(stop);
    serving.await.unwrap().unwrap();
    let (held, _stop, _serving) = start(2, state.clone());
    state.waits().await;

    let ready = [&first.0, &second.0];
    let leader = async || (0..2).find(|node| ready[*node].rsm().raft().get_state().1);
    let mut status = held.rsm().raft().watch();
    let has_led = tokio::spawn(async move { status.wait_for(|it| it.leader == Some(3)).await.is_ok() });
    until(PATIENCE, "the held node to lead", async || {
        if let Some(leader) = leader().await {
            ready[leader].rsm().raft().transfer(Some(3)).await;
        }
        has_led.is_finished().then_some(())
    })
    .await;
    until(PATIENCE, "a command after the held node has made way", async || ready[0].leader().submit(&()).await.ok())
        .await;
    let stopped = until(PATIENCE, "a leader that is ready", leader).await;
    ready[stopped].stop().await;
    until(PATIENCE, "a command at the successor", async || ready[1 - stopped].leader().submit(&()).await.ok()).await;
    state.is_held.store(false, Ordering::SeqCst);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_state_takes_long_to_freeze_hands_over_first() {
    let folder = tempfile::tempdir().unwrap();
    let timeout = crate::common::machines::LONG_ELECTION_TIMEOUT;
    let bind = async || tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listeners = [(1, bind().await), (2, bind().await)];
    let [one, two] = listeners.each_ref().map(|(_, listener)| format!("http://{}", listener.local_addr().unwrap()));
    let nodes = listeners.map(|(id, listener)| {
        let config = config(id, folder.path())
            .rsm(RsmConfig { snapshot_log_bytes: 20_000, snapshot_ratio: 0 })
            .election_timeout(timeout);
        let state = Held { freeze_time: timeout / 2, ..Held::default() };
        let node = Node::open(&config.peer(1, &one).peer(2, &two), state).unwrap();
        tokio::spawn(node.serve(node.server(node.services()), listener, std::future::pending()));
        node
    });
    until(PATIENCE, "a command", async || nodes[0].leader().submit(&()).await.ok()).await;
    // A leader that finds no successor in time keeps its role for that freeze.
    until(PATIENCE, "a freeze after which the leader is a follower", async || {
        let leader = nodes.iter().map(Node::rsm).find(|node| node.raft().get_state().1)?;
        let frozen = leader.freeze(0, tokio::time::Instant::now() + PATIENCE).await;
        if frozen.is_ok() && leader.raft().get_state().1 {
            return None;
        }
        frozen.ok()
    })
    .await;
    until(PATIENCE, "a snapshot of both nodes, which are due together", async || {
        futures_util::future::join_all((0..20).map(async |_| nodes[0].leader().submit(&()).await)).await;
        nodes.iter().all(|node| node.status().snapshot_index > 0).then_some(())
    })
    .await;
}

/// The test has a single thread, like a node.
#[tokio::test]
async fn a_restore_holds_up_no_reader() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(1, folder.path());
    let state = stop_with_snapshot(&Node::open(&config, Held::default()).unwrap(), &config).await;
    let node = Node::open(&config, state.clone()).unwrap();
    state.waits().await;
    assert_eq!(node.rsm().try_peek(|_, _| ()), None);
    state.is_held.store(false, Ordering::SeqCst);
    until(PATIENCE, "the restored state", async || node.rsm().try_peek(|_, _| ())).await;
    node.stop().await;
}
