//! Versions, snapshots and recorded history of a single node.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use traitwire::RpcClient;
use traitwire_raft::backup::{NewNode, Reader, Writer, restore};
use traitwire_raft::node::Node;
use traitwire_raft::replicated::{Both, Machine, Replica, Replicated, assert_history_holds};
use traitwire_raft::rsm::{ApplyContext, NodeConfig, RsmConfig, StateMachine};
use traitwire_raft::services::backup::{Backup as _, BackupStub, ReadBackupArgs};
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::seats::{first, fourth, mistakes, reworded, second, third};

type First = first::SeatsCalls<first::Hall>;
type Second = second::SeatsCalls<reworded::Hall>;
type Third = third::SeatsCalls<third::Hall>;
type Fourth = fourth::SeatsCalls<fourth::Hall>;
type Lowered = reworded::SeatsCalls<mistakes::Lowered>;

pub(super) fn open<R: Replicated<State: Default>>(config: &NodeConfig) -> (Replica<R>, RpcClient) {
    let node = Replica::<R>::open(config, R::State::default()).unwrap();
    let client = RpcClient::in_process(node.unguarded_services());
    (node, client)
}

/// The names and the versions of the services of a node.
fn versions<R: Replicated>(node: &Replica<R>) -> String {
    let versions = node.node().rsm().versions().versions;
    versions.iter().map(|it| format!("{} {}", it.name, it.version)).collect::<Vec<_>>().join(", ")
}

pub(super) async fn reaches<R: Replicated>(node: &Replica<R>, expected: &str) {
    until(PATIENCE, expected, async || (versions(node) == expected).then_some(())).await;
}

pub(super) async fn backup(client: RpcClient) -> traitwire::RpcResult<Vec<u8>> {
    let stub = BackupStub::new(client);
    let begun = stub.begin().await?;
    let mut writer = Writer::new(Vec::new(), &begun.header).unwrap();
    loop {
        let piece = stub.read(ReadBackupArgs { backup: begun.backup, offset: writer.progress().0 }).await?;
        writer.write(&piece.data.0).unwrap();
        if piece.last {
            return Ok(writer.finish().unwrap().0);
        }
    }
}

/// No verdict covers the booking yet.
#[tokio::test]
async fn the_last_command_before_a_stop_is_checked_too() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("seats", 1, folder.path());
    let (node, client) = open::<First>(&config);
    soon(first::SeatsStub::new(client).book("ada".to_owned(), 8)).await.unwrap();
    node.stop().await;
    let refused = Replica::<Lowered>::open(&config, Default::default()).unwrap_err().to_string();
    assert!(refused.contains("recorded for `seats.book` in entry "), "{refused}");

    let (node, client) = open::<Lowered>(&config.clone().accept_changed_results());
    assert_eq!(soon(first::SeatsStub::new(client).booked("ada")).await, Ok(0));
    node.stop().await;
    open::<Lowered>(&config).0.stop().await;
}

#[tokio::test]
async fn an_old_backup_is_upgraded_once_and_refused_without_its_rules() {
    let folder = tempfile::tempdir().unwrap();
    let (node, client) = open::<First>(&NodeConfig::new("seats", 1, folder.path().join("old")));
    soon(first::SeatsStub::new(client.clone()).book("ada".to_owned(), 8)).await.unwrap();
    let bytes = backup(client).await.unwrap();
    node.stop().await;

    let config = NodeConfig::new("seats", 1, folder.path().join("new"));
    let new = NewNode { id: 1, cluster: "seats".to_owned() };
    let reader = || Reader::open(&bytes[..]).unwrap();
    let refused = restore::<Machine<Fourth>>(&config.data, &mut reader(), &new).unwrap_err().to_string();
    assert!(refused.contains("version 1 of `seats`") && refused.contains("before version 3"), "{refused}");
    restore::<Machine<Third>>(&config.data, &mut reader(), &new).unwrap();
    for _ in 0..2 {
        let (node, client) = open::<Third>(&config);
        reaches(&node, "rsm 7, seats 3").await;
        // A second upgrade would replace the guests by those of the old field, which is empty.
        assert_eq!(soon(first::SeatsStub::new(client).booked("ada")).await, Ok(8));
        node.stop().await;
    }
}

