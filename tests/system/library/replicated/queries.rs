//! What a service can get wrong, or expect of its time.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde::{Deserialize, Serialize};
use traitwire::{Code, Executed, RpcClient};
use traitwire_raft::rsm::{ApplyContext, NodeConfig};

use crate::common::wait::{PATIENCE, soon, until};

/// How often `at` was run.
static ASKED: AtomicUsize = AtomicUsize::new(0);

#[traitwire::service(prefix = "visits", replicated)]
trait Visits {
    /// Notes a visit, and returns the time of the log in milliseconds.
    fn note(&mut self, cx: &ApplyContext, who: String) -> u64;

    /// The name at a place of the book.
    fn at(&self, place: usize) -> String;
}

#[derive(Default, Serialize, Deserialize)]
struct Book(Vec<String>);

impl Visits for Book {
    fn note(&mut self, cx: &ApplyContext, who: String) -> u64 {
        self.0.push(who);
        cx.time().as_millis() as u64
    }

    fn at(&self, place: usize) -> String {
        ASKED.fetch_add(1, Ordering::SeqCst);
        self.0[place].clone()
    }
}

async fn open(config: &NodeConfig) -> (VisitsReplica<Book>, String) {
    let node = VisitsReplica::open(config, Book::default()).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(node.serve(listener, std::future::pending()));
    (node, url)
}

/// A client repeats calls until a node answers. These have an answer, which the next attempt would only repeat.
#[tokio::test(flavor = "multi_thread")]
async fn calls_that_can_never_succeed_are_made_once() {
    let folder = tempfile::tempdir().unwrap();
    let (node, url) = open(&NodeConfig::new("visits", 1, folder.path())).await;
    let visits = VisitsStub::cluster([url.clone()]);
    soon(visits.note("a".to_owned())).await.unwrap();
    for (calls, visits) in (1..).zip([visits.clone(), VisitsStub::new(RpcClient::new(url, 1))]) {
        let error = soon(visits.at(1)).await.unwrap_err();
        assert_eq!((error.code(), error.message()), (Code::Internal, "`visits.at` has panicked"));
        assert_eq!(ASKED.load(Ordering::SeqCst), calls);
    }
    assert_eq!(soon(visits.at(0)).await.unwrap(), "a", "the service goes on");
    // These are too long for the log, for a request, and for a request whose rest is still read.
    for bytes in [3 << 20, 5 << 20, 40 << 20] {
        let error = soon(visits.note("x".repeat(bytes))).await.unwrap_err();
        assert_eq!((error.code(), error.executed()), (Code::InvalidArgument, Executed::No), "{error}");
    }
    node.stop().await;
}

/// A new leader, here the same node after a restart, goes on with the time that the last one has noted.
#[tokio::test(flavor = "multi_thread")]
async fn time_in_which_no_command_comes_passes_as_well() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("visits", 1, folder.path());
    let (node, url) = open(&config).await;
    let before = soon(VisitsStub::cluster([url]).note("a".to_owned())).await.unwrap();
    let noted = || node.node().rsm().peek_at(|cx, _| cx.time().as_millis() as u64);
    until(PATIENCE, "the log to note the time", || async { (noted() >= before + 10_000).then_some(()) }).await;
    node.stop().await;
    drop(node);
    let (node, url) = open(&config).await;
    let after = soon(VisitsStub::cluster([url]).note("b".to_owned())).await.unwrap();
    assert!(after >= before + 10_000, "{after} ms came after {before} ms");
    node.stop().await;
}
