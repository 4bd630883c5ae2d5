//! The example `ledger` on a disk with slow reads. The tests count which threads read, and time nothing.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use traitwire::{RpcClient, RpcError, ServiceError};

use super::tables::find;
use crate::common::machines::{Machines, PATIENCE, Program, binary};
use crate::common::process::{Process, new_command};
use crate::common::slow_disk::SlowDisk;
use crate::common::wait::{until, within};
use crate::common::{exit, http_client};

#[traitwire::service(prefix = "ledger", replicated)]
trait Ledger {
    #[rpc(idempotent)]
    fn add_tenant(&mut self, tenant: String) -> Result<(), LedgerError>;
    fn open(&mut self, tenant: String, accounts: u16, cents: u32) -> Result<u64, LedgerError>;
    fn transfer(&mut self, tenant: String, from: u64, to: u64, cents: u64) -> Result<(), LedgerError>;
    fn balance(&self, tenant: String, account: u64) -> Result<u64, LedgerError>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum LedgerError {
    #[rpc(transparent)]
    Call(RpcError),
}

/// Each tenant has this many accounts. With its long name, they fill a few blocks.
const ACCOUNTS: u16 = 100;
const TENANTS: u64 = 300;
const CENTS: u32 = 1_000;

const CALLERS: usize = 32;
const READ_TIME: Duration = Duration::from_millis(5);

/// Tenants differ in their first bytes, so that their names do not compress, and no two share a block.
fn tenant(number: u64) -> String {
    format!("{number:-<60}")
}

fn first_account(tenant: u64) -> u64 {
    tenant * u64::from(ACCOUNTS) + 1
}

struct Bank {
    machines: Machines,
    disk: Arc<SlowDisk>,
}

impl Bank {
    /// Three nodes whose rows are all in files, and in no cache.
    async fn open() -> Self {
        let disk = Arc::new(SlowDisk::new().await);
        let program = Program::OnSlowDisk(binary("ledger"), 1 << 30, disk.clone());
        let mut machines = Machines::with_program(3, program).await;
        machines.start_all(&["--snapshot-log-bytes=10000", "--snapshot-ratio=0"]).await;
        machines.settled().await;
        let ledger = LedgerStub::cluster(machines.urls());
        for number in 0..TENANTS {
            ledger.add_tenant(tenant(number)).await.unwrap();
            ledger.open(tenant(number), ACCOUNTS, CENTS).await.unwrap();
        }
        let filled = machines.settled().await[0].applied_index;
        until(PATIENCE, "a checkpoint with all rows", async || {
            ledger.add_tenant(tenant(0)).await.unwrap();
            machines.settled().await.iter().all(|status| status.snapshot_index > filled).then_some(())
        })
        .await;
        let mut bank = Self { machines, disk };
        bank.restart().await;
        bank
    }

    /// From here on, the nodes take no checkpoint.
    async fn restart(&mut self) {
        self.machines.kill_all().await;
        self.disk.set_delay(READ_TIME);
        self.machines.start_all(&[]).await;
        self.machines.settled().await;
    }

    /// Makes a call for each tenant, and checks that the threads of consensus do at most a fifth of the reads.
    async fn for_each_tenant(&self, call: impl AsyncFn(u64)) {
        self.disk.set_delay(READ_TIME);
        stream::iter(0..TENANTS).for_each_concurrent(CALLERS, |number| call(number)).await;
        self.machines.settled().await;
        let reads = self.disk.reads();
        assert!(reads.all >= TENANTS / 2 && reads.of_main_threads <= reads.all / 5, "{reads:?}");
        assert!(reads.most_at_once > 1, "{reads:?}");
    }

    /// A command of an operator, who works in `directory` on the same disk. `line` has its arguments.
    fn command(&self, directory: &Path, line: &str) -> Command {
        let mut command = new_command(binary("ledger"));
        command.args(line.split(' ')).current_dir(directory).kill_on_drop(true);
        command.env("LEDGER_ENDPOINTS", self.machines.urls().join(",")).envs(self.disk.variables());
        command
    }

