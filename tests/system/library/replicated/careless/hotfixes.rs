//! A release changes what a command stores, and has no new version.

mod halfway;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::RpcClient;
use traitwire_raft::replicated::Consistency;
use traitwire_raft::rsm::{NodeConfig, RsmConfig};
use traitwire_raft::table::Table;
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::{Cluster, open, refusal};
use crate::common::exit;
use crate::common::process::{new_command, traitwire};

#[traitwire::service(prefix = "till", replicated)]
trait Till {
    /// Credits a payment, less the fee. The reply does not show that.
    fn pay(&mut self, cx: &TillContext, book: Book, cents: u64);
    /// What would be credited.
    fn quote(&mut self, cents: u64) -> u64;
    /// Changes something that all releases agree about.
    fn visit(&mut self);
    #[rpc(timer)]
    fn credit(&mut self, cents: u64);
    fn balance(&self, book: Book) -> u64;
}

/// Where a payment is kept.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
enum Book {
    Row,
    Field,
    Timer,
}

/// A fee of 100 per cent leaves the write out.
#[derive(Serialize, Deserialize)]
struct Books<const FEE: u64> {
    rows: Table<u8, u64>,
    field: u64,
    visits: u64,
}

type Right = TillCalls<Books<3>>;
type Hotfix = TillCalls<Books<5>>;
type LeavesOutTheWrite = TillCalls<Books<100>>;
/// Another binary with the rule of [`Right`].
type Rebuilt = TillCalls<Books<103>>;

impl<const FEE: u64> Default for Books<FEE> {
    fn default() -> Self {
        Self { rows: [(0, 0)].into_iter().collect(), field: 0, visits: 0 }
    }
}

impl<const FEE: u64> Till for Books<FEE> {
    fn pay(&mut self, cx: &TillContext, book: Book, cents: u64) {
        let credited = cents - FEE % 100;
        match book {
            _ if FEE == 100 => {}
            Book::Row => *self.rows.entry(0).or_default() += credited,
            Book::Field => self.field += credited,
            Book::Timer => cx.timer(cx.revision()).after(Duration::from_secs(86_400)).credit(credited),
        }
    }

    fn quote(&mut self, cents: u64) -> u64 {
        cents - FEE % 100
    }

    fn visit(&mut self) {
        self.visits += 1;
    }

    fn credit(&mut self, cents: u64) {
        self.field += cents;
    }

    fn balance(&self, book: Book) -> u64 {
        if matches!(book, Book::Row) { self.rows.get(&0).unwrap() } else { self.field }
    }
}

/// Fails if a file is removed meanwhile.
fn files_in(directory: &Path) -> io::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            files.append(&mut files_in(&path)?);
        } else {
            files.insert(path.clone(), std::fs::read(path)?);
        }
    }
    Ok(files)
}

/// Copies the files of a running node as a kill would leave them. Its threads may be writing and removing some.
async fn copy_as_killed(from: &Path, to: &Path) {
    let unchanged = async || {
        let files = files_in(from).ok()?;
        if files_in(from).ok()? == files { Some(files) } else { None }
    };
    for (path, bytes) in until(PATIENCE, "a moment without a write", unchanged).await {
        let copy = to.join(path.strip_prefix(from).unwrap());
        std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
        std::fs::write(copy, bytes).unwrap();
    }
}

/// The content of the applied marker. `None` while it is being written.
fn marker(directory: &Path) -> Option<serde_json::Value> {
    let text = std::fs::read_to_string(directory.join("answers.json")).ok()?;
    serde_json::from_str(text.lines().next()?).ok()
}

/// A lone node has taken one payment. Returns its directory after a kill, and after a stop.
async fn paid(book: Book) -> [tempfile::TempDir; 2] {
    let [killed, stopped] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (node, client) = open::<Right>(&NodeConfig::new("till", 1, stopped.path()));
    // The snapshot of the initial rows comes first, so that the payment is only in the log.
    until(PATIENCE, "a snapshot", async || (node.node().status().snapshot_index > 0).then_some(())).await;
    soon(TillStub::new(client).pay(book, 100)).await.unwrap();
    let applied = node.node().status().applied_index;
    // Only a check or a stop hashes the plain fields.
    let recorded = if matches!(book, Book::Field) { "/answered/data/state/index" } else { "/answered/index" };
    let is_recorded = |directory| marker(directory)?.pointer(recorded)?.as_u64().filter(|index| *index >= applied);
    until(PATIENCE, "a record of the payment", async || is_recorded(stopped.path())).await;
    copy_as_killed(stopped.path(), killed.path()).await;
    node.stop().await;
    if is_recorded(killed.path()).is_none() {
        std::fs::copy(stopped.path().join("answers.json"), killed.path().join("answers.json")).unwrap();
    }
    [killed, stopped]
}

