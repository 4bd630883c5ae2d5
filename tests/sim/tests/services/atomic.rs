//! Commands that fail halfway, under all faults, spills and an upgrade that turns `atomic` on.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use traitwire::{Code, Invariants, RpcError, RpcResult};
use traitwire_raft::bugs::bounds;
use traitwire_raft::replicated::Replicated;
use traitwire_raft::table::Table;
use traitwire_sim::{Simulation, simulate};

use crate::versions::seeds;

/// Defines a release whose `order` takes its lines one by one, and fails at the first that is sold out.
macro_rules! release {
    ($name:ident, $($options:tt)*) => {
        mod $name {
            use super::*;

            #[traitwire::service(prefix = "shop", replicated, events = u8, $($options)*)]
            pub(super) trait Shop {
                fn deliver(&mut self, item: u8);
                fn order(&mut self, cx: &ShopContext, items: Vec<u8>, clears: bool) -> RpcResult<u64>;
                #[rpc(timer)]
                fn ship(&mut self, order: u64);
                fn stock(&self) -> BTreeMap<u8, u64>;
                #[rpc(upgrade)]
                fn upgrade(&mut self, to: u32);
            }

            impl Shop for Shelves {
                fn deliver(&mut self, item: u8) {
                    *self.stock.entry(item).or_default() += 2;
                    self.pieces += 2;
                }

                fn order(&mut self, cx: &ShopContext, items: Vec<u8>, clears: bool) -> RpcResult<u64> {
                    self.orders += 1;
                    cx.timer(self.orders).after(Duration::from_millis(300)).ship(self.orders);
                    if clears {
                        self.stock.clear();
                        return Err(RpcError::new(Code::Aborted, "the shop stays open"));
                    }
                    for item in &items {
                        cx.emit(*item);
                        let left = self.stock.remove(item).ok_or_else(|| RpcError::new(Code::NotFound, "sold out"))?;
                        if left > 1 {
                            self.stock.insert(*item, left - 1);
                        }
                    }
                    self.pieces -= items.len() as u64;
                    self.accepted += 1;
                    Ok(self.orders)
                }

                fn ship(&mut self, order: u64) {
                    assert!(order <= self.orders, "a failed order has left its timer");
                }

                fn stock(&self) -> BTreeMap<u8, u64> {
                    self.stock.iter().collect()
                }

                /// Repairs what failed commands have left behind.
                fn upgrade(&mut self, _: u32) {
                    self.pieces = self.stock.values().sum();
                    self.accepted = self.orders;
                }
            }
        }
    };
}

release!(leaking,);
release!(atomic, atomic);
release!(upgraded, version = 2, atomic_since = 2);

#[derive(Default, Serialize, Deserialize)]
struct Shelves {
    stock: Table<u8, u64>,
    pieces: u64,
    orders: u64,
    accepted: u64,
}

fn simulation<R: Replicated<State = Shelves>>() -> Simulation<R> {
    let invariants = Invariants::<Shelves>::new()
        .with("each piece is in stock", |shop| shop.stock.values().sum::<u64>() == shop.pieces)
        .with("only accepted orders have numbers", |shop| shop.orders == shop.accepted);
    let simulation = simulate::<R>(Shelves::default, async |client, mut random| {
        let shop = atomic::ShopStub::new(client);
        match random.u8(..8) {
            0..3 => drop(shop.deliver(random.u8(..40)).await),
            3..7 => drop(shop.order((0..3).map(|_| random.u8(..40)).collect(), random.u8(..8) == 0).await),
            _ => drop(shop.stock().await),
        }
    });
    simulation.invariants(invariants)
}

#[test]
fn failed_commands_leave_no_trace() {
    println!("{:?}", simulation::<atomic::ShopCalls<Shelves>>().seeds(0..seeds().end / 4));
    bounds::shrink(true);
    println!("{:?}", simulation::<atomic::ShopCalls<Shelves>>().seeds(0..seeds().end / 2));
}

#[test]
fn an_upgrade_turns_the_option_on_at_one_entry() {
    let upgrade = simulation::<upgraded::ShopCalls<Shelves>>();
    println!("{:?}", upgrade.upgraded_from::<leaking::ShopCalls<Shelves>>(Shelves::default).seeds(0..seeds().end / 2));
}

#[test]
fn without_the_option_the_report_names_an_invariant() {
    let failure = simulation::<leaking::ShopCalls<Shelves>>().try_seeds(seeds()).unwrap_err().to_string();
    assert!(failure.contains("the invariant \"") && failure.contains("does not hold after shop.order"), "{failure}");
}

#[test]
fn the_option_without_a_version_is_found() {
    let careless =
        simulation::<atomic::ShopCalls<Shelves>>().upgraded_from::<leaking::ShopCalls<Shelves>>(Shelves::default);
    assert!(careless.try_seeds(seeds()).is_err());
}
