//! Calls to the example `ledger`, which has one tenant here.

use std::fmt::Display;

use serde_json::json;

use crate::common::http_client;
use crate::common::machines::Machines;

/// The money that each account begins with.
pub(crate) const CENTS: u64 = 1_000_000;

const ACCOUNTS_PER_CALL: u64 = 5_000;

/// A client of the node that was the leader when it connected.
pub(crate) struct Ledger {
    client: reqwest::Client,
    url: String,
}

impl Ledger {
    pub(crate) async fn connect(machines: &Machines) -> Self {
        Self { client: http_client(), url: machines.url(machines.leader().await) }
    }

    /// Sends JSON, and returns that of the reply. The call must succeed.
    pub(crate) async fn call(&self, method: &str, arguments: impl Display) -> String {
        let request = self.client.post(format!("{}/{method}", self.url)).header("content-type", "application/json");
        let response = request.body(arguments.to_string()).send().await.unwrap();
        let status = response.status();
        let reply = response.text().await.unwrap();
        assert!(status.is_success(), "{reply}");
        reply
    }
}

/// Opens this many accounts, which are numbered from 1.
pub(crate) async fn open_accounts(machines: &Machines, accounts: u64) {
    let ledger = Ledger::connect(machines).await;
    ledger.call("ledger.add_tenant", json!({ "tenant": "acme" })).await;
    for _ in 0..accounts.div_ceil(ACCOUNTS_PER_CALL) {
        ledger.call("ledger.open", json!({ "tenant": "acme", "accounts": ACCOUNTS_PER_CALL, "cents": CENTS })).await;
    }
    machines.settled().await;
}

/// The arguments of a transfer of one cent between two random accounts.
pub(crate) fn random_transfer(accounts: u64) -> String {
    let from = fastrand::u64(1..=accounts);
    let to = fastrand::u64(1..=accounts);
    format!(r#"{{"tenant":"acme","from":{from},"to":{to},"cents":1}}"#)
}