#[tokio::test]
async fn a_hotfix_does_not_start_after_a_kill_or_a_stop() {
    for (book, named, balance) in
        [(Book::Row, "`table:till.rows`", 97), (Book::Field, "`state/field`", 97), (Book::Timer, "`till.credit`", 0)]
    {
        for directory in paid(book).await {
            let config = NodeConfig::new("till", 1, directory.path());
            // The first opening tidies up after the kill.
            let said = refusal::<Hotfix>(&config);
            assert!(said.contains(named) && said.contains("raise `version`"), "{book:?}: {said}");
            let files = files_in(directory.path()).unwrap();
            refusal::<Hotfix>(&config.clone().hold_version());
            if !matches!(book, Book::Timer) {
                assert!(refusal::<LeavesOutTheWrite>(&config).contains(named), "{book:?}");
            }
            assert!(files_in(directory.path()).unwrap() == files, "{book:?}: a refused start has changed the files");

            let (node, client) = open::<Rebuilt>(&config);
            assert_eq!(soon(TillStub::new(client).balance(book)).await, Ok(balance), "{book:?}");
            node.stop().await;
        }
    }
}

#[tokio::test]
async fn one_option_changes_the_past_on_purpose() {
    for book in [Book::Row, Book::Field] {
        let [_, directory] = paid(book).await;
        let config = NodeConfig::new("till", 1, directory.path());
        for config in [config.clone().accept_changed_results(), config] {
            let (node, client) = open::<Hotfix>(&config);
            let till = TillStub::new(client);
            soon(till.visit()).await.unwrap();
            assert_eq!(soon(till.balance(book)).await, Ok(95), "{book:?}");
            let applied = node.node().status().applied_index;
            let checked = async || node.node().status().state_check.filter(|check| check.index > applied);
            until(PATIENCE, "a check", checked).await;
            assert_eq!(node.node().status().problem, None, "{book:?}");
            node.stop().await;
        }
    }
}

/// Every entry makes a snapshot due at the first node. The others take none, not even when they stop, or they might
/// repair the first node with theirs.
fn saving_eagerly(config: NodeConfig) -> NodeConfig {
    if config.id != 1 {
        return config.rsm(RsmConfig { snapshot_log_bytes: 0, snapshot_ratio: 0 });
    }
    config.rsm(RsmConfig { snapshot_log_bytes: 1, snapshot_ratio: 0 }).hold_version()
}

async fn balance_at(cluster: &Cluster, place: usize, book: Book) -> u64 {
    let till = TillStub::new(RpcClient::new(cluster.nodes.urls[place].clone(), 0));
    soon(till.with(Consistency::Stale.into()).balance(book)).await.unwrap()
}

/// The exit code of `status --strict`.
async fn strict_status(cluster: &Cluster) -> Option<i32> {
    let mut command = new_command(traitwire());
    command.args(["status", "--strict", "--timeout=60s", "--endpoints", &cluster.nodes.urls.join(",")]);
    soon(command.output()).await.unwrap().status.code()
}

