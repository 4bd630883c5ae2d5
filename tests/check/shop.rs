//! One shop in several releases: `atomic`, invariants and upgrades, in `check`, histories and the local server.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use traitwire::{Check, Invariants, RpcError, RpcResult};
use traitwire_raft::replicated::{Replicated, assert_history_holds};
use traitwire_raft::table::{Table, TableSet};

use crate::{calls_in, failure, replicated};

/// The mistakes that a release may have.
const NONE: u8 = 0;
const INDEX_DRIFTS: u8 = 1;
const UPGRADE_DIVIDES: u8 = 2;
const UPGRADE_DROPS_INDEX: u8 = 3;
const KEEPS_PLAIN_LOG: u8 = 4;

#[derive(Default, Serialize, Deserialize)]
struct Shelves<const MISTAKE: u8> {
    stock: Table<String, u8>,
    placed: u64,
    /// The customer of each open order.
    orders: Table<u64, String>,
    by_customer: TableSet<(String, u64)>,
    log: BTreeMap<u64, u64>,
}

macro_rules! release {
    ($name:ident, $($options:tt)*) => {
        mod $name {
            use super::*;

            #[traitwire::service(prefix = "shop", replicated, events = String, $($options)*)]
            pub(super) trait Shop {
                fn deliver(&mut self, cx: &ShopContext, item: String, pieces: u8) -> RpcResult<()>;
                fn order(&mut self, cx: &ShopContext, customer: String, items: Vec<String>) -> RpcResult<u64>;
                fn cancel(&mut self, order_id: u64);
                #[rpc(timer)]
                fn remind(&mut self, cx: &ShopContext);
                fn stock(&self, item: String) -> Option<u8>;
                #[rpc(upgrade)]
                fn upgrade(&mut self, to: u32);
            }

            impl<const MISTAKE: u8> Shop for Shelves<MISTAKE> {
                fn deliver(&mut self, cx: &ShopContext, item: String, pieces: u8) -> RpcResult<()> {
                    if item.len() > 20 {
                        return Err(RpcError::invalid_argument("the name is too long"));
                    }
                    self.stock.insert(item, pieces);
                    if MISTAKE == KEEPS_PLAIN_LOG {
                        self.log.insert(cx.revision(), 0);
                    }
                    Ok(())
                }

                fn order(&mut self, cx: &ShopContext, customer: String, items: Vec<String>) -> RpcResult<u64> {
                    let refused = || RpcError::invalid_argument("that cannot be ordered");
                    if customer.len() > 20 || items.iter().any(|item| item.len() > 20) {
                        return Err(refused());
                    }
                    self.placed += 1;
                    cx.timer(self.placed).after(Duration::from_secs(60)).remind();
                    for item in items {
                        let mut left = self.stock.get_mut(&item).ok_or_else(refused)?;
                        *left = left.checked_sub(1).ok_or_else(refused)?;
                        cx.emit(item);
                    }
                    self.orders.insert(self.placed, customer.clone());
                    self.by_customer.insert((customer, self.placed));
                    Ok(self.placed)
                }

                fn cancel(&mut self, order_id: u64) {
                    if let Some(customer) = self.orders.remove(&order_id)
                        && MISTAKE != INDEX_DRIFTS
                    {
                        self.by_customer.remove(&(customer, order_id));
                    }
                }

                fn remind(&mut self, cx: &ShopContext) {
                    cx.emit("reminder".to_owned());
                }

                fn stock(&self, item: String) -> Option<u8> {
                    if item.len() > 20 { None } else { self.stock.get(&item) }
                }

                fn upgrade(&mut self, _: u32) {
                    match MISTAKE {
                        UPGRADE_DIVIDES => self.stock = self.stock.iter().map(|(item, n)| (item, 100 / n)).collect(),
                        UPGRADE_DROPS_INDEX => self.by_customer.clear(),
                        _ => {}
                    }
                }
            }
        }
    };
}

release!(leaking,);
release!(atomic, atomic);
release!(second, version = 2, atomic_since = 2);

fn invariants<const MISTAKE: u8>() -> Invariants<Shelves<MISTAKE>> {
    Invariants::<Shelves<MISTAKE>>::new()
        .with("the index has each order once", |shop| shop.orders.len() == shop.by_customer.len())
}

