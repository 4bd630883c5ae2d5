//! The log and the history that ff563c3d has written for an `atomic` service that has undone commands.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use traitwire::{Code, RpcClient, RpcError, RpcResult};
use traitwire_raft::replicated::assert_history_holds;
use traitwire_raft::services::state::{StateReader as _, StateReaderStub};
use traitwire_raft::table::Table;

use super::{caught_up, config, patient, stored, unpack};

/// Timers count log time, which does not pass in a file. So none becomes due in a test.
const DAY: Duration = Duration::from_secs(86_400);

#[traitwire::service(prefix = "shop", replicated, atomic, events = String)]
trait Shop {
    fn deliver(&mut self, item: String, pieces: u64);

    /// Takes one piece of each item, and returns the number of the order.
    fn order(&mut self, cx: &ShopContext, items: Vec<String>) -> RpcResult<u64>;

    #[rpc(timer)]
    fn reorder(&mut self, item: String);
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Shelves {
    stock: Table<String, u64>,
    orders: Table<u64, Vec<String>>,
    last_order: u64,
}

impl Shop for Shelves {
    fn deliver(&mut self, item: String, pieces: u64) {
        self.stock.insert(item, pieces);
    }

    /// Before it fails, it has changed a field, inserted, changed and removed rows, set timers and emitted events.
    fn order(&mut self, cx: &ShopContext, items: Vec<String>) -> RpcResult<u64> {
        self.last_order += 1;
        self.orders.insert(self.last_order, items.clone());
        for item in items {
            match self.stock.get(&item) {
                None => return Err(RpcError::new(Code::FailedPrecondition, "an item is sold out")),
                Some(1) => {
                    self.stock.remove(&item);
                }
                Some(pieces) => {
                    self.stock.insert(item.clone(), pieces - 1);
                }
            }
            cx.timer(&item).after(DAY).reorder(item.clone());
            cx.emit(item);
        }
        Ok(self.last_order)
    }

    fn reorder(&mut self, item: String) {
        self.stock.insert(item, 10);
    }
}

#[tokio::test]
async fn a_log_has_nothing_of_its_failed_commands() {
    let data = unpack(&stored("ff563c3d"), "shop").await;
    // The second start finds what today's code has added to the directory.
    for _ in 0..2 {
        let replica = open(data.path()).await;
        check(&replica).await;
        replica.stop().await;
    }
}

/// Its header says that the service is atomic, and its last command is the timer of `tea`.
#[test]
fn a_history_has_nothing_of_its_failed_commands() {
    let directory = stored("ff563c3d").join("shop-history");
    assert_history_holds::<ShopCalls<Shelves>>(directory, Shelves::default, async |client| {
        make_calls(&ShopStub::new(client)).await;
    });
}

async fn make_calls(shop: &ShopStub) {
    shop.deliver("tea".to_owned(), 5).await.unwrap();
    shop.deliver("jam".to_owned(), 1).await.unwrap();
    assert_eq!(shop.order(list(&["tea"])).await, Ok(1));
    shop.order(list(&["tea", "jam", "jam"])).await.unwrap_err();
    shop.with(patient().idempotency_key("breakfast")).order(list(&["jam", "rye"])).await.unwrap_err();
    // From now on, that order would succeed if its key were forgotten.
    shop.deliver("rye".to_owned(), 4).await.unwrap();
    assert_eq!(shop.order(list(&["tea"])).await, Ok(2));
}

async fn check(replica: &ShopReplica<Shelves>) {
    let once = connect(replica).with(patient().idempotency_key("breakfast"));
    let stored = once.order(list(&["jam", "rye"])).await.unwrap_err();
    assert_eq!(stored.code(), Code::FailedPrecondition);

    replica.node().rsm().peek(|machine| {
        let shelves = machine.state();
        let stock: Vec<_> = shelves.stock.iter().collect();
        assert_eq!(stock, [("jam".to_owned(), 1), ("rye".to_owned(), 4), ("tea".to_owned(), 3)]);
        let orders: Vec<_> = shelves.orders.iter().collect();
        assert_eq!(orders, [(1, list(&["tea"])), (2, list(&["tea"]))]);
        assert_eq!(shelves.last_order, 2);
    });

    let reader = StateReaderStub::new(RpcClient::in_process(replica.unguarded_services()).with(patient()));
    for (item, expected) in [("tea", 1), ("jam", 0)] {
        let timers = reader.timers(serde_json::from_value(json!({ "key": item })).unwrap()).await.unwrap().timers;
        assert_eq!(timers.len(), expected, "the timers of `{item}`");
    }
    let commands = reader.events(serde_json::from_value(json!({})).unwrap()).await.unwrap().commands;
    let events: Vec<_> = commands.iter().map(|command| command.events.get()).collect();
    assert_eq!(events, [r#"["tea"]"#; 2]);
}

fn list(items: &[&str]) -> Vec<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

/// Opens a node, and waits until it leads with its newest versions.
async fn open(data: &Path) -> ShopReplica<Shelves> {
    let replica = ShopReplica::open(&config("shop", data), Shelves::default()).unwrap();
    caught_up(&replica).await;
    replica
}

fn connect(replica: &ShopReplica<Shelves>) -> ShopStub {
    ShopStub::new(RpcClient::in_process(replica.services())).with(patient())
}
