//! The contract of the shop, and its state.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, RpcResult, ServiceError};
use traitwire_raft::table::{Table, TableSet};

use super::provider::{ChargeError, Payment};

/// A shop that takes an order, charges it, and sends a receipt.
#[traitwire::service(prefix = "shop", replicated, atomic, validate)]
pub(crate) trait Shop {
    /// Adds to the stock of an item, and sets its price.
    fn stock(&mut self, #[schemars(length(max = 64))] item: String, count: u32, cents: u32);

    /// Reserves one of each item, and charges the customer. The caller chooses the id, so it can ask about the order
    /// even if the reply is lost.
    fn order(
        &mut self,
        cx: &ShopContext,
        #[schemars(length(max = 64))] id: String,
        #[schemars(length(max = 200))] customer: String,
        #[schemars(length(max = 100), inner(length(max = 64)))] items: Vec<String>,
    ) -> Result<(), ShopError>;

    /// The order with this id.
    #[rpc(live)]
    fn get(&self, #[schemars(length(max = 64))] id: &str) -> Option<Order>;

    /// The ids of a customer's orders: the first 100 from an id on.
    fn orders_of(&self, customer: String, #[rpc(default)] from: String) -> Vec<String>;

    /// What all paid orders have brought in.
    fn revenue(&self) -> u64;

    /// The customer is waiting, so this gives up early.
    #[rpc(task, attempts = 3, timeout = "2s", then = charged)]
    async fn charge(id: String, customer: String, cents: u64) -> Result<Payment, ChargeError>;

    fn charged(
        &mut self,
        cx: &ShopContext,
        id: String,
        customer: String,
        cents: u64,
        outcome: Result<Payment, ChargeError>,
    );

    /// Finds out whether a charge without an answer has gone through.
    #[rpc(task, timeout = "2s", then = settled)]
    async fn settle(id: String) -> RpcResult<Option<Payment>>;

    fn settled(&mut self, cx: &ShopContext, id: String, outcome: RpcResult<Option<Payment>>);

    /// Nothing depends on its outcome. If it fails for good, it waits for an operator.
    #[rpc(task, timeout = "2s")]
    async fn send_receipt(customer: String, text: String) -> RpcResult<()>;
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Order {
    pub(crate) customer: String,
    pub(crate) items: Vec<String>,
    pub(crate) cents: u64,
    pub(crate) status: Status,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Status {
    Charging,
    Paid(Payment),
    /// Nothing was charged, and the items are back in stock.
    Cancelled,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum ShopError {
    /// Another order has this id.
    #[rpc(code = "already_exists", not_executed)]
    IdTaken,
    /// An item is unknown, or sold out.
    #[rpc(code = "failed_precondition", not_executed)]
    SoldOut(String),
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Item {
    count: u64,
    cents: u32,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Books {
    items: Table<String, Item>,
    orders: Table<String, Order>,
    /// An index of `orders`: the customer and the id of each.
    by_customer: TableSet<(String, String)>,
    revenue: u64,
}

impl Shop for Books {
    fn stock(&mut self, item: String, count: u32, cents: u32) {
        let mut item = self.items.entry(item).or_default();
        item.count += u64::from(count);
        item.cents = cents;
    }

    fn order(&mut self, cx: &ShopContext, id: String, customer: String, items: Vec<String>) -> Result<(), ShopError> {
        if self.orders.contains_key(&id) {
            return Err(ShopError::IdTaken);
        }
        let cents = items.iter().filter_map(|name| self.items.get(name)).map(|item| u64::from(item.cents)).sum();
        cx.task(&id).charge(id.clone(), customer.clone(), cents);
        for name in &items {
            // `atomic` undoes the task and the earlier items too.
            let item = self.items.get_mut(name).filter(|item| item.count > 0);
            item.ok_or_else(|| ShopError::SoldOut(name.clone()))?.count -= 1;
        }
        self.by_customer.insert((customer.clone(), id.clone()));
        self.orders.insert(id, Order { customer, items, cents, status: Status::Charging });
        Ok(())
    }

    fn get(&self, id: &str) -> Option<Order> {
        self.orders.get(id)
    }

    fn orders_of(&self, customer: String, from: String) -> Vec<String> {
        let keys = self.by_customer.range((customer.clone(), from)..);
        keys.take_while(|(owner, _)| *owner == customer).take(100).map(|(_, id)| id).collect()
    }

    fn revenue(&self) -> u64 {
        self.revenue
    }

    fn charged(&mut self, cx: &ShopContext, id: String, _: String, _: u64, outcome: Result<Payment, ChargeError>) {
        match outcome {
            Ok(payment) => self.close(cx, &id, Some(payment)),
            Err(ChargeError::Declined) => self.close(cx, &id, None),
            // No attempt has got an answer, but one may have charged the card.
            Err(ChargeError::Call(_)) => {
                cx.task(&id).settle(id);
            }
        }
    }

    fn settled(&mut self, cx: &ShopContext, id: String, outcome: RpcResult<Option<Payment>>) {
        match outcome {
            Ok(payment) => self.close(cx, &id, payment),
            // Only the provider knows, so keep asking. `status` shows tasks that keep failing.
            Err(_) => {
                cx.task(&id).settle(id);
            }
        }
    }
}

impl Books {
    /// Ends an order that was being charged.
    fn close(&mut self, cx: &ShopContext, id: &str, payment: Option<Payment>) {
        let Some(mut order) = self.orders.get_mut(id) else { return };
        if let Some(payment) = payment {
            let text = format!("You have paid {} cents for order {id} ({}).", order.cents, payment.reference);
            cx.task(id).send_receipt(order.customer.clone(), text);
            self.revenue += order.cents;
            order.status = Status::Paid(payment);
        } else {
            for name in &order.items {
                self.items.entry(name.clone()).or_default().count += 1;
            }
            order.status = Status::Cancelled;
        }
    }

    /// What must hold after every command.
    #[cfg(test)]
    pub(crate) fn invariants() -> traitwire::Invariants<Self> {
        traitwire::Invariants::new()
            .with("the revenue is that of the paid orders", |books: &Self| {
                let paid = books.orders.values().filter(|order| matches!(order.status, Status::Paid(_)));
                books.revenue == paid.map(|order| order.cents).sum::<u64>()
            })
            .with("the index has each order", |books: &Self| {
                let is_indexed = |(id, order): (String, Order)| books.by_customer.contains(&(order.customer, id));
                books.by_customer.len() == books.orders.len() && books.orders.iter().all(is_indexed)
            })
    }
}