    /// Runs such a command, which must succeed, and returns its output.
    async fn output_of(&self, directory: &Path, line: &str) -> String {
        let output = within(2 * PATIENCE, line, self.command(directory, line).output()).await.unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    async fn counter(&self, id: u64, name: &str) -> f64 {
        let metrics = http_client().get(format!("{}/metrics", self.machines.url(id))).send().await.unwrap();
        let metrics = metrics.text().await.unwrap();
        let prefix = format!("traitwire_server_{name}_total ");
        metrics.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_queries_and_replays_have_their_rows_read_ahead() {
    let mut bank = Bank::open().await;

    // One request for each query, and then the batches of a cluster client.
    let leader = bank.machines.leader().await;
    let alone = LedgerStub::new(RpcClient::builder(bank.machines.url(leader)).build());
    let in_batches = LedgerStub::cluster(bank.machines.urls());
    for ledger in [&alone, &in_batches] {
        bank.for_each_tenant(async |number| {
            assert_eq!(ledger.balance(tenant(number), first_account(number)).await.unwrap(), u64::from(CENTS));
        })
        .await;
        bank.restart().await;
    }

    bank.for_each_tenant(async |number| {
        let from = first_account(number);
        in_batches.transfer(tenant(number), from, from + 50, number).await.unwrap();
    })
    .await;
    for id in bank.machines.ids() {
        assert!(bank.counter(id, "table_wait_seconds").await >= READ_TIME.as_secs_f64());
        assert!(bank.counter(id, "table_blocking_read_seconds").await >= READ_TIME.as_secs_f64());
    }

    bank.restart().await;
    for id in bank.machines.ids() {
        let rows = bank.counter(id, "table_rows_read_ahead").await;
        assert!(rows >= TENANTS as f64, "node {id} has read {rows} rows ahead in its replay");
    }
    for number in 0..TENANTS {
        let balance = async |account| in_batches.balance(tenant(number), account).await.unwrap();
        assert_eq!(balance(first_account(number)).await, u64::from(CENTS) - number);
        assert_eq!(balance(first_account(number) + 50).await, u64::from(CENTS) + number);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_calls_of_an_archive_have_their_rows_read_ahead() {
    let mut bank = Bank::open().await;
    bank.disk.set_delay(Duration::ZERO);
    let ledger = LedgerStub::cluster(bank.machines.urls());
    // The rows of a smaller backup would stay in memory.
    for number in 0..TENANTS {
        ledger.open(tenant(number), ACCOUNTS, CENTS).await.unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    std::fs::create_dir(directory.join("archive")).unwrap();
    let mut archiver = Process::start(&mut bank.command(directory, "backup --follow --out archive")).unwrap();
    archiver.logged(&["saved revision"]).await;
    for number in 0..TENANTS {
        let from = first_account(number);
        ledger.transfer(tenant(number), from, from + 50, number).await.unwrap();
    }
    archiver.signal("TERM").await;
    assert_eq!(archiver.exited().await.code(), Some(exit::SUCCESS));
    let live = bank.output_of(directory, "state export").await;
    // Their reads would count too.
    bank.machines.kill_all().await;

    let read_ahead = async |line| {
        bank.disk.set_delay(READ_TIME);
        let output = bank.output_of(directory, line).await;
        let reads = bank.disk.reads();
        assert!(reads.most_at_once > 2, "{line}: {reads:?}");
        output
    };
    read_ahead("replay archive").await;
    read_ahead("restore archive --rerun --data again").await;
    assert_eq!(std::fs::read_to_string(directory.join("rerun-changes.jsonl")).unwrap(), "");
    let restored = read_ahead("state export --from archive").await;
    // The first line and the last one name the moment.
    let rows = |export: &str| export.lines().filter(|line| line.contains(r#""table":"#)).collect::<Vec<_>>().join("\n");
    assert!(!rows(&live).is_empty() && rows(&restored) == rows(&live), "the archive has other rows than the cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_row_that_was_read_ahead_gives_no_answer_and_is_reported() {
    let bank = Bank::open().await;
    let leader = bank.machines.leader().await;
    let ledger = LedgerStub::new(RpcClient::builder(bank.machines.url(leader)).build());
    for number in 0..20 {
        ledger.balance(tenant(number), first_account(number)).await.unwrap();
    }
    for path in find(&bank.machines.data(leader), &["tables-", "tables", ""]) {
        let file = std::fs::File::options().write(true).open(path).unwrap();
        let zeros = vec![0; file.metadata().unwrap().len() as usize];
        std::os::unix::fs::FileExt::write_all_at(&file, &zeros, 0).unwrap();
    }

    // A node that has noticed the damage asks the new leader, so either answer is right. A wrong balance is not.
    let number = TENANTS / 2;
    let request = serde_json::json!({ "tenant": tenant(number), "account": first_account(number) });
    let response = http_client().post(format!("{}/ledger.balance", bank.machines.url(leader))).json(&request).send();
    if let Ok(response) = response.await {
        let status = response.status().as_u16();
        let body = response.text().await.unwrap();
        assert!(status == 503 || body == CENTS.to_string(), "{status}: {body}");
    }
    let mut machines = bank.machines;
    let (_code, log) = machines.exited(leader).await;
    assert!(log.contains("its rows cannot be read"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_is_far_slower_than_the_others_hands_over() {
    let mut bank = Bank::open().await;
    bank.disk.set_delay(Duration::ZERO);
    let slow = bank.machines.leader().await;
    let own_disk = Arc::new(SlowDisk::new().await);
    bank.machines.program = Program::OnSlowDisk(binary("ledger"), 1 << 30, own_disk.clone());
    bank.machines.kill(slow).await;
    bank.machines.start(slow, &[]).await;
    bank.machines.settled().await;
    let directory = tempfile::tempdir().unwrap();
    bank.output_of(directory.path(), &format!("member transfer {slow}")).await;

    let ledger = LedgerStub::cluster(bank.machines.urls());
    let transfer = async |number| {
        let from = first_account(number);
        // Some meet the change of the leader.
        let _ = ledger.transfer(tenant(number), from, from + 50, 1).await;
    };
    // The node learns which rows to read ahead. Otherwise it would block on them, and be replaced for its silence.
    own_disk.set_delay(READ_TIME);
    stream::iter(0..TENANTS / 4).for_each(transfer).await;
    own_disk.set_delay(Duration::from_millis(400));
    let transfers = stream::iter((TENANTS / 4..TENANTS).cycle()).for_each_concurrent(2, transfer);
    let node = bank.machines.process(slow);
    tokio::select! {
        () = transfers => unreachable!("they go on"),
        _ = node.logged(&["hands the leadership over, because its disk takes"]) => {}
    }
    own_disk.set_delay(Duration::ZERO);
    until(PATIENCE, "another leader", async || (bank.machines.leader().await != slow).then_some(())).await;
}
