//! Product ratings (plain). Mistake: withdrawing the last rating leaves an empty entry, whose mean is NaN, or `null`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use traitwire::{RpcError, RpcResult};

/// What customers think of products.
#[traitwire::service(prefix = "ratings")]
pub(crate) trait Ratings: Send + Sync {
    /// Gives a product 1 to 5 stars, in place of the customer's earlier rating.
    #[rpc(idempotent)]
    async fn rate(&self, product: String, customer: String, stars: u8) -> RpcResult<()>;

    /// Removes a customer's rating, if there is one.
    #[rpc(idempotent)]
    async fn withdraw(&self, product: String, customer: String) -> RpcResult<()>;

    /// The summary of a product, if it has ratings.
    #[rpc(read_only)]
    async fn summary(&self, product: String) -> RpcResult<Option<Summary>>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Summary {
    count: usize,
    mean: f64,
}

#[derive(Default, Debug)]
pub(crate) struct State<const HAS_MISTAKE: bool> {
    /// The stars, by product and customer.
    products: Mutex<BTreeMap<String, BTreeMap<String, u8>>>,
}

#[traitwire::service]
impl<const HAS_MISTAKE: bool> Ratings for State<HAS_MISTAKE> {
    async fn rate(&self, product: String, customer: String, stars: u8) -> RpcResult<()> {
        if !(1..=5).contains(&stars) {
            return Err(RpcError::invalid_argument(format!("a rating has 1 to 5 stars, not {stars}")));
        }
        let mut products = self.products.lock().await;
        products.entry(product).or_default().insert(customer, stars);
        Ok(())
    }

    async fn withdraw(&self, product: String, customer: String) -> RpcResult<()> {
        let mut products = self.products.lock().await;
        let Some(ratings) = products.get_mut(&product) else { return Ok(()) };
        ratings.remove(&customer);
        if !HAS_MISTAKE && ratings.is_empty() {
            products.remove(&product);
        }
        Ok(())
    }

    async fn summary(&self, product: String) -> RpcResult<Option<Summary>> {
        let products = self.products.lock().await;
        let Some(ratings) = products.get(&product) else { return Ok(None) };
        let count = ratings.len();
        let total: f64 = ratings.values().copied().map(f64::from).sum();
        Ok(Some(Summary { count, mean: total / count as f64 }))
    }
}