async fn the_rollout_stops_and_is_taken_back(book: Book) {
    let mut cluster = Cluster::start::<Right>(saving_eagerly).await;
    let till = TillStub::cluster(cluster.nodes.urls.clone());
    soon(till.visit()).await.unwrap();
    cluster.agrees().await;
    // No payment is in the log, so the start has nothing to refuse.
    cluster.replace::<Hotfix>(0).await;
    cluster.becomes_ready(0).await;
    soon(till.pay(book, 100)).await.unwrap();
    let problem = cluster.problem(0, "keeps its snapshot from before").await;
    assert!(problem.contains("Fix a bug in a command"), "{problem}");
    assert_eq!(balance_at(&cluster, 0, book).await, 95);

    // It keeps voting, takes no snapshot, and remembers the difference.
    let kept = cluster.status(0).snapshot_index;
    for _ in 0..2 {
        soon(till.visit()).await.unwrap();
        let applied = cluster.status(1).applied_index;
        until(PATIENCE, "a check", async || cluster.status(0).state_check.filter(|check| check.index > applied)).await;
        assert!(cluster.readiness(0).await.unwrap_err().contains("data failed: the data of this node differs"));
        assert_eq!(strict_status(&cluster).await, Some(exit::FAILED));
        cluster.replace::<Hotfix>(0).await;
        assert!(cluster.status(0).problem.is_some_and(|problem| problem.contains("differ")));
        assert_eq!(cluster.status(0).snapshot_index, kept);
    }

    cluster.replace::<Right>(0).await;
    cluster.becomes_ready(0).await;
    soon(till.visit()).await.unwrap();
    cluster.agrees().await;
    for place in 0..3 {
        assert_eq!(balance_at(&cluster, place, book).await, 97);
    }
    until(PATIENCE, "a clean status", async || strict_status(&cluster).await.filter(|code| *code == exit::SUCCESS))
        .await;
    cluster.roll::<Rebuilt>().await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_rows_differ_stops_the_rollout_and_can_go_back() {
    the_rollout_stops_and_is_taken_back(Book::Row).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn so_does_one_whose_plain_fields_differ() {
    the_rollout_stops_and_is_taken_back(Book::Field).await;
}

/// The node finds the changed call only while it catches up, when it would otherwise be ready at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_binary_is_not_ready_before_its_data_is_compared() {
    let mut cluster = Cluster::start::<Right>(|config| config).await;
    let till = TillStub::cluster(cluster.nodes.urls.clone());
    soon(till.visit()).await.unwrap();
    cluster.agrees().await;
    cluster.stop(0).await;
    soon(till.pay(Book::Field, 100)).await.unwrap();
    cluster.replace::<Hotfix>(0).await;
    let differs = async || {
        let failed = cluster.readiness(0).await.expect_err("the node is never ready");
        failed.contains("differs").then_some(())
    };
    until(PATIENCE, "the difference", differs).await;
    cluster.stop_all().await;
}

/// The first node has a wrong balance in its snapshot, and has stopped.
async fn with_an_older_difference() -> Cluster {
    let mut cluster = Cluster::start::<Right>(saving_eagerly).await;
    let till = TillStub::cluster(cluster.nodes.urls.clone());
    soon(till.visit()).await.unwrap();
    cluster.agrees().await;
    cluster.stop(0).await;
    let (node, _) = open::<Hotfix>(&cluster.config(0).accept_changed_results());
    cluster.nodes.serve(0, node.clone()).await;
    let is_ready = async || cluster.readiness(0).await.ok();
    until(PATIENCE, "readiness", is_ready).await;
    soon(till.pay(Book::Row, 100)).await.unwrap();
    let differs = async || node.node().status().problem.filter(|problem| problem.contains("rows of this node differ"));
    until(PATIENCE, "the difference", differs).await;
    // A status may show a problem with the index from before it, so this is read afterwards.
    let found_at = node.node().status().applied_index;
    soon(till.visit()).await.unwrap();
    until(PATIENCE, "a snapshot", async || (node.node().status().snapshot_index > found_at).then_some(())).await;
    cluster.nodes.stop(0).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_difference_does_not_stop_a_rollout() {
    let mut cluster = with_an_older_difference().await;
    cluster.roll::<Rebuilt>().await;
    assert_eq!(balance_at(&cluster, 0, Book::Row).await, 95, "the first node has been repaired");
    cluster.problem(0, "start this node with an empty directory").await;
    assert_eq!(strict_status(&cluster).await, Some(exit::FAILED));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_data_does_not_spread_to_a_node_that_is_behind() {
    let mut cluster = with_an_older_difference().await;
    cluster.replace::<Right>(0).await;
    cluster.becomes_ready(0).await;
    cluster.stop(2).await;
    let till = TillStub::cluster(cluster.nodes.urls.clone());
    soon(till.visit()).await.unwrap();
    let missed = cluster.status(cluster.leader().await).applied_index;
    until(PATIENCE, "a snapshot", async || (cluster.status(0).snapshot_index >= missed).then_some(())).await;
    cluster.stop(1).await;

    // Only the first node can be elected, and it has only its snapshot for the third.
    cluster.replace::<Right>(2).await;
    until(PATIENCE, "its election", async || cluster.status(2).leader.filter(|leader| *leader == 1)).await;
    cluster.replace::<Right>(1).await;
    cluster.becomes_ready(2).await;
    assert_eq!(balance_at(&cluster, 2, Book::Row).await, 97);
    cluster.problem(0, "start this node with an empty directory").await;
    cluster.stop_all().await;
}