/// Keeps anything.
#[traitwire::service(prefix = "shelf", replicated, version = 4)]
trait Shelf {
    /// Returns the version.
    fn keep(&mut self, cx: &ApplyContext, value: Value, #[rpc(default)] divisor: f64) -> u32;
    fn kept(&self) -> String;
}

/// The release before, in which `keep` has one parameter.
mod before {
    #[traitwire::service(prefix = "shelf", replicated, version = 4)]
    pub(super) trait Shelf {
        fn keep(&mut self, value: String) -> u32;
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Things(BTreeMap<(u64, bool), (Option<Value>, f64)>);

impl Shelf for Things {
    fn keep(&mut self, cx: &ApplyContext, value: Value, divisor: f64) -> u32 {
        self.0.insert((self.0.len() as u64, true), (Some(value), 1.0 / divisor));
        cx.version()
    }

    fn kept(&self) -> String {
        format!("{self:?}")
    }
}

impl before::Shelf for Things {
    fn keep(&mut self, value: String) -> u32 {
        Shelf::keep(self, &ApplyContext::new(1, Default::default(), 1).with_version(4), value.into(), 0.0)
    }
}

#[tokio::test]
async fn a_state_that_json_cannot_hold_comes_back_from_snapshots_and_backups() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("shelf", 1, folder.path().join("first"));
    let config = config.rsm(RsmConfig { snapshot_log_bytes: 1, snapshot_ratio: 0 });
    let (node, client) = open::<ShelfCalls<Things>>(&config);
    let shelf = ShelfStub::new(client.clone());
    for value in [Value::Null, (0..125).fold(json!(7), |inner, _| json!([inner]))] {
        assert_eq!(soon(shelf.keep(value, 0.0)).await, Ok(4), "a new cluster has the version of its program");
    }
    let kept = shelf.kept().await.unwrap();
    let applied = node.node().status().applied_index;
    assert!(kept.contains("(Some(Null), inf)"), "{kept}");
    until(PATIENCE, "a snapshot", async || (node.node().status().snapshot_index >= applied).then_some(())).await;
    let bytes = backup(client).await.unwrap();
    node.stop().await;

    let restored = folder.path().join("second");
    let new = NewNode { id: 1, cluster: "shelf".to_owned() };
    restore::<Machine<ShelfCalls<Things>>>(&restored, &mut Reader::open(&bytes[..]).unwrap(), &new).unwrap();
    for config in [config, NodeConfig::new("shelf", 1, restored)] {
        let (node, client) = open::<ShelfCalls<Things>>(&config);
        assert_eq!(soon(ShelfStub::new(client).kept()).await.as_ref(), Ok(&kept));
        node.stop().await;
    }
}

#[tokio::test]
async fn a_value_alone_in_the_log_stays_readable_when_its_command_gets_another_parameter() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("shelf", 1, folder.path());
    let (node, client) = open::<before::ShelfCalls<Things>>(&config);
    assert_eq!(soon(client.try_call::<_, u32>("shelf.keep", &"hat")).await, Ok(4));
    node.stop().await;
    let (node, client) = open::<ShelfCalls<Things>>(&config);
    assert!(soon(ShelfStub::new(client).kept()).await.unwrap().contains("hat"));
    node.stop().await;
}

#[tokio::test]
async fn each_service_of_a_cluster_has_its_own_version_and_a_node_can_hold_them() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("both", 1, folder.path());
    let (node, client) = open::<(First, ShelfCalls<Things>)>(&config);
    soon(first::SeatsStub::new(client).book("ada".to_owned(), 8)).await.unwrap();
    node.stop().await;

