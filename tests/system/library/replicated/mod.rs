//! Replicated services: one trait is the state machine, the node and the client.
mod atomic;
mod batches;
mod careless;
mod changes;
mod consistency;
mod contract;
mod effects;
mod exposure;
mod floods;
mod forms;
mod in_force;
mod inspect;
mod key_order;
mod keys;
mod layers;
mod live_guards;
mod overdue;
mod processes;
mod queries;
mod queue;
mod releases;
mod restart;
mod result_alias;
mod runners;
mod safety;
mod same_command;
mod tables;
pub(crate) mod tasks;
mod upgrade;
mod versions;
mod workers;

/// The examples, for the tests of their histories.
#[path = "../../../../examples"]
#[expect(dead_code, reason = "their `main` is not called")]
pub(crate) mod examples {
    mod counter;
    mod jobs;
    mod ledger;
    #[path = "shop/main.rs"]
    pub(crate) mod shop;
}

#[path = "../../../../examples/seats"]
mod seats {
    pub(super) mod first;
    pub(super) mod fourth;
    pub(super) mod mistakes;
    mod names;
    pub(super) mod reworded;
    pub(super) mod second;
    pub(super) mod third;
}

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use traitwire::{CallOptions, Code, Executed, RpcClient, RpcError, RpcResult, Server, ServiceError};
use traitwire_raft::FatalError;
use traitwire_raft::backup::skip_entry;
use traitwire_raft::replicated::Machine;
use traitwire_raft::rsm::{NodeConfig, RawStateMachine};
use traitwire_raft::services::rsm::{Rsm as _, RsmStub};
use traitwire_testkit::wait::{PATIENCE, soon, until};

/// Accounts that never go below zero.
#[traitwire::service(prefix = "bank", replicated)]
trait Bank {
    /// Pays money in.
    fn deposit(&mut self, account: &str, cents: u64) -> u64;

    /// Moves money.
    fn transfer(&mut self, transfer: Transfer) -> Result<u64, BankError>;

    /// Closes an account, and fails without an error type of its own.
    #[rpc(aliases("bank.shut"))]
    fn close(&mut self, account: &str) -> RpcResult<()>;

