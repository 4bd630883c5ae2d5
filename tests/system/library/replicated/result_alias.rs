//! An `atomic` service whose commands return `Result` under another name.

use std::panic::{AssertUnwindSafe, catch_unwind};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire_raft::replicated::{assert_history_holds, check};
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::table::Table;
use traitwire_testkit::wait::soon;

use super::versions::open;

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Short;

type BankResult<T> = Result<T, Short>;

/// Nothing in this name tells of a `Result`.
type Outcome = BankResult<u64>;

#[traitwire::service(prefix = "bank", replicated, atomic)]
trait Bank {
    #[rpc(err_is_reply)]
    fn transfer(&mut self, cents: u8) -> BankResult<()>;
    #[rpc(err_is_reply)]
    fn withdraw(&mut self, cents: u8) -> Outcome;
    fn total(&self) -> u64;
}

/// The sender starts with 100 cents.
#[derive(Default, Serialize, Deserialize)]
struct Accounts {
    spent: u64,
    received: Table<u8, u64>,
}

impl Bank for Accounts {
    fn transfer(&mut self, cents: u8) -> BankResult<()> {
        *self.received.entry(0).or_default() += u64::from(cents);
        if self.spent + u64::from(cents) > 100 {
            return Err(Short);
        }
        self.spent += u64::from(cents);
        Ok(())
    }

    fn withdraw(&mut self, cents: u8) -> Outcome {
        self.transfer(cents)?;
        Ok(100 - self.spent)
    }

    fn total(&self) -> u64 {
        100 - self.spent + self.received.get(&0).unwrap_or(0)
    }
}

#[tokio::test]
async fn a_refused_transfer_is_undone_and_stays_a_reply() {
    let server = BankServer::local(Accounts::default());
    let bank = BankStub::new(server.client());
    assert_eq!(bank.transfer(30).await, Ok(Ok(())));
    assert_eq!(bank.transfer(200).await, Ok(Err(Short)));
    assert_eq!(bank.withdraw(200).await, Ok(Err(Short)));
    assert_eq!(bank.withdraw(30).await, Ok(Ok(40)));
    assert_eq!(bank.total().await, Ok(100));
}

/// The frozen programs of 0.1.5 test the rule of earlier versions.
#[tokio::test]
async fn a_node_undoes_it_also_in_a_replay() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("bank", 1, folder.path());
    for _restart in 0..2 {
        let (node, client) = open::<BankCalls<Accounts>>(&config);
        let bank = BankStub::new(client);
        assert_eq!(soon(bank.transfer(200)).await, Ok(Err(Short)));
        assert_eq!(soon(bank.total()).await, Ok(100));
        node.stop().await;
    }
}

#[test]
fn a_history_runs_by_the_version_that_it_names() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bank-1.jsonl");
    let calls = async |client| assert_eq!(BankStub::new(client).transfer(200).await, Ok(Err(Short)));
    assert_history_holds::<BankCalls<Accounts>>("tests/history/bank", Accounts::default, calls);
    let recorded = std::fs::read_to_string("tests/history/bank/bank-1.jsonl").unwrap();
    assert!(recorded.contains("\"rsm\":7"), "{recorded}");

    for (header, problem) in [("\"rsm\":6", "bank.transfer"), ("\"rsm\":99", "upgrade Traitwire")] {
        std::fs::write(&path, recorded.replace("\"rsm\":7", header)).unwrap();
        let test = || assert_history_holds::<BankCalls<Accounts>>(folder.path(), Accounts::default, calls);
        let message = *catch_unwind(AssertUnwindSafe(test)).unwrap_err().downcast::<String>().unwrap();
        assert!(message.contains(problem), "{header}: {message}");
    }
}

#[allow(deprecated, reason = "the alias is on purpose")]
mod unconfirmed {
    use super::{Accounts, Bank as _, BankResult};

    #[traitwire::service(prefix = "till", replicated, atomic)]
    pub(super) trait Till {
        fn pay(&mut self, cents: u8) -> BankResult<()>;
    }

    impl Till for Accounts {
        fn pay(&mut self, cents: u8) -> BankResult<()> {
            self.transfer(cents)
        }
    }
}

#[test]
fn check_notes_an_alias_unless_it_is_meant() {
    let summary = check::<unconfirmed::TillCalls<Accounts>>(Accounts::default).calls(20).run();
    assert!(matches!(summary.notes(), [note] if note.starts_with("`till.pay` returns an alias")), "{summary:?}");
    assert_eq!(check::<BankCalls<Accounts>>(Accounts::default).calls(20).run().notes(), [""; 0]);
}
