//! What works for a state works for one with tables.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use traitwire::{Code, RpcClient};
use traitwire_raft::backup::{Contents, NewNode, Reader, recover, restore};
use traitwire_raft::replicated::{Machine, Replica, Replicated};
use traitwire_raft::rsm::{NodeConfig, RsmConfig, Snapshot};
use traitwire_raft::table::Table;
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::versions::{backup, open, reaches};

#[traitwire::service(prefix = "notes", replicated)]
trait Notes {
    /// Writes the rows 0 to `count`.
    fn write(&mut self, count: u32, bytes: usize);
    #[rpc(frees_space)]
    fn clear(&mut self);
    /// The number of rows, and the length of all.
    fn sizes(&self) -> (usize, usize);
}

#[derive(Default, Serialize, Deserialize)]
struct Book<Pages> {
    pages: Pages,
}

macro_rules! books {
    ($($name:ident: $pages:ty),*) => {
        $(type $name = NotesCalls<Book<$pages>>;

        #[allow(clippy::useless_conversion)]
        impl Notes for Book<$pages> {
            fn write(&mut self, count: u32, bytes: usize) {
                self.pages.extend((0..count).map(|number| (number, "v".repeat(bytes).into())));
            }

            fn clear(&mut self) {
                self.pages.clear();
            }

            fn sizes(&self) -> (usize, usize) {
                (self.pages.len(), self.pages.values().map(|page| page.len()).sum())
            }
        })*
    };
}

books!(InMemory: BTreeMap<u32, String>, OnDisk: Table<u32, String>, Retyped: Table<u32, Vec<u8>>);

#[traitwire::service(prefix = "visits", replicated)]
trait Visits {
    fn count(&mut self, site: String) -> u64;
}

/// Tables that the initial state lacks.
impl Visits for BTreeMap<String, Table<u8, u64>> {
    fn count(&mut self, site: String) -> u64 {
        let mut count = self.entry(site).or_default().entry(0).or_default();
        *count += 1;
        *count
    }
}

pub(super) fn config(folder: &Path) -> NodeConfig {
    NodeConfig::new("notes", 1, folder).rsm(RsmConfig { snapshot_log_bytes: 1, snapshot_ratio: 0 })
}

fn notes<R: Replicated>(node: &Replica<R>) -> NotesStub {
    NotesStub::new(RpcClient::in_process(node.services()))
}

/// Checks the rows, and then saves and stops the node.
async fn stop_with<R: Replicated>(node: Replica<R>, sizes: (usize, usize)) {
    assert_eq!(soon(notes(&node).sizes()).await, Ok(sizes));
    stop_saved(node).await;
}

/// Stops a node once a snapshot has all its commands.
pub(super) async fn stop_saved<R: Replicated>(node: Replica<R>) {
    let applied = node.node().status().applied_index;
    until(PATIENCE, "a snapshot", async || (node.node().status().snapshot_index >= applied).then_some(())).await;
    node.stop().await;
}

#[tokio::test]
async fn a_map_becomes_a_table_and_can_return_until_the_hold_ends() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(folder.path());
    let (node, _) = open::<InMemory>(&config);
    soon(notes(&node).write(3, 1)).await.unwrap();
    stop_with(node, (3, 3)).await;
    let (node, _) = open::<OnDisk>(&config.clone().hold_version());
    soon(notes(&node).write(2, 5)).await.unwrap();
    stop_with(node, (3, 11)).await;
    stop_with(open::<InMemory>(&config).0, (3, 11)).await;

    let (node, _) = open::<OnDisk>(&config);
    reaches(&node, "rsm 7, table:notes.pages 2, notes 1").await;
    until(PATIENCE, "files", async || node.node().rsm().space().tables.filter(|it| it.file_bytes > 0)).await;
    stop_with(node, (3, 11)).await;
    let said = Replica::<InMemory>::open(&config, Book::default()).unwrap_err().to_string();
    assert!(said.contains("`table:notes.pages` on disk"), "{said}");
    let said = Replica::<Retyped>::open(&config, Book::default()).unwrap_err().to_string();
    assert!(said.contains("the stored row (0) is not") && said.contains("previous binary"), "{said}");

    let counts = async |expected| {
        let (node, client) = open::<(VisitsCalls<BTreeMap<String, Table<u8, u64>>>, OnDisk)>(&config);
        let visits = VisitsStub::new(client);
        assert_eq!(
            until(PATIENCE, "the new service", async || visits.count("a".to_owned()).await.ok()).await,
            expected
        );
        stop_with(node, (3, 11)).await;
    };
    counts(1).await;
    counts(2).await;
}

#[tokio::test]
async fn a_command_that_changes_too_much_has_no_effect_and_rows_count_toward_a_quota() {
    let folder = tempfile::tempdir().unwrap();
    let (node, _) = open::<OnDisk>(&config(folder.path()).quota_bytes(100_000));
    let local = NotesServer::local(Book::<Table<u32, String>>::default());
    for notes in [notes(&node), NotesStub::new(local.client())] {
        soon(notes.write(2, 1)).await.unwrap();
        // Either error is right: that the command is void, or that its answer is late.
        let _ = soon(notes.write(33, 1 << 20)).await.unwrap_err();
        assert_eq!(until(PATIENCE, "the rebuilt state", async || notes.sizes().await.ok()).await, (2, 2));
    }
    let notes = notes(&node);
    until(PATIENCE, "a refusal", async || {
        notes.write(200, 1_000).await.err().filter(|it| it.code() == Code::ResourceExhausted)
    })
    .await;
    soon(notes.clear()).await.unwrap();
    until(PATIENCE, "room", async || notes.write(1, 7).await.ok()).await;
    stop_with(node, (1, 7)).await;
}

#[tokio::test]
async fn a_backup_and_a_recovery_have_all_rows() {
    let folder = tempfile::tempdir().unwrap();
    let restored = tempfile::tempdir().unwrap();
    let (node, client) = open::<OnDisk>(&config(folder.path()));
    for (count, bytes) in [(100, 50_000), (1, 1)] {
        until(PATIENCE, "a write", async || notes(&node).write(count, bytes).await.ok()).await;
    }
    let bytes = backup(client).await.unwrap();
    let sizes = (100, 4_950_001);
    stop_with(node, sizes).await;
    let reader = || Reader::open(&bytes[..]).unwrap();
    let new = NewNode { id: 1, cluster: "notes".to_owned() };
    // A binary that cannot decode the rows still restores them whole.
    restore::<Machine<Retyped>>(restored.path(), &mut reader(), &new).unwrap();
    recover(folder.path(), Machine::<OnDisk>::default()).unwrap();
    for path in [restored.path(), folder.path(), restored.path()] {
        stop_with(open::<OnDisk>(&config(path)).0, sizes).await;
    }

    let file = folder.path().join("backup");
    let mut book = Book::<Table<u32, String>>::default();
    std::fs::write(&file, &bytes).unwrap();
    Contents::read(&file, |state| book.restore(state)).unwrap();
    assert_eq!(book.sizes(), sizes);
}