    /// What an account holds.
    fn balance(&self, account: &str, #[rpc(default = 7)] missing: u64) -> u64;

    /// The accounts that hold more than a sum.
    fn rich(&self, than: u64) -> Vec<String>;
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
struct Transfer {
    from: String,
    to: String,
    cents: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
enum BankError {
    /// The account does not hold that much.
    #[rpc(code = "failed_precondition", not_executed)]
    TooLittle { cents: u64 },
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
struct Accounts(BTreeMap<String, u64>);

impl Bank for Accounts {
    fn deposit(&mut self, account: &str, cents: u64) -> u64 {
        let held = self.0.entry(account.to_owned()).or_default();
        *held += cents;
        *held
    }

    fn transfer(&mut self, Transfer { from, to, cents }: Transfer) -> Result<u64, BankError> {
        let held = self.0.get(&from).copied().unwrap_or_default();
        let left = held.checked_sub(cents).ok_or(BankError::TooLittle { cents: held })?;
        self.0.insert(from, left);
        self.deposit(&to, cents);
        Ok(left)
    }

    fn close(&mut self, account: &str) -> RpcResult<()> {
        match self.0.remove(account) {
            Some(_) => Ok(()),
            None => Err(RpcError::new(Code::NotFound, "there is no such account").not_executed()),
        }
    }

    fn balance(&self, account: &str, missing: u64) -> u64 {
        self.0.get(account).copied().unwrap_or(missing)
    }

    fn rich(&self, than: u64) -> Vec<String> {
        self.0.iter().filter(|(_, cents)| **cents > than).map(|(name, _)| name.clone()).collect()
    }
}

/// Uses every kind of method.
async fn use_bank(bank: BankStub) {
    assert_eq!(bank.deposit("ada", 5).await, Ok(5));
    assert_eq!(bank.deposit("ada", 5).await, Ok(10));
    let transfer = |cents| Transfer { from: "ada".to_owned(), to: "bob".to_owned(), cents };
    assert_eq!(bank.transfer(transfer(4)).await, Ok(6));
    assert_eq!(bank.transfer(transfer(7)).await, Err(BankError::TooLittle { cents: 6 }));
    assert_eq!((bank.balance("bob", 0).await, bank.balance("eve", 3).await), (Ok(4), Ok(3)));
    assert_eq!(bank.rich(5).await, Ok(vec!["ada".to_owned()]));
    assert_eq!(bank.close("ada").await, Ok(()));
    let missing = bank.close("ada").await.unwrap_err();
    assert_eq!((missing.code(), missing.executed()), (Code::NotFound, Executed::No));

    // A key gets its first reply, also a typed error that would not occur again.
    let keyed = |key: &str| bank.with(CallOptions::new().idempotency_key(key));
    for _ in 0..2 {
        assert_eq!(keyed("first").transfer(transfer(1)).await, Err(BankError::TooLittle { cents: 0 }));
        assert_eq!(keyed("second").deposit("ada", 1).await, Ok(1));
    }
    for refused in [keyed("second").close("ada").await, keyed("").close("ada").await] {
        assert_eq!(refused.map_err(|it| (it.code(), it.executed())), Err((Code::InvalidArgument, Executed::No)));
    }
    assert_eq!(keyed("second").balance("ada", 0).await, Ok(1), "queries ignore keys");
    assert_eq!(keyed("third").close("ada").await, Ok(()));

    // What callers without the types see.
    let by_name = async |name: &str, arguments: Value| {
        let reply: RpcResult<Value> = bank.client().try_call(name, &arguments).await;
        reply
    };
    assert_eq!(by_name("bank.rich", json!({"than": 1})).await, Ok(json!(["bob"])));
    let poor = by_name("bank.transfer", json!({"from": "bob", "to": "ada", "cents": 9})).await.unwrap_err();
    assert_eq!((poor.code(), poor.message()), (Code::FailedPrecondition, "The account does not hold that much."));
    let invalid = by_name("bank.deposit", json!({"account": "bob", "cents": -1})).await.unwrap_err();
    assert_eq!((invalid.code(), invalid.executed()), (Code::InvalidArgument, Executed::No), "{invalid}");
    assert!(invalid.message().contains("`cents`"), "{invalid}");
}

#[tokio::test]
async fn a_service_without_a_log_behaves_like_a_replicated_one() {
    use_bank(BankStub::new(RpcClient::in_process(BankServer::local(Accounts::default())))).await;
    let retry = CallOptions::new().header("grpc-previous-rpc-attempts".parse().unwrap(), 1.into());
    let retrying = BankStub::new(BankServer::local(Accounts::default()).client()).with(retry);
    assert_eq!(retrying.deposit("ada", 5).await, Ok(5));
    assert_eq!(retrying.deposit("ada", 5).await.unwrap_err().executed(), Executed::Unknown);
    let folder = tempfile::tempdir().unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let config = NodeConfig::new("bank", 1, folder.path());
    let node = BankReplica::open(&config, Accounts::default()).unwrap();
    tokio::spawn(node.serve(listener, std::future::pending()));
    soon(use_bank(BankStub::cluster([url.clone()]))).await;
    let direct = BankStub::new(RpcClient::new(url, 1));
    assert_eq!(soon(direct.balance("bob", 0)).await, Ok(4), "any HTTP client can call the service");
    let unchecked: RpcResult<u64> = soon(direct.client().try_call("bank.balance", &json!({"account": "eve"}))).await;
    assert_eq!(unchecked, Ok(7));
    node.stop().await;

    // A new process finds the state again.
    let node = BankReplica::open(&config, Accounts::default()).unwrap();
    let client = BankStub::new(RpcClient::in_process(node.services()));
    assert_eq!(soon(client.balance("bob", 0)).await, Ok(4));
    node.stop().await;
}

#[tokio::test]
async fn a_weak_handle_lives_as_long_as_its_node_runs() {
    let folder = tempfile::tempdir().unwrap();
    let node = BankReplica::open(&NodeConfig::new("bank", 1, folder.path()), Accounts::default()).unwrap();
    let weak = std::sync::Arc::downgrade(node.node().rsm());
    drop(node);
    weak.upgrade().expect("the node runs").stop().await;
    until(PATIENCE, "the handle to be freed", async || (weak.strong_count() == 0).then_some(())).await;
}

#[tokio::test]
async fn a_command_runs_once_although_one_copy_is_forwarded() {
    let folder = tempfile::tempdir().unwrap();
    let node = BankReplica::open(&NodeConfig::new("bank", 1, folder.path()), Accounts::default()).unwrap();
    let client = RpcClient::in_process(node.unguarded_services());
    let forwarded = async |ticket: &str| {
        let options = CallOptions::new().header("x-traitwire-ticket".parse().unwrap(), ticket.parse().unwrap());
        soon(BankStub::new(client.with(options)).deposit("ada", 5)).await
    };
    assert_eq!(soon(BankStub::new(client.clone()).deposit("ada", 5)).await, Ok(5));

    let rsm = RsmStub::new(client.clone());
    let session = soon(rsm.open_session()).await.unwrap().session;
    assert_eq!(forwarded(&format!("{session}.1.1")).await, Ok(10));
    assert_eq!(forwarded(&format!("{session}.1.1")).await, Ok(10));
    assert_eq!(forwarded(&format!("{session}.2.1")).await, Ok(15));
    assert_eq!(forwarded(&format!("{session}.3.3")).await, Ok(20));
    for late in [format!("{session}.1.1"), "7.1.1".to_owned()] {
        let error = forwarded(&late).await.unwrap_err();
        assert_eq!((error.message(), error.executed()), ("the session has ended: open a new one", Executed::No));
    }
    assert_eq!(soon(BankStub::new(client.clone()).balance("ada", 0)).await, Ok(20));
    for malformed in ["", "1.2", "1.2.3.4", "1.2.x"] {
        let error = forwarded(malformed).await.unwrap_err();
        assert_eq!((error.code(), error.executed()), (Code::InvalidArgument, Executed::No), "{malformed}");
    }
    node.stop().await;
}

/// A later version of a service must read what the log holds, and never guesses.
#[test]
fn entries_that_cannot_be_read_are_refused_by_name() {
    type Log = Machine<BankCalls<Accounts>>;
    let call = |method: &str, arguments: Value| json!({ method: arguments }).to_string();
    let refused = |command: String| Log::check_command(&command).unwrap_err().0;
    assert!(refused(call("bank.mint", json!({}))).contains("there is no method `bank.mint`"));
    assert!(refused(call("bank.deposit", json!({"account": "a"}))).contains("missing field `cents`"));
    assert!(refused(call("bank.balance", json!({"account": "a"}))).contains("is a query"));
    assert!(refused("7".to_owned()).contains("this is not a call"));
    assert_eq!(
        Log::check_command(&call("bank.shut", json!({"account": "a"}))),
        Ok(Some("bank.close")),
        "an alias reaches the method"
    );
    assert_eq!(BANK_SERVICE.methods.iter().filter(|method| method.is_read_only()).count(), 2);
    assert_eq!(BankServer::local(Accounts::default()).services().len(), 1);
}

/// Notes, and mistakes that a version can have.
#[traitwire::service(prefix = "notes", replicated)]
trait Notes {
    /// Panics if the text is empty.
    fn write(&mut self, text: &str) -> usize;
    fn count(&self) -> usize;
}

/// A later version.
mod later {
    #[traitwire::service(prefix = "notes", replicated)]
    pub(super) trait Notes {
        fn write(&mut self, text: &str) -> usize;
        fn clear(&mut self) -> usize;
        fn count(&self) -> usize;
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Texts(Vec<String>);

impl Notes for Texts {
    fn write(&mut self, text: &str) -> usize {
        assert!(!text.is_empty(), "a note without a text");
        self.0.push(text.to_owned());
        self.0.len()
    }

    fn count(&self) -> usize {
        self.0.len()
    }
}

impl later::Notes for Texts {
    fn write(&mut self, text: &str) -> usize {
        Notes::write(self, text)
    }

    fn clear(&mut self) -> usize {
        std::mem::take(&mut self.0).len()
    }

    fn count(&self) -> usize {
        Notes::count(self)
    }
}

#[tokio::test]
async fn a_command_that_panics_is_void_on_a_single_node() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("notes", 1, folder.path());
    for count in [1, 2] {
        let node = NotesReplica::open(&config, Texts::default()).unwrap();
        let notes = NotesStub::new(RpcClient::in_process(node.services()));
        assert_eq!(soon(notes.write("a")).await, Ok(count));
        let void = soon(notes.write("")).await.unwrap_err();
        assert_eq!((void.code(), void.executed()), (Code::Internal, Executed::No), "{void}");
        assert_eq!(soon(notes.count()).await, Ok(count));
        node.stop().await;
    }
}

#[tokio::test]
async fn an_entry_that_no_program_can_run_ends_the_node_until_it_is_passed_over() {
    for (entry, said) in [
        (r#"{"format":8,"something":"new"}"#, "format 8, and this binary reads up to format 7"),
        (r#"{"format":2,"term":2,"at":0,"decision":"new"}"#, "unknown variant `new`"),
        (r#"{"id":1,"action":"new"}"#, "unknown variant `new`"),
        (r#"{"id":1,"action":"open_session","caller":"ada"}"#, "the field `caller`"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let config = NodeConfig::new("notes", 1, folder.path());
        let open = || {
            let node = NotesReplica::open(&config, Texts::default()).unwrap();
            let notes = NotesStub::new(RpcClient::in_process(node.services()));
            (node, notes)
        };
        let (node, notes) = open();
        assert_eq!(soon(notes.write("a")).await, Ok(1));
        let command = traitwire_raft_core::services::raft::Command::from_json(entry.to_owned()).unwrap();
        let (index, _) = node.node().rsm().raft().submit(command).await.unwrap();
        let failed = soon(node.node().failed()).await;
        assert!(
            matches!(&failed, FatalError::Command { index: at, reason } if *at == index && reason.contains(said)),
            "{failed}"
        );
        drop((node, notes));

        // The entry is in the log, so a restart does not help.
        let (node, notes) = open();
        assert_eq!(soon(node.node().failed()).await.to_string(), failed.to_string());
        drop((node, notes));

        assert!(skip_entry(folder.path(), index + 1_000).is_err(), "there is no such entry");
        assert!(skip_entry(folder.path(), 3).is_err(), "the versions of the cluster are not a command");
        assert_eq!(skip_entry(folder.path(), index).unwrap(), entry);
        let (node, notes) = open();
        assert_eq!(soon(notes.write("b")).await, Ok(2), "nothing else is lost");
        node.stop().await;
    }
}

#[tokio::test]
async fn a_version_that_cannot_read_an_entry_ends_and_loses_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("notes", 1, folder.path());
    let open_later = || {
        let node = later::NotesReplica::open(&config, Texts::default()).unwrap();
        let notes = later::NotesStub::new(RpcClient::in_process(node.services()));
        (node, notes)
    };
    let (node, notes) = open_later();
    assert_eq!(soon(notes.write("a")).await, Ok(1));
    assert_eq!(soon(notes.clear()).await, Ok(1));
    assert_eq!(soon(notes.write("b")).await, Ok(1));
    node.stop().await;
    drop((node, notes));

    let node = NotesReplica::open(&config, Texts::default()).unwrap();
    let failed = soon(node.node().failed()).await;
    let FatalError::Command { index, .. } = &failed else { panic!("{failed}") };
    let message = failed.to_string();
    assert!(message.contains(&format!("index {index}")) && message.contains("`notes.clear`"), "{message}");
    node.stop().await;
    drop(node);

    let (node, notes) = open_later();
    assert_eq!(soon(notes.count()).await, Ok(1));
    node.stop().await;
}
