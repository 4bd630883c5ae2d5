//! Each mistake is made in a map and in a table, and neither loses data in silence.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{Code, Executed, RpcClient};
use traitwire_raft::backup::{NewNode, Reader, recover, restore};
use traitwire_raft::replicated::{Machine, Replica, Replicated};
use traitwire_raft::rsm::{NodeConfig, RsmConfig};
use traitwire_raft::table::Table;
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::tables::{config, stop_saved};
use super::upgrade::Nodes;
use super::versions::{backup, open, reaches};

#[traitwire::service(prefix = "book", replicated)]
trait Book {
    /// Without tags, the row cannot be read back.
    fn write(&mut self, number: u32, tags: Vec<String>);
    /// Stores a row whose list is in this node's own order.
    fn shuffle(&mut self, number: u32);
    /// Stores a row whose map has this node's own key.
    fn draw(&mut self, number: u32);
    fn repair(&mut self, number: u32);
    fn write_later(&mut self, cx: &BookContext);
    #[rpc(timer)]
    fn write_now(&mut self, row: Row);
    fn count(&self) -> usize;
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Row {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    prizes: std::collections::HashMap<String, u8>,
}

/// `NODE` is what a command that is not deterministic finds on its node.
#[derive(Default, Serialize, Deserialize)]
struct State<Rows, const NODE: usize> {
    rows: Rows,
}

/// A release that has renamed the field, and one that has removed it.
#[derive(Default, Serialize, Deserialize)]
struct Renamed<Rows> {
    #[serde(default)]
    lines: Rows,
}

#[derive(Default, Serialize, Deserialize)]
struct Removed {}

trait Rows {
    fn put(&mut self, _number: u32, _row: Row) {}
    fn mend(&mut self, _number: u32) {}
    fn size(&self) -> usize {
        0
    }
    fn node(&self) -> usize {
        0
    }
}

type InMap<const NODE: usize = 0> = State<BTreeMap<u32, Row>, NODE>;
type InTable<const NODE: usize = 0> = State<Table<u32, Row>, NODE>;

impl<const NODE: usize> Rows for InMap<NODE> {
    fn put(&mut self, number: u32, row: Row) {
        self.rows.insert(number, row);
    }

    fn size(&self) -> usize {
        self.rows.len()
    }

    fn node(&self) -> usize {
        NODE
    }
}

impl<const NODE: usize> Rows for InTable<NODE> {
    fn put(&mut self, number: u32, row: Row) {
        self.rows.set(number, row);
    }

    fn mend(&mut self, number: u32) {
        let unreadable = self.rows.try_get(&number).err().unwrap();
        assert!(unreadable.read_as::<serde_json::Value>().unwrap().get("prizes").is_some());
        assert!(self.rows.delete(&number));
    }

    fn size(&self) -> usize {
        self.rows.len()
    }

    fn node(&self) -> usize {
        NODE
    }
}

/// A state whose rows are in an inner struct.
#[derive(Default, Serialize, Deserialize)]
struct Nested<T> {
    inner: T,
}

impl<T: Rows> Rows for Nested<T> {
    fn put(&mut self, number: u32, row: Row) {
        self.inner.put(number, row);
    }

    fn size(&self) -> usize {
        self.inner.size()
    }
}

impl<T> Rows for Renamed<T> {}
impl Rows for Removed {}

impl<T: Rows> Book for T {
    fn write(&mut self, number: u32, tags: Vec<String>) {
        self.put(number, Row { tags, prizes: (0..9).map(|it| (it.to_string(), it)).collect() });
    }

    fn shuffle(&mut self, number: u32) {
        let mut tags = tags(2);
        tags.rotate_left(self.node());
        self.write(number, tags);
    }

    fn draw(&mut self, number: u32) {
        self.put(number, Row { tags: tags(1), prizes: [(self.node().to_string(), 0)].into() });
    }

    fn repair(&mut self, number: u32) {
        self.mend(number);
    }

    fn write_later(&mut self, cx: &BookContext) {
        cx.timer("later").after(std::time::Duration::ZERO).write_now(Row::default());
    }

    fn write_now(&mut self, _row: Row) {}

