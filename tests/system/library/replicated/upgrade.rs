//! A rolling upgrade under load: the nodes change one after the other to a version with one more command.
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use traitwire::{Code, Executed};
use traitwire_raft::replicated::{Replica, Replicated};
use traitwire_raft::rsm::NodeConfig;
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::{NotesReplica, NotesStub, Texts, later};
use crate::common::machines::{LONG_ELECTION_TIMEOUT, Machines};

type Serving = JoinHandle<std::io::Result<()>>;

/// Three nodes in this process, with the ports and folders of machines.
pub(super) struct Nodes {
    pub(super) urls: Vec<String>,
    running: [Option<(oneshot::Sender<()>, Serving)>; 3],
    machines: Machines,
}

impl Nodes {
    pub(super) async fn new() -> Self {
        let machines = Machines::new(3).await;
        Self { urls: machines.urls(), running: Default::default(), machines }
    }

    pub(super) fn config(&self, place: usize) -> NodeConfig {
        let id = place as u64 + 1;
        let config = NodeConfig::new("notes", id, self.machines.data(id)).election_timeout(LONG_ELECTION_TIMEOUT);
        (1..).zip(&self.urls).fold(config, |config, (id, url)| config.peer(id, url))
    }

    pub(super) async fn serve<R: Replicated>(&mut self, place: usize, node: Replica<R>) {
        let listener = TcpListener::bind(self.urls[place].trim_start_matches("http://")).await.unwrap();
        let (stop, stopped) = oneshot::channel();
        let serving = node.serve(listener, async { drop(stopped.await) });
        self.running[place] = Some((stop, tokio::spawn(serving)));
    }

    pub(super) async fn stop(&mut self, place: usize) {
        let (stop, serving) = self.running[place].take().expect("the node runs");
        // If the node has ended already, its error says why.
        let _ = stop.send(());
        soon(serving).await.unwrap().unwrap();
    }

    /// Waits until a node ends by itself, and returns why.
    pub(super) async fn failure(&mut self, place: usize) -> String {
        let (_stop, serving) = self.running[place].take().expect("the node runs");
        soon(serving).await.unwrap().expect_err("nobody has stopped it").to_string()
    }
}

/// Repeats `call` until `is_stopped`, and counts.
fn repeat<F: Future<Output = ()> + Send>(
    is_stopped: &Arc<AtomicBool>,
    mut call: impl FnMut() -> F + Send + 'static,
) -> (Arc<AtomicUsize>, JoinHandle<()>) {
    let count = Arc::new(AtomicUsize::new(0));
    let is_stopped = is_stopped.clone();
    let counted = count.clone();
    let task = tokio::spawn(async move {
        while !is_stopped.load(Ordering::SeqCst) {
            call().await;
            counted.fetch_add(1, Ordering::SeqCst);
        }
    });
    (count, task)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_upgraded_under_load() {
    let mut nodes = Nodes::new().await;
    for place in 0..3 {
        let node = NotesReplica::open(&nodes.config(place), Texts::default()).unwrap();
        nodes.serve(place, node).await;
    }
    let is_stopped = Arc::new(AtomicBool::new(false));
    let notes = NotesStub::cluster(nodes.urls.clone());
    let (written, writing) = repeat(&is_stopped, move || {
        let notes = notes.clone();
        async move { assert!(notes.write("a").await.unwrap() > 0) }
    });
    let progress = || async {
        let from = written.load(Ordering::SeqCst);
        let has_grown = || std::future::ready((written.load(Ordering::SeqCst) > from + 20).then_some(()));
        until(PATIENCE, "further notes to be written", has_grown).await;
    };
    let later_notes = later::NotesStub::cluster(nodes.urls.clone());
    for place in 0..3 {
        progress().await;
        let early = soon(later_notes.clear()).await.unwrap_err();
        let is_refused = matches!(early.code(), Code::FailedPrecondition | Code::InvalidArgument | Code::Unimplemented);
        assert!(is_refused && early.executed() == Executed::No, "{place} of 3 nodes are new: {early}");
        nodes.stop(place).await;
        progress().await;
        let node = later::NotesReplica::open(&nodes.config(place), Texts::default()).unwrap();
        nodes.serve(place, node).await;
    }
    // The leader asks the others now and then what they know.
    until(PATIENCE, "the new command to be accepted", || async { later_notes.clear().await.ok() }).await;
    progress().await;
    is_stopped.store(true, Ordering::SeqCst);
    soon(writing).await.unwrap();
    for place in 0..3 {
        nodes.stop(place).await;
    }
}
