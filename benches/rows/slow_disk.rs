//! Tables that exceed their cache, on a disk that is as slow as a network volume, beside PostgreSQL on the same disk.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::beside_postgres::{CONNECTIONS, Operation, read, take_turns, update};
use crate::cluster::{Build, start_on, suspend, used_by};
use crate::common::machines::{Machines, Program};
use crate::common::slow_disk::SlowDisk;
use crate::connections::JsonCaller;
use crate::cost::measure;
use crate::ledger::{CENTS, open_accounts, random_transfer};
use crate::postgres::{self, Machine, Postgres};
use crate::updates::fill;

/// Under this `ulimit -d`, the cache of a node's tables has [`CACHE_MIB`].
const MEMORY_BYTES: u64 = 320 << 20;
const CACHE_MIB: u64 = 16;

/// Either table is several times that cache.
const JOBS: u64 = 1_000_000;
const ACCOUNTS: u64 = 4_000_000;

const READ_TIME: Duration = Duration::from_millis(1);

/// That of a disk in trouble, and how long the trouble lasts.
const LONG_READ_TIME: Duration = Duration::from_millis(20);
const TROUBLE_TIME: Duration = Duration::from_secs(60);

pub(crate) async fn compare() {
    let Some(programs) = postgres::programs() else { return };
    let disk = Arc::new(SlowDisk::new().await);
    let machine = || Machine { cache_mib: CACHE_MIB, disk: Some(disk.clone()) };

    let mut clusters = Vec::new();
    for build in Build::all() {
        let machines = start_on(small_machines(build.rows, &disk).await, &[]).await;
        fill(&machines, JOBS).await;
        suspend(&machines).await;
        clusters.push((build.name, machines));
    }
    let postgres = Postgres::start(programs.clone(), machine(), &postgres::jobs(JOBS)).await;
    disk.set_delay(READ_TIME);
    take_turns("a slow disk", clusters, postgres, &[read(JOBS), update(JOBS)]).await;

    disk.set_delay(Duration::ZERO);
    let mut clusters = Vec::new();
    for build in Build::all() {
        let machines = start_on(small_machines(build.ledger, &disk).await, &[]).await;
        open_accounts(&machines, ACCOUNTS).await;
        suspend(&machines).await;
        clusters.push((build.name, machines));
    }
    let postgres = Postgres::start(programs, machine(), &accounts()).await;
    disk.set_delay(READ_TIME);
    take_turns("a slow disk", clusters, postgres, &[transfer()]).await;
}

/// Half of the callers update rows, and the others read them, at nodes with the default election timeout.
pub(crate) async fn count_elections() {
    let disk = Arc::new(SlowDisk::new().await);
    let machines = small_machines(Build::own().rows, &disk).await.with_default_election_timeout();
    let machines = start_on(machines, &[]).await;
    fill(&machines, JOBS).await;
    let leader = machines.leader().await;
    let url = machines.url(leader);
    let term_before = machines.status_of(leader).await.term;

    let operations = [update(JOBS), read(JOBS)];
    let open = |operation: &Operation| JsonCaller::open(&url, operation.method, operation.arguments.clone());
    let callers = join_all(operations.iter().cycle().take(CONNECTIONS).map(open)).await;
    disk.set_delay(LONG_READ_TIME);
    let cost = measure(callers, TROUBLE_TIME, || used_by(&machines, &machines.ids())).await;
    let elections = machines.status_of(leader).await.term - term_before;
    println!("| {LONG_READ_TIME:?} for a read, calls a second | {:.0} |", cost.per_second);
    println!("| {LONG_READ_TIME:?} for a read, elections in {TROUBLE_TIME:?} | {elections} |");
}

async fn small_machines(binary: PathBuf, disk: &Arc<SlowDisk>) -> Machines {
    Machines::with_program(3, Program::OnSlowDisk(binary, MEMORY_BYTES, disk.clone())).await
}

/// The statements that open the accounts in PostgreSQL.
fn accounts() -> Vec<String> {
    vec![
        "CREATE TABLE accounts (tenant text, number bigint, cents bigint NOT NULL CHECK (cents >= 0))".to_owned(),
        format!("INSERT INTO accounts SELECT 'acme', number, {CENTS} FROM generate_series(1, {ACCOUNTS}) AS number"),
        "ALTER TABLE accounts ADD PRIMARY KEY (tenant, number)".to_owned(),
    ]
}

/// Moves a cent between two random accounts. PostgreSQL does it in one statement, which is its quickest way.
fn transfer() -> Operation {
    let arguments = || random_transfer(ACCOUNTS);
    let script = format!(
        "\\set from random(1, {ACCOUNTS})\n\\set to random(1, {ACCOUNTS})\n\
         UPDATE accounts SET cents = cents + CASE number WHEN :from THEN -1 ELSE 1 END \
         WHERE tenant = 'acme' AND number IN (:from, :to)"
    );
    Operation { name: "transfer", method: "ledger.transfer", arguments: Arc::new(arguments), script }
}
