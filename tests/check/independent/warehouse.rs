//! A warehouse. Mistake: `ship` checks each line alone, so two lines of one article can fail after the first is taken.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};

/// The stock of a warehouse.
#[traitwire::service(prefix = "warehouse", replicated)]
pub(crate) trait Warehouse {
    /// Adds a delivery, and returns the article's new stock.
    fn receive(&mut self, article: String, pieces: u32) -> Result<u32, StockError>;

    /// Ships all lines of an order or none, and returns the number of the shipment.
    fn ship(&mut self, address: String, lines: Vec<Line>) -> Result<u64, StockError>;

    /// How many pieces of an article are in stock.
    fn in_stock(&self, article: &str) -> u32;

    /// A shipment, by its number.
    fn shipment(&self, number: u64) -> Option<Shipment>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Line {
    article: String,
    pieces: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Shipment {
    address: String,
    lines: Vec<Line>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum StockError {
    /// The warehouse has never received the article.
    #[rpc(code = "not_found", not_executed)]
    UnknownArticle,
    /// There are too few pieces.
    #[rpc(code = "failed_precondition", not_executed)]
    TooFew { available: u32 },
    /// The stock would exceed its limit.
    #[rpc(code = "failed_precondition", not_executed)]
    NoRoom,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State<const HAS_MISTAKE: bool> {
    stock: BTreeMap<String, u32>,
    shipped: u64,
    shipments: BTreeMap<u64, Shipment>,
}

impl<const HAS_MISTAKE: bool> Warehouse for State<HAS_MISTAKE> {
    fn receive(&mut self, article: String, pieces: u32) -> Result<u32, StockError> {
        let total = self.in_stock(&article).checked_add(pieces).ok_or(StockError::NoRoom)?;
        self.stock.insert(article, total);
        Ok(total)
    }

    fn ship(&mut self, address: String, lines: Vec<Line>) -> Result<u64, StockError> {
        // An error rolls nothing back, so check all lines first.
        let mut totals: BTreeMap<String, u64> = BTreeMap::new();
        for line in &lines {
            let available = *self.stock.get(&line.article).ok_or(StockError::UnknownArticle)?;
            let total = totals.entry(line.article.clone()).or_default();
            *total = total.saturating_add(u64::from(line.pieces));
            let needed = if HAS_MISTAKE { u64::from(line.pieces) } else { *total };
            if needed > u64::from(available) {
                return Err(StockError::TooFew { available });
            }
        }
        for line in &lines {
            let available = self.in_stock(&line.article);
            let left = available.checked_sub(line.pieces).ok_or(StockError::TooFew { available })?;
            self.stock.insert(line.article.clone(), left);
        }
        self.shipped += 1;
        self.shipments.insert(self.shipped, Shipment { address, lines });
        Ok(self.shipped)
    }

    fn in_stock(&self, article: &str) -> u32 {
        self.stock.get(article).copied().unwrap_or(0)
    }

    fn shipment(&self, number: u64) -> Option<Shipment> {
        self.shipments.get(&number).cloned()
    }
}