    let node = Replica::<(Second, ShelfCalls<Things>)>::open(&config.hold_version(), Both::default()).unwrap();
    let client = RpcClient::in_process(node.services());
    let seats = first::SeatsStub::new(client.clone());
    let shelf = ShelfStub::new(client);
    let applied = node.node().status().applied_index;
    soon(seats.book("ada".to_owned(), 8)).await.unwrap();
    // A leader that may raise a version does so before its first comparison.
    until(PATIENCE, "a comparison", async || node.node().status().state_check.filter(|it| it.index > applied)).await;
    assert_eq!(versions(&node), "rsm 7, seats 1, shelf 4");
    node.node().rsm().hold_version(false);
    reaches(&node, "rsm 7, seats 2, shelf 4").await;
    assert!(seats.book("ada".to_owned(), 8).await.is_err());
    assert_eq!((seats.booked("ada").await, shelf.keep(json!(1), 1.0).await), (Ok(16), Ok(4)));
    node.stop().await;
}

/// A sum, in cents from version 2 on.
#[derive(Default, Serialize, Deserialize)]
struct Sum<const VERSION: u32>(u64);

impl<const VERSION: u32> StateMachine for Sum<VERSION> {
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, more: u64) -> u64 {
        self.0 += more;
        self.0
    }

    fn apply_with(&mut self, cx: &ApplyContext, more: u64) -> u64 {
        self.apply(if cx.version() >= 2 { 100 * more } else { more })
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn state_versions() -> std::ops::RangeInclusive<u32> {
        1..=VERSION
    }

    fn upgrade_state(&mut self, _: u32) {
        self.0 *= 100;
    }
}

#[tokio::test]
async fn a_state_machine_of_ones_own_has_versions_too() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("sum", 1, folder.path());
    let node = Node::open(&config, Sum::<1>(0)).unwrap();
    assert_eq!(soon(node.leader().submit(&7)).await, Ok(7));
    node.stop().await;
    let node = Node::open(&config, Sum::<2>(0)).unwrap();
    until(PATIENCE, "the upgrade", async || node.leader().query(&()).await.ok().filter(|sum| *sum == 700)).await;
    assert_eq!(node.leader().submit(&1).await, Ok(800));
    node.stop().await;
    let refused = Node::open(&config, Sum::<1>(0)).unwrap_err().to_string();
    assert!(refused.contains("version 2 of `state`, and this binary has version 1"), "{refused}");
}

/// What the test of a release says about the histories in a folder.
fn history<R: Replicated<State: Default>>(folder: &Path) -> Result<(), String> {
    let test = || {
        assert_history_holds::<R>(folder, Default::default, async |client| {
            let seats = first::SeatsStub::new(client);
            for asked in [3, 2, 8, 11] {
                let _recorded = seats.book("ada".to_owned(), asked).await;
            }
            seats.divide("ada".to_owned(), 2).await.unwrap();
        });
    };
    catch_unwind(AssertUnwindSafe(test)).map_err(|panic| *panic.downcast::<String>().unwrap())
}

#[test]
fn each_release_of_the_example_keeps_the_history_of_those_before() {
    let all = Path::new("tests/history/seats");
    assert_eq!((history::<Third>(all), history::<Fourth>(all)), (Ok(()), Ok(())));
    let refused = history::<Second>(all).unwrap_err();
    assert!(refused.contains("seats-3.jsonl: the data has version 3 of `seats`"), "{refused}");

    let folder = tempfile::tempdir().unwrap();
    let says =
        |result: Result<(), String>, part: &str| assert!(result.clone().unwrap_err().contains(part), "{result:?}");
    says(history::<First>(folder.path()), "run the test with TRAITWIRE_TEST_RECORD=1");
    std::fs::copy(all.join("seats-1.jsonl"), folder.path().join("seats-1.jsonl")).unwrap();
    assert_eq!(history::<First>(folder.path()), Ok(()));
    assert_eq!(history::<reworded::SeatsCalls<reworded::Hall>>(folder.path()), Ok(()));
    says(history::<Lowered>(folder.path()), r#""seats":8}} was answered with {"seats.book":{"seats":8}}, and now"#);
    let replacing = history::<reworded::SeatsCalls<mistakes::Replacing>>(folder.path());
    says(replacing, r#""seats":2}} now stores something else in `state/booked/{}`: raise `version`"#);
    says(history::<Second>(folder.path()), "seats-2.jsonl");
}
