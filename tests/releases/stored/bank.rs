//! What ff563c3d has written for an `atomic` service whose command returns an alias of `Result`.
//!
//! The release takes the alias for a plain value. Its `Err` is the successful reply `{"Err":..}`, and keeps the changes
//! of the command. Callers have seen those balances, so the log and the history must always lead to them.
#![allow(deprecated, reason = "the macro warns of the alias")]

use std::collections::BTreeMap;
use std::path::Path;

use traitwire::{Code, RpcClient, RpcError, RpcResult};
use traitwire_raft::replicated::assert_history_holds;
use traitwire_raft::table::Table;

use super::{caught_up, config, patient, stored, unpack};

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
enum BankError {
    Overdrawn { missing: u64 },
}

type BankResult<T> = Result<T, BankError>;

#[traitwire::service(prefix = "bank", replicated, atomic)]
trait Bank {
    fn deposit(&mut self, account: String, cents: u64) -> u64;

    /// Credits the receiver, and only then looks at the balance of the sender.
    fn transfer(&mut self, from: String, to: String, cents: u64) -> BankResult<()>;

    /// Does the same without the alias, so the release undoes it if it fails.
    fn wire(&mut self, from: String, to: String, cents: u64) -> RpcResult<()>;

    /// This is a command, so that a history records its reply.
    fn audit(&mut self) -> Audit;
}

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct Audit {
    balances: BTreeMap<String, u64>,
    attempts: u64,
}

/// It has rows and a plain field, because a node undoes them in different ways.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Accounts {
    balances: Table<String, u64>,
    attempts: u64,
}

impl Bank for Accounts {
    fn deposit(&mut self, account: String, cents: u64) -> u64 {
        let balance = self.balances.get(&account).unwrap_or(0) + cents;
        self.balances.insert(account, balance);
        balance
    }

    fn transfer(&mut self, from: String, to: String, cents: u64) -> BankResult<()> {
        self.attempts += 1;
        self.deposit(to, cents);
        let balance = self.balances.get(&from).unwrap_or(0);
        if balance < cents {
            return Err(BankError::Overdrawn { missing: cents - balance });
        }
        self.balances.insert(from, balance - cents);
        Ok(())
    }

    fn wire(&mut self, from: String, to: String, cents: u64) -> RpcResult<()> {
        self.transfer(from, to, cents).map_err(|_| RpcError::new(Code::FailedPrecondition, "the account is overdrawn"))
    }

    fn audit(&mut self) -> Audit {
        Audit { balances: self.balances.iter().collect(), attempts: self.attempts }
    }
}

/// What the release has made of [`make_calls`]. Bob has 30 + 500 cents, and Cy has the 1,000 of a refused transfer.
/// The wire of 9,000 has left nothing, not even an attempt.
fn audit_of_the_release() -> Audit {
    let balances = [("ada", 70), ("bob", 530), ("cy", 1_000)];
    Audit { balances: balances.map(|(account, cents)| (account.to_owned(), cents)).into(), attempts: 3 }
}

/// No call depends on whether an earlier one was undone.
async fn make_calls(bank: &BankStub) -> Audit {
    assert_eq!(bank.deposit("ada".to_owned(), 100).await, Ok(100));
    assert_eq!(bank.transfer("ada".to_owned(), "bob".to_owned(), 30).await, Ok(Ok(())));
    let refused = bank.transfer("ada".to_owned(), "bob".to_owned(), 500).await;
    assert_eq!(refused, Ok(Err(BankError::Overdrawn { missing: 430 })));
    let undone = bank.wire("ada".to_owned(), "bob".to_owned(), 9_000).await;
    assert_eq!(undone.unwrap_err().code(), Code::FailedPrecondition);
    transfer_with_key(bank).await;
    bank.audit().await.unwrap()
}

async fn transfer_with_key(bank: &BankStub) {
    let once = bank.with(patient().idempotency_key("rent"));
    let refused = once.transfer("ada".to_owned(), "cy".to_owned(), 1_000).await;
    assert_eq!(refused, Ok(Err(BankError::Overdrawn { missing: 930 })));
}

#[tokio::test]
async fn a_log_keeps_the_changes_of_refused_transfers() {
    let data = unpack(&stored("ff563c3d"), "bank").await;
    // The second start finds what today's code has added to the directory.
    for _ in 0..2 {
        let replica = open(data.path()).await;
        let bank = connect(&replica);
        assert_eq!(bank.audit().await, Ok(audit_of_the_release()));
        // The key has the stored reply, so this runs nothing.
        transfer_with_key(&bank).await;
        assert_eq!(bank.audit().await, Ok(audit_of_the_release()));
        replica.stop().await;
    }
}

/// The release has not noted in this file that the service is atomic: it does so only if the service has further
/// options, such as a `version`, a `state` or timers.
#[test]
fn a_history_keeps_the_changes_of_refused_transfers() {
    let directory = stored("ff563c3d").join("bank-history");
    assert_history_holds::<BankCalls<Accounts>>(&directory, Accounts::default, async |client| {
        make_calls(&BankStub::new(client)).await;
    });

    // The replay above has given each recorded reply, and so these balances.
    let history = std::fs::read_to_string(directory.join("bank-1.jsonl")).unwrap();
    let line = history.lines().find(|line| line.contains("bank.audit")).unwrap();
    let line: serde_json::Value = serde_json::from_str(line).unwrap();
    let reply: BTreeMap<String, Audit> = serde_json::from_str(line["command"]["reply"].as_str().unwrap()).unwrap();
    assert_eq!(reply["bank.audit"], audit_of_the_release());
}

/// Opens a node, and waits until it leads with its newest versions.
async fn open(data: &Path) -> BankReplica<Accounts> {
    let replica = BankReplica::open(&config("bank", data), Accounts::default()).unwrap();
    caught_up(&replica).await;
    replica
}

fn connect(replica: &BankReplica<Accounts>) -> BankStub {
    BankStub::new(RpcClient::in_process(replica.services())).with(patient())
}