#[tokio::test]
async fn a_sold_out_line_leaves_no_trace() {
    let server = atomic::ShopServer::local(Shelves::<NONE>::default());
    let shop = atomic::ShopStub::new(server.client());
    shop.deliver("tea".to_owned(), 2).await.unwrap();
    let order = async |count| shop.order("ada".to_owned(), vec!["tea".to_owned(); count]).await;
    assert!(order(3).await.is_err());
    server.advance(Duration::from_secs(60));
    assert_eq!((shop.stock("tea".to_owned()).await, server.take_events()), (Ok(Some(2)), Vec::new()));
    assert_eq!(order(2).await, Ok(1));
    server.advance(Duration::from_secs(60));
    assert_eq!(server.take_events(), ["tea", "tea", "reminder"]);
}

#[test]
fn check_advises_atomic_and_accepts_it() {
    let report = failure(replicated::<leaking::ShopCalls<Shelves<NONE>>>()).unwrap();
    assert!(report.contains("Without `atomic`"), "{report}");
    let summary = replicated::<atomic::ShopCalls<Shelves<NONE>>>().invariants(invariants::<NONE>()).calls(500).run();
    assert_eq!(summary.notes(), [""; 0]);
}

#[test]
fn a_growing_plain_state_gets_a_note() {
    let summary = replicated::<atomic::ShopCalls<Shelves<KEEPS_PLAIN_LOG>>>().run();
    assert!(summary.notes().iter().any(|note| note.contains("keep collections in a `Table`")), "{:?}", summary.notes());
}

#[test]
fn an_index_that_drifts_is_named() {
    let check = replicated::<atomic::ShopCalls<Shelves<INDEX_DRIFTS>>>().invariants(invariants::<INDEX_DRIFTS>());
    let report = failure(check).unwrap();
    assert!(report.contains("\"the index has each order once\" does not hold after the last step"), "{report}");
    assert_eq!(calls_in(&report).len(), 2, "{report}");
}

#[test]
fn an_invariant_of_another_type_is_refused() {
    let check = replicated::<atomic::ShopCalls<Shelves<NONE>>>().invariant("it is small", |count: &u64| *count < 9);
    assert!(failure(check).unwrap().contains("takes a `u64`, but the state is a"));
}

fn upgrade<const MISTAKE: u8>() -> Check<'static> {
    let earlier = replicated::<leaking::ShopCalls<Shelves<NONE>>>().calls(300);
    replicated::<second::ShopCalls<Shelves<MISTAKE>>>()
        .calls(200)
        .invariants(invariants::<MISTAKE>())
        .upgraded_from(earlier)
}

#[test]
fn an_upgrade_method_runs_on_the_states_of_the_old_release() {
    assert_eq!(failure(upgrade::<NONE>()), None);
    for (check, words) in [
        (upgrade::<UPGRADE_DIVIDES>(), "divide by zero"),
        (upgrade::<UPGRADE_DROPS_INDEX>(), "does not hold after the upgrade"),
    ] {
        let report = failure(check).unwrap();
        assert!(report.contains(words) && report.contains("# the upgrade to this release"), "{report}");
        assert!((1..=2).contains(&calls_in(&report).len()), "{report}");
    }
}

/// What a release says about a history of version 1 in which no call fails.
fn against_history<R: Replicated<State: Default>>(recorded_as: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let lines = [
        r#"{"format":4}"#.to_owned(),
        format!(r#"{{"header":{{"digests":2,"rsm":7,"versions":{{}},"upgraded":{{}},"atomic":[{recorded_as}]}}}}"#),
        r#"{"command":{"call":"{\"shop.cancel\":{\"order_id\":1}}","reply":"","reply_digest":{},"state_digest":{}}}"#
            .to_owned(),
        r#"{"snapshot":{"bytes":"","digest":{}}}"#.to_owned(),
    ];
    std::fs::write(folder.path().join("shop-1.jsonl"), lines.join("\n")).unwrap();
    let test = || assert_history_holds::<R>(folder.path(), Default::default, async |_| {});
    *std::panic::catch_unwind(std::panic::AssertUnwindSafe(test)).unwrap_err().downcast::<String>().unwrap()
}

#[test]
fn a_history_notices_the_option_although_no_call_fails() {
    let added = against_history::<atomic::ShopCalls<Shelves<NONE>>>("");
    assert!(added.contains("write `version = 2, atomic_since = 2`"), "{added}");
    let removed = against_history::<second::ShopCalls<Shelves<NONE>>>("\"shop\"");
    assert!(removed.contains("was `atomic`: keep that option"), "{removed}");
    // This gets as far as the empty snapshot.
    let with_version = against_history::<second::ShopCalls<Shelves<NONE>>>("");
    assert!(with_version.contains("its snapshot can no longer be read"), "{with_version}");
}