    fn count(&self) -> usize {
        self.size()
    }
}

fn tags(count: u8) -> Vec<String> {
    (0..count).map(|it| it.to_string()).collect()
}

async fn reports<R: Replicated>(node: &Replica<R>, text: &str) {
    until(PATIENCE, text, async || node.node().status().problem.filter(|problem| problem.contains(text))).await;
}

async fn is_well<R: Replicated>(node: &Replica<R>) {
    until(PATIENCE, "no problem", async || node.node().status().problem.is_none().then_some(())).await;
}

#[tokio::test]
async fn a_row_that_cannot_be_read_back_never_spoils_a_backup() {
    let folder = tempfile::tempdir().unwrap();
    let (node, client) = open::<BookCalls<InMap>>(&config(&folder.path().join("map")));
    soon(BookStub::new(client.clone()).write(1, tags(0))).await.unwrap();
    reports(&node, "cannot be read back").await;
    assert!(backup(client).await.is_err());
    node.stop().await;

    let (node, client) = open::<BookCalls<InTable>>(&config(&folder.path().join("table")));
    let book = BookStub::new(client.clone());
    for refused in [soon(book.write(1, tags(0))).await, soon(book.write_later()).await] {
        assert_eq!(refused.map_err(|it| (it.code(), it.executed())), Err((Code::Internal, Executed::No)));
    }
    assert_eq!(soon(book.count()).await, Ok(0));
    backup(client).await.unwrap();
    node.stop().await;
}

/// While other members may have maps, a table stores such a row, as release 0.1.3 did.
#[tokio::test]
async fn an_unreadable_row_from_before_is_reported_kept_and_repaired() {
    let folder = tempfile::tempdir().unwrap();
    let restored = tempfile::tempdir().unwrap();
    let (node, client) = open::<BookCalls<InMap>>(&config(folder.path()));
    soon(BookStub::new(client).write(1, tags(1))).await.unwrap();
    stop_saved(node).await;
    let (node, client) = open::<BookCalls<InTable>>(&config(folder.path()).hold_version());
    soon(BookStub::new(client.clone()).write(2, tags(0))).await.unwrap();
    node.node().rsm().hold_version(false);
    reaches(&node, "rsm 7, table:book.rows 2, book 1").await;
    let report = "cannot decode 1 of the rows; in `table:book.rows`, the stored row (2)";
    reports(&node, report).await;
    soon(BookStub::new(client.clone()).write(3, tags(1))).await.unwrap();
    let bytes = backup(client).await.unwrap();
    stop_saved(node).await;

    // Another type of the state counts as another binary.
    let (node, _) = open::<BookCalls<InTable<1>>>(&config(folder.path()));
    reports(&node, report).await;
    node.stop().await;

    let new = NewNode { id: 1, cluster: "notes".to_owned() };
    restore::<Machine<BookCalls<InTable>>>(restored.path(), &mut Reader::open(&bytes[..]).unwrap(), &new).unwrap();
    let (node, client) = open::<BookCalls<InTable>>(&NodeConfig::new("notes", 1, restored.path()));
    reports(&node, report).await;
    let book = BookStub::new(client);
    soon(book.repair(2)).await.unwrap();
    is_well(&node).await;
    assert_eq!(soon(book.count()).await, Ok(2));
    node.stop().await;
}

async fn is_dropped_only_on_purpose<Old, New>(named: &str)
where
    Old: Replicated<State: Default>,
    New: Replicated<State: Default>,
{
    let folder = tempfile::tempdir().unwrap();
    let config = config(folder.path());
    let (node, client) = open::<Old>(&config);
    soon(BookStub::new(client).write(1, tags(1))).await.unwrap();
    stop_saved(node).await;
    for (said, reason) in [
        (Replica::<New>::open(&config, Default::default()).unwrap_err().to_string(), "`book.lines`, which looks like"),
        (BookReplica::open(&config.clone().hold_version(), Removed {}).unwrap_err().to_string(), "version is held"),
        (recover(folder.path(), Machine::<New>::default()).unwrap_err().to_string(), "looks like a rename"),
    ] {
        for part in [named, reason, "#[serde(rename = \"rows\")]", "--drop-field book.rows"] {
            assert!(said.contains(part), "{said}");
        }
    }
    // Neither of these takes a snapshot, so the other one still finds the data.
    let unsaved = NodeConfig::new("notes", 1, folder.path()).hold_version().drop_field("book.rows");
    open::<New>(&unsaved).0.stop().await;
    open::<BookCalls<Removed>>(&config).0.stop().await;
}

#[tokio::test]
async fn a_renamed_field_is_not_dropped() {
    type Lines<Rows> = BookCalls<Renamed<Rows>>;
    is_dropped_only_on_purpose::<BookCalls<InMap>, Lines<BTreeMap<u32, Row>>>("the field `book.rows`").await;
    is_dropped_only_on_purpose::<BookCalls<InTable>, Lines<Table<u32, Row>>>("`book.rows`, which has 1 rows").await;
}

async fn is_not_dropped_from_the_log<Old, New>()
where
    Old: Replicated<State: Default>,
    New: Replicated<State: Default>,
{
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("notes", 1, folder.path());
    let held = config.clone().hold_version();
    let (node, client) = open::<Old>(&config);
    soon(BookStub::new(client).write(1, tags(1))).await.unwrap();
    node.stop().await;
    // A restart in between must not forget the field.
    for _ in 0..2 {
        let said = Replica::<New>::open(&config, Default::default()).unwrap_err().to_string();
        assert!(said.contains("`book.rows`") && said.contains("`book.lines`, which looks like"), "{said}");
        let said = BookReplica::open(&held, Removed {}).unwrap_err().to_string();
        assert!(said.contains("`book.rows`") && said.contains("version is held"), "{said}");
        open::<Old>(&config).0.stop().await;
    }
    open::<BookCalls<Removed>>(&held.drop_field("book.rows")).0.stop().await;
}

#[tokio::test]
async fn neither_is_one_whose_data_no_snapshot_has_yet() {
    is_not_dropped_from_the_log::<BookCalls<InMap>, BookCalls<Renamed<BTreeMap<u32, Row>>>>().await;
    is_not_dropped_from_the_log::<BookCalls<InTable>, BookCalls<Renamed<Table<u32, Row>>>>().await;
}

/// Other nodes may have rows that this one has yet to receive.
#[tokio::test]
async fn an_empty_table_is_dropped_only_on_purpose() {
    let directory = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("notes", 1, directory.path());
    let held = config.clone().hold_version();
    let (node, _) = open::<BookCalls<InTable>>(&config);
    reaches(&node, "rsm 7, table:book.rows 2, book 1").await;
    node.stop().await;
    let said = BookReplica::open(&held, Removed {}).unwrap_err().to_string();
    assert!(said.contains("`book.rows`, which may have data"), "{said}");
    let said = BookReplica::open(&config, Renamed::<Table<u32, Row>>::default()).unwrap_err().to_string();
    assert!(said.contains("looks like a rename"), "{said}");
}

#[tokio::test]
async fn the_next_release_need_not_declare_a_drop_again() {
    let directory = tempfile::tempdir().unwrap();
    let (node, client) = open::<BookCalls<InTable>>(&config(directory.path()));
    soon(BookStub::new(client).write(1, tags(1))).await.unwrap();
    stop_saved(node).await;
    // With these settings there is no further snapshot, so the last one keeps the rows.
    let held = NodeConfig::new("notes", 1, directory.path()).hold_version();
    let (node, client) = open::<BookCalls<Removed>>(&held.clone().drop_field("book.rows"));
    soon(BookStub::new(client).repair(1)).await.unwrap();
    node.stop().await;
    open::<BookCalls<Renamed<Table<u32, Row>>>>(&held).0.stop().await;
}

#[tokio::test]
async fn a_held_table_in_an_inner_struct_rolls_back_to_a_map() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("notes", 1, folder.path());
    let held = config.clone().hold_version();
    let (node, client) = open::<BookCalls<Nested<InMap>>>(&config);
    soon(BookStub::new(client).write(1, tags(1))).await.unwrap();
    node.stop().await;
    let (node, client) = open::<BookCalls<Nested<InTable>>>(&held);
    soon(BookStub::new(client).write(2, tags(1))).await.unwrap();
    node.stop().await;
    let (node, client) = open::<BookCalls<Nested<InMap>>>(&held);
    assert_eq!(soon(BookStub::new(client).count()).await, Ok(2));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_refuses_a_snapshot_whose_table_it_has_renamed() {
    let mut nodes = Nodes::new().await;
    let saving = RsmConfig { snapshot_log_bytes: 1, snapshot_ratio: 0 };
    let mut replicas = Vec::new();
    for place in 0..3 {
        replicas.push(open::<BookCalls<InTable>>(&nodes.config(place).rsm(saving)).0);
        nodes.serve(place, replicas[place].clone()).await;
    }
    let book = BookStub::cluster(nodes.urls.clone());
    soon(book.write(0, tags(1))).await.unwrap();
    nodes.stop(2).await;
    drop(replicas.pop());
    std::fs::remove_dir_all(nodes.config(2).data).unwrap();
    // A leader keeps as much log as it has rows, so the same row is written again and again.
    for _ in 0..20 {
        soon(book.write(0, tags(200))).await.unwrap();
        let applied = replicas[0].node().status().applied_index;
        let are_saved = || replicas.iter().all(|node| node.node().status().snapshot_index >= applied);
        until(PATIENCE, "snapshots", async || are_saved().then_some(())).await;
    }
    let (renamed, _) = open::<BookCalls<Renamed<Table<u32, Row>>>>(&nodes.config(2));
    nodes.serve(2, renamed.clone()).await;
    reports(&renamed, "--drop-field book.rows").await;
    for place in 0..3 {
        nodes.stop(place).await;
    }
}

/// `Odd` stores something else than `Even`, on one of three nodes.
async fn differences_are_named<Even, Odd>(name: &str)
where
    Even: Replicated<State: Default>,
    Odd: Replicated<State: Default>,
{
    let mut nodes = Nodes::new().await;
    let saving = RsmConfig { snapshot_log_bytes: 1, snapshot_ratio: 0 };
    let mut even = Vec::new();
    for place in 1..3 {
        even.push(open::<Even>(&nodes.config(place)).0);
        nodes.serve(place, even[place - 1].clone()).await;
    }
    // This binary comes last, because newer ones would not outvote it.
    let (mut odd, _) = open::<Odd>(&nodes.config(0).rsm(saving));
    nodes.serve(0, odd.clone()).await;
    let book = BookStub::cluster(nodes.urls.clone());
    soon(book.shuffle(1)).await.unwrap();
    reports(&odd, &format!("in `{name}/tags/[]`")).await;

    // The node remembers the difference.
    soon(book.write(2, tags(1))).await.unwrap();
    nodes.stop(0).await;
    drop(odd);
    (odd, _) = open::<Odd>(&nodes.config(0));
    nodes.serve(0, odd.clone()).await;
    soon(book.write(2, tags(2))).await.unwrap();
    reports(&odd, &format!("in `{name}/tags/[]`")).await;

    // The maps in these rows have another order on each node, which does not count.
    soon(book.write(1, tags(1))).await.unwrap();
    is_well(&odd).await;
    soon(book.draw(3)).await.unwrap();
    reports(&odd, &format!("in `{name}/prizes`")).await;
    for node in &even {
        is_well(node).await;
    }
    for place in 0..3 {
        nodes.stop(place).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_whose_rows_differ_name_the_field() {
    tokio::join!(
        differences_are_named::<BookCalls<InMap>, BookCalls<InMap<1>>>("state/rows/{}"),
        differences_are_named::<BookCalls<InTable>, BookCalls<InTable<1>>>("table:book.rows"),
    );
}

#[tokio::test]
async fn a_local_server_refuses_an_unreadable_row_too() {
    let book = BookStub::new(RpcClient::in_process(BookServer::local(InTable::<0>::default())));
    assert_eq!(book.write(1, tags(0)).await.unwrap_err().code(), Code::Internal);
    assert_eq!(book.count().await, Ok(0));
}
