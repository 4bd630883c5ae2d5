//! A node whose state machine is held up neither leads nor keeps others waiting.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use traitwire_raft::node::Node;
use traitwire_raft::rsm::{NodeConfig, RsmConfig, Snapshot, StateMachine};

use crate::common::wait::{PATIENCE, until};

/// A state without content, whose commands and restores wait while it is held.
#[derive(Clone, Default)]
struct Held {
    is_held: Arc<AtomicBool>,
    has_waited: Arc<AtomicBool>,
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

    fn apply(&mut self, (): ()) {
        self.wait();
    }

    fn query(&self, (): ()) {}
}

/// Each node has threads of its own, so that its Raft goes on while its state machine is held.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_the_log_and_has_not_applied_it_does_not_keep_the_leadership() {
    let folder = tempfile::tempdir().unwrap();
    let listeners = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let urls = listeners.each_ref().map(|it| format!("http://{}", it.local_addr().unwrap()));
    let (states, mut nodes, mut runtimes) = ([(); 3].map(|()| Held::default()), Vec::new(), Vec::new());
    for ((id, listener), state) in (1..).zip(listeners).zip(&states) {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap();
        let config = NodeConfig::new("held", id, folder.path().join(id.to_string()));
        let config = (1..).zip(&urls).fold(config, |config, (id, url)| config.peer(id, url));
        let entered = runtime.enter();
        let node = Node::open(&config, state.clone()).unwrap();
        listener.set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        runtime.spawn(node.serve(node.server(node.services()), listener, std::future::pending()));
        drop(entered);
        nodes.push(node);
        runtimes.push(runtime);
    }
    let leads = |node: usize| nodes[node].rsm().raft().get_state().1;
    let leader = async || (0..2).find(|node| leads(*node));
    let submit = async || nodes[0].leader().submit(&()).await.ok();
    until(PATIENCE, "a command", submit).await;
    until(PATIENCE, "another leader than the last node", async || {
        nodes[2].rsm().raft().transfer(Some(1)).await;
        leader().await
    })
    .await;
    states[2].is_held.store(true, Ordering::SeqCst);
    until(PATIENCE, "a command", submit).await;
    states[2].waits().await;

    // The last node has the whole log, and takes over when it is asked to.
    let mut status = nodes[2].rsm().raft().watch();
    let has_led = tokio::spawn(async move { status.wait_for(|it| it.leader == Some(3)).await.is_ok() });
    until(PATIENCE, "the held node to lead", async || {
        if let Some(leader) = leader().await {
            nodes[leader].rsm().raft().transfer(Some(3)).await;
        }
        has_led.is_finished().then_some(())
    })
    .await;
    until(PATIENCE, "a command after the held node has made way", submit).await;
    let stopped = until(PATIENCE, "a leader that is ready", leader).await;
    nodes[stopped].stop().await;
    until(PATIENCE, "the ready successor", async || leads(1 - stopped).then_some(())).await;
    states[2].is_held.store(false, Ordering::SeqCst);
    runtimes.into_iter().for_each(tokio::runtime::Runtime::shutdown_background);
}

/// The test has a single thread, like a node.
#[tokio::test]
async fn a_restore_holds_up_no_reader() {
    let (folder, state) = (tempfile::tempdir().unwrap(), Held::default());
    let config = NodeConfig::new("held", 1, folder.path()).rsm(RsmConfig { snapshot_log_bytes: 1, snapshot_ratio: 0 });
    let node = Node::open(&config.clone().bootstrap(), state.clone()).unwrap();
    until(PATIENCE, "a snapshot", async || {
        node.leader().submit(&()).await.ok().filter(|()| node.status().snapshot_index > 0)
    })
    .await;
    node.stop().await;
    // Without this file, the node restores its snapshot after it has opened, as it does a large one.
    let _absent = std::fs::remove_file(folder.path().join("answers.json"));
    state.is_held.store(true, Ordering::SeqCst);
    let node = Node::open(&config, state.clone()).unwrap();
    state.waits().await;
    assert_eq!(node.rsm().try_peek(|_, _| ()), None);
    state.is_held.store(false, Ordering::SeqCst);
    until(PATIENCE, "the restored state", async || node.rsm().try_peek(|_, _| ())).await;
    node.stop().await;
}
