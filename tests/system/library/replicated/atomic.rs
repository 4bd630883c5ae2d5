//! What an operator sees of a node is the same before and after a command of an `atomic` service that fails.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use traitwire::{CallOptions, Code, Executed, RpcClient, RpcError, RpcResult};
use traitwire_raft::client::ClusterTransport;
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::table::Table;
use traitwire_testkit::wait::soon;

use super::versions::open;

#[traitwire::service(prefix = "notes", replicated, atomic, events = u8)]
trait Notes {
    /// Makes random changes, chosen by `seed`. Returns an error afterwards if `fails` is true.
    fn change(&mut self, cx: &NotesContext, seed: u64, fails: bool) -> RpcResult<()>;
    #[rpc(timer)]
    fn remind(&mut self, seed: u64);
}

#[derive(Default, Serialize, Deserialize)]
struct Notebook {
    changes: u64,
    pages: Table<u8, String>,
}

impl Notes for Notebook {
    fn change(&mut self, cx: &NotesContext, seed: u64, fails: bool) -> RpcResult<()> {
        let mut random = fastrand::Rng::with_seed(seed);
        for _ in 0..12 {
            let key = random.u8(..30);
            self.changes += 1;
            match random.u8(..40) {
                0 => self.pages.clear(),
                1 => drop(self.pages.insert(key, "large".repeat(60_000))),
                2 | 3 => drop(self.pages.remove_range(key.., 5)),
                4..8 => drop(self.pages.remove(&key)),
                8..12 => cx.timer(key).cancel(),
                12..18 => cx.timer(key).after(Duration::from_secs(86_400)).remind(seed),
                18..22 => cx.emit(key),
                _ => self.pages.entry(key).or_default().push(random.alphabetic()),
            }
        }
        if fails { Err(RpcError::new(Code::Aborted, "as told")) } else { Ok(()) }
    }

    fn remind(&mut self, _: u64) {}
}

/// All items of a listing of the state, without their dates, which follow the system's clock.
async fn listed(client: &RpcClient, method: &str, mut arguments: Value, list: &str) -> Vec<Value> {
    let mut items = Vec::new();
    loop {
        let page: Value = soon(client.try_call(method, &arguments)).await.unwrap();
        for mut item in page[list].as_array().unwrap().clone() {
            item.as_object_mut().unwrap().retain(|name, _| name != "due" && name != "date");
            items.push(item);
        }
        if page["next"].is_null() {
            return items;
        }
        arguments["cursor"] = page["next"].clone();
    }
}

/// The plain field, the rows, the timers and the events.
async fn contents(client: &RpcClient) -> [Vec<Value>; 4] {
    let field: Value = soon(client.try_call("backup.state.get", &json!({ "table": "changes" }))).await.unwrap();
    [
        vec![field["row"]["value"].clone()],
        listed(client, "backup.state.rows", json!({ "table": "pages", "value_bytes": 1 << 20 }), "rows").await,
        listed(client, "backup.state.timers", json!({}), "timers").await,
        listed(client, "backup.state.events", json!({}), "commands").await,
    ]
}

#[tokio::test]
async fn a_failed_command_changes_no_field_row_timer_or_event() {
    let mut random = crate::common::random();
    let directory = tempfile::tempdir().unwrap();
    let mut has_changed = [false; 4];
    for _restart in 0..4 {
        let (node, client) = open::<NotesCalls<Notebook>>(&NodeConfig::new("notes", 1, directory.path()));
        let notes = NotesStub::new(client.clone());
        for _ in 0..10 {
            let seed = random.u64(..);
            let before = contents(&client).await;
            assert_eq!(soon(notes.change(seed, true)).await.unwrap_err().code(), Code::Aborted);
            assert!(contents(&client).await == before, "the failed command {seed} has left a trace");

            soon(notes.change(seed, false)).await.unwrap();
            for (part, after) in contents(&client).await.iter().enumerate() {
                has_changed[part] |= *after != before[part];
            }
        }
        node.stop().await;
    }
    assert_eq!(has_changed, [true; 4], "the same commands change each part when they succeed");
}

#[traitwire::service(prefix = "stall", replicated, version = 2, atomic_since = 2)]
trait Stall {
    fn buy(&mut self, code: Code) -> RpcResult<()>;
}

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    attempts: u64,
}

impl Stall for Counter {
    fn buy(&mut self, code: Code) -> RpcResult<()> {
        self.attempts += 1;
        Err(RpcError::new(code, "sold out"))
    }
}

#[tokio::test]
async fn an_error_that_was_undone_is_not_executed_and_settles_the_call_with_its_key() {
    let directory = tempfile::tempdir().unwrap();
    let (node, of_node) = open::<StallCalls<Counter>>(&NodeConfig::new("stall", 1, directory.path()));
    let local = StallServer::local(Counter::default());
    let of_cluster = ClusterTransport::with_clients([of_node.clone()]).into_client();
    for (place, client) in [of_node, of_cluster, local.client()].into_iter().enumerate() {
        let stall = StallStub::new(client);
        for (code, executed) in [
            (Code::Aborted, Executed::No),
            (Code::Internal, Executed::No),
            (Code::Unavailable, Executed::Unknown),
            (Code::DeadlineExceeded, Executed::Unknown),
        ] {
            let with_key = stall.with(CallOptions::new().idempotency_key(format!("{place}-{code}")));
            let first = soon(with_key.buy(code)).await.unwrap_err();
            assert_eq!((first.executed(), first.is_settled(), first.is_replayed()), (executed, true, false), "{code}");
            let again = soon(with_key.buy(code)).await.unwrap_err();
            assert_eq!((again.executed(), again.is_replayed()), (executed, true), "{code}");
        }
        let without_key = soon(stall.buy(Code::Aborted)).await.unwrap_err();
        assert_eq!((without_key.executed(), without_key.is_settled()), (Executed::No, false));
    }
    node.stop().await;
}

#[traitwire::service(prefix = "plain", replicated, atomic)]
trait Plain {
    fn change(&mut self) -> RpcResult<()>;
}

/// Contracts and histories take the mark from there, to notice when the option comes or goes.
#[test]
fn a_service_with_no_other_option_is_described_as_atomic() {
    assert_eq!(PLAIN_SERVICE.atomic_since, Some(1));
}
