//! Services that do not keep what `not_executed`, `idempotent` or `frees_space` promises.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, RpcResult, ServiceError};
use traitwire_raft::table::Table;

use crate::{finds, replicated, seeds};

#[traitwire::service(prefix = "shop", replicated)]
pub(crate) trait Shop {
    fn deliver(&mut self, item: String, pieces: u32);
    fn buy(&mut self, item: String, pieces: u32) -> Result<(), ShopError>;
}

#[derive(Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum ShopError {
    /// There are too few pieces.
    #[rpc(code = "failed_precondition", not_executed)]
    SoldOut,
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Shelves<const HAS_MISTAKE: bool> {
    stock: Table<String, u32>,
}

impl<const HAS_MISTAKE: bool> Shop for Shelves<HAS_MISTAKE> {
    fn deliver(&mut self, item: String, pieces: u32) {
        let mut stock = self.stock.entry(item).or_default();
        *stock = stock.saturating_add(pieces);
    }

    fn buy(&mut self, item: String, pieces: u32) -> Result<(), ShopError> {
        let mut stock = self.stock.get_mut(&item).ok_or(ShopError::SoldOut)?;
        let has_enough = *stock >= pieces;
        if has_enough || HAS_MISTAKE {
            *stock = stock.saturating_sub(pieces);
        }
        if has_enough { Ok(()) } else { Err(ShopError::SoldOut) }
    }
}

finds!(a_row_changes_before_the_error, ShopCalls, Shelves, ["not executed", "`state.stock[..]`", "SoldOut"]);

#[traitwire::service(prefix = "rooms", replicated)]
trait Rooms {
    fn hold(&mut self, cx: &RoomsContext) -> u64;
    fn confirm(&mut self, cx: &RoomsContext, hold: u64) -> RpcResult<()>;
    #[rpc(timer)]
    fn expire(&mut self, hold: u64);
}

/// The guest of each hold.
#[derive(Default, Serialize, Deserialize)]
struct Holds<const HAS_MISTAKE: bool>(BTreeMap<u64, Option<String>>);

impl<const HAS_MISTAKE: bool> Rooms for Holds<HAS_MISTAKE> {
    fn hold(&mut self, cx: &RoomsContext) -> u64 {
        let hold = cx.random();
        self.0.insert(hold, cx.caller().map(str::to_owned));
        cx.timer(hold).after(Duration::from_secs(600)).expire(hold);
        hold
    }

    fn confirm(&mut self, cx: &RoomsContext, hold: u64) -> RpcResult<()> {
        let is_own = self.0.get(&hold).is_some_and(|guest| guest.as_deref() == cx.caller());
        if is_own || HAS_MISTAKE {
            cx.timer(hold).cancel();
        }
        if is_own { Ok(()) } else { Err(RpcError::invalid_argument("you have no such hold")) }
    }

    fn expire(&mut self, hold: u64) {
        self.0.remove(&hold);
    }
}

finds!(a_stranger_cancels_a_timer, RoomsCalls, Holds, ["not executed", "cancelled the timer", "# by "]);

#[traitwire::service(prefix = "orders", replicated, events = u64)]
trait Orders {
    fn place(&mut self) -> u64;
    #[rpc(idempotent)]
    fn pay(&mut self, order: u64);
    #[rpc(idempotent)]
    fn ship(&mut self, order: u64);
    #[rpc(idempotent)]
    fn refund(&mut self, cx: &OrdersContext, order: u64);
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Stage {
    Placed,
    Paid,
    Shipped,
    Refunded,
}

#[derive(Default, Serialize, Deserialize)]
struct Stages<const HAS_MISTAKE: bool>(BTreeMap<u64, Stage>);

impl<const HAS_MISTAKE: bool> Stages<HAS_MISTAKE> {
    fn advance(&mut self, order: u64, from: Stage, to: Stage) -> bool {
        let is_due = self.0.get(&order) == Some(&from);
        if is_due {
            self.0.insert(order, to);
        }
        is_due
    }
}

impl<const HAS_MISTAKE: bool> Orders for Stages<HAS_MISTAKE> {
    fn place(&mut self) -> u64 {
        let order = 70_001 + self.0.len() as u64;
        self.0.insert(order, Stage::Placed);
        order
    }

    fn pay(&mut self, order: u64) {
        self.advance(order, Stage::Placed, Stage::Paid);
    }

    fn ship(&mut self, order: u64) {
        self.advance(order, Stage::Paid, Stage::Shipped);
    }

    fn refund(&mut self, cx: &OrdersContext, order: u64) {
        let is_new = self.advance(order, Stage::Shipped, Stage::Refunded);
        if is_new || (HAS_MISTAKE && self.0.get(&order) == Some(&Stage::Refunded)) {
            cx.emit(order);
        }
    }
}

finds!(a_refund_is_announced_twice, OrdersCalls, Stages, ["`idempotent`", "The second copy has emitted"]);

#[traitwire::service(prefix = "files", replicated)]
trait Files {
    fn create(&mut self, name: String);
    #[rpc(frees_space)]
    fn delete(&mut self, name: String);
}

#[derive(Default, Serialize, Deserialize)]
struct Directory<const HAS_MISTAKE: bool> {
    names: BTreeSet<String>,
    deleted: BTreeSet<String>,
}

impl<const HAS_MISTAKE: bool> Files for Directory<HAS_MISTAKE> {
    fn create(&mut self, name: String) {
        self.names.insert(name);
    }

    fn delete(&mut self, name: String) {
        if self.names.remove(&name) || HAS_MISTAKE {
            self.deleted.insert(name);
        }
    }
}

#[test]
fn a_deletion_that_leaves_a_tombstone_for_any_name_gets_a_note() {
    for seed in seeds(20) {
        let summary = replicated::<FilesCalls<Directory<true>>>().seed(seed).run();
        assert!(matches!(summary.notes(), [note] if note.contains("`files.delete` has `frees_space`")), "{seed}");
    }
    assert!(replicated::<FilesCalls<Directory<false>>>().run().notes().is_empty());
}
