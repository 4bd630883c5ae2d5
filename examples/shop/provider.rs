//! A stand-in for a payment provider and its mail service. `shop provider` runs it, with its books in memory.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::sync::Mutex;
use traitwire::{RpcError, RpcResult, ServiceError};

/// It declines a charge above this.
const LIMIT_CENTS: u64 = 50_000;

/// As at real providers, each call has an idempotency key, and a copy gets the first answer.
#[traitwire::service(prefix = "provider", validate)]
pub(crate) trait Provider: Send + Sync {
    /// Charges a customer's card.
    async fn charge(
        &self,
        #[schemars(length(max = 64))] key: String,
        #[schemars(length(max = 200))] customer: String,
        cents: u64,
    ) -> Result<Payment, ChargeError>;

    /// The payment with this key. If there is none, there never will be: a charge that is still on its way is declined.
    async fn settle(&self, #[schemars(length(max = 64))] key: String) -> RpcResult<Option<Payment>>;

    /// Sends a mail.
    async fn mail(
        &self,
        #[schemars(length(max = 64))] key: String,
        #[schemars(length(max = 200))] to: String,
        #[schemars(length(max = 10_000))] text: String,
    ) -> RpcResult<()>;
}

/// The provider's record of a charge.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Payment {
    pub(crate) reference: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum ChargeError {
    /// The card is declined.
    #[rpc(code = "failed_precondition")]
    Declined,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default)]
pub(crate) struct StandIn {
    /// What was charged under each key. `None` if that was declined, or settled first.
    pub(crate) charges: Mutex<BTreeMap<String, Option<u64>>>,
    pub(crate) mails: Mutex<BTreeMap<String, String>>,
}

fn payment(key: &str) -> Payment {
    Payment { reference: format!("pay-{key}") }
}

#[traitwire::service]
impl Provider for StandIn {
    async fn charge(&self, key: String, customer: String, cents: u64) -> Result<Payment, ChargeError> {
        let charged = *self.charges.lock().entry(key.clone()).or_insert_with(|| {
            tracing::info!(key, customer, cents, "a charge");
            (cents <= LIMIT_CENTS).then_some(cents)
        });
        if charged.is_some() { Ok(payment(&key)) } else { Err(ChargeError::Declined) }
    }

    async fn settle(&self, key: String) -> RpcResult<Option<Payment>> {
        let charged = *self.charges.lock().entry(key.clone()).or_insert(None);
        Ok(charged.map(|_| payment(&key)))
    }

    async fn mail(&self, key: String, to: String, text: String) -> RpcResult<()> {
        self.mails.lock().entry(key).or_insert_with(|| {
            tracing::info!(to, text, "a mail");
            text
        });
        Ok(())
    }
}
