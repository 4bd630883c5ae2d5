//! FROZEN: never edit. A program that pauses a command, reads the log of a node, and tells stored errors from new ones.

use tempfile::TempDir;
use tokio::net::TcpListener;
use traitwire::stream::StreamExt;
use traitwire::{Code, Executed, RpcClient};
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::services::backup::{Backup as _, BackupStub, LogCalendar, LogChunk, ReadLogArgs};
use traitwire_raft::services::rsm::{PauseArgs, Rsm as _, RsmStub};

use super::contract::{CellarReplica, CellarStub, Racks};
use super::patient;

/// A node that is alone in its cluster.
struct Node {
    replica: CellarReplica<Racks>,
    client: RpcClient,
    cellar: CellarStub,
    _data: TempDir,
}

/// Starts a node that has one bottle.
async fn start() -> Node {
    let data = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("cellar", 1, data.path()).accept_changed_results();
    let replica = CellarReplica::open(&config, Racks::default()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(replica.node().serve(replica.server(), listener, std::future::pending()));
    let cellar = CellarStub::cluster([&url]).with(patient());
    assert_eq!(cellar.deliver(1, None).await, Ok(1));
    Node { replica, client: RpcClient::new(url, 0).with(patient()), cellar, _data: data }
}

#[tokio::test]
async fn a_paused_command_is_refused_until_it_is_resumed() {
    let node = start().await;
    let rsm = RsmStub::new(node.client.clone());
    let pause = PauseArgs::pause("cellar.fetch", "the stairs are wet");
    assert_eq!(pause.method, "cellar.fetch");
    assert_eq!(pause.reason.as_deref(), Some("the stairs are wet"));
    rsm.pause(pause).await.unwrap();

    let refusal = node.cellar.fetch(1).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    assert_eq!(refusal.executed(), Executed::No);
    assert!(refusal.message().contains("the stairs are wet"), "{refusal}");

    rsm.pause(PauseArgs::resume("cellar.fetch")).await.unwrap();
    assert_eq!(node.cellar.fetch(1).await, Ok(0));
    node.replica.stop().await;
}

#[tokio::test]
async fn a_stored_error_says_that_it_is_replayed() {
    let node = start().await;
    let once = node.cellar.with(patient().idempotency_key("party"));
    // A retry inside the first call would replay its error too, so that one is not examined.
    once.fetch(5).await.unwrap_err();
    node.cellar.deliver(9, None).await.unwrap();
    assert!(once.fetch(5).await.unwrap_err().is_replayed());
    assert!(!node.cellar.fetch(50).await.unwrap_err().is_replayed());
    node.replica.stop().await;
}

#[tokio::test]
async fn the_log_is_read_up_to_its_end() {
    let node = start().await;
    let delivered = node.replica.node().rsm().applied_index();
    let backup = BackupStub::new(node.client.clone());
    let mut arguments = ReadLogArgs::default();
    arguments.after = 0;
    arguments.follow = false;

    let mut chunks = backup.log(arguments).await.unwrap();
    let mut last = 0;
    let mut bytes = 0;
    while let Some(chunk) = chunks.next().await {
        let chunk: LogChunk = chunk.unwrap();
        let _: Option<LogCalendar> = chunk.calendar;
        assert!(chunk.after <= chunk.last && chunk.last <= chunk.applied, "{chunk:?}");
        last = chunk.last;
        bytes += chunk.data.0.len();
    }
    assert!(last >= delivered && bytes > 0, "{bytes} bytes up to the entry {last}");
    backup.confirm_log().await.unwrap();
    node.replica.stop().await;
}
