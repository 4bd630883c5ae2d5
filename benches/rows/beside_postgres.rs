//! Inserts, updates and reads by key, in a `Table` and in PostgreSQL. Each caller has its own connection to the leader.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::callers::{TASK_BYTES, rounds};
use crate::cluster::{self, Build, resume, suspend, used_by};
use crate::common::machines::Machines;
use crate::connections::{Arguments, JsonCaller};
use crate::cost::{Cost, Runs, WARM_UP, measure};
use crate::postgres::{self, Machine, Postgres};
use crate::updates::{filled, for_each_file};

pub(crate) const CONNECTIONS: usize = 64;
const RUN: Duration = Duration::from_secs(5);

/// A table of this size fits into the caches of both systems.
const FEW_ROWS: u64 = 100_000;

/// The cache of a node's tables, unless its memory is short.
const USUAL_MACHINE: Machine = Machine { cache_mib: 256, disk: None };

/// One operation, as each system is asked for it.
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    pub(crate) method: &'static str,
    pub(crate) arguments: Arguments,
    pub(crate) script: String,
}

fn insert(method: &'static str) -> Operation {
    let task = "v".repeat(TASK_BYTES);
    let script = format!("INSERT INTO jobs (task) VALUES ('{task}') RETURNING number");
    Operation { name: "insert", method, arguments: Arc::new(move || format!(r#"{{"task":"{task}"}}"#)), script }
}

/// An operation on a random one of the first rows.
fn by_key(name: &'static str, method: &'static str, statement: &str, rows: u64) -> Operation {
    let script = format!("\\set number random(0, {rows} - 1)\n{statement}");
    Operation {
        name,
        method,
        arguments: Arc::new(move || format!(r#"{{"number":{}}}"#, fastrand::u64(..rows))),
        script,
    }
}

pub(crate) fn update(rows: u64) -> Operation {
    let statement = "UPDATE jobs SET attempt = attempt + 1 WHERE number = :number RETURNING attempt";
    by_key("update", "rows.retry", statement, rows)
}

pub(crate) fn read(rows: u64) -> Operation {
    by_key("read", "rows.get", "SELECT * FROM jobs WHERE number = :number", rows)
}

pub(crate) async fn compare(rows: u64) {
    let Some(programs) = postgres::programs() else { return };
    let mut clusters = Vec::new();
    for build in Build::all() {
        let machines = cluster::start(build.jobs, &[]).await;
        suspend(&machines).await;
        clusters.push((build.name, machines));
    }
    let postgres = Postgres::start(programs.clone(), USUAL_MACHINE, &postgres::jobs(0)).await;
    take_turns("`jobs`", clusters, postgres, &[insert("jobs.add")]).await;

    for rows in [FEW_ROWS, rows] {
        let (machines, _) = filled(Build::own().rows, rows, &[]).await;
        suspend(&machines).await;
        let operations = [insert("rows.add"), update(rows), read(rows)];
        let postgres = Postgres::start(programs.clone(), USUAL_MACHINE, &postgres::jobs(rows)).await;
        take_turns(&format!("{rows} rows"), vec![("Traitwire", machines)], postgres, &operations).await;
    }
}

/// Only the reads, with all files in the system's cache. Each round also counts the leader's reads of files.
pub(crate) async fn compare_reads(rows: u64) {
    let Some(programs) = postgres::programs() else { return };
    let mut runs = Runs::default();
    for rows in [FEW_ROWS, rows] {
        let (machines, _) = filled(Build::own().rows, rows, &[]).await;
        suspend(&machines).await;
        let postgres = Postgres::start(programs.clone(), USUAL_MACHINE, &postgres::jobs(rows)).await;
        let operation = read(rows);
        for _ in 0..rounds() {
            postgres.signal("STOP").await;
            for_each_file(&machines, "of=/dev/null bs=1M").await;
            let leader = resume(&machines).await;
            let reads_before = file_reads(&machines, leader);
            let ours = measure_ours(&machines, &operation).await;
            let calls = ours.per_second * (WARM_UP + RUN).as_secs_f64();
            let reads = (file_reads(&machines, leader) - reads_before) as f64;

            postgres.signal("CONT").await;
            postgres.warm().await;
            let theirs = postgres.measure(&operation.script, CONNECTIONS, RUN).await;
            runs.add_cost(&format!("{rows} rows, Traitwire"), &ours);
            runs.add_cost(&format!("{rows} rows, PostgreSQL"), &theirs);
            runs.add(
                format!("{rows} rows, Traitwire's rate, % of PostgreSQL's"),
                100.0 * ours.per_second / theirs.per_second,
            );
            runs.add(format!("{rows} rows, reads of files for 100 calls"), 100.0 * reads / calls);
        }
    }
    runs.print();
}

/// The system calls of a node that have read a file. Those for sockets are not among them.
fn file_reads(machines: &Machines, id: u64) -> u64 {
    procfs::process::Process::new(machines.process(id).pid().cast_signed()).unwrap().io().unwrap().syscr
}

/// Measures and prints each operation in each system. The clusters must be suspended.
pub(crate) async fn take_turns(
    title: &str,
    clusters: Vec<(&str, Machines)>,
    postgres: Postgres,
    operations: &[Operation],
) {
    let mut runs = Runs::default();
    for operation in operations {
        let case = |system| format!("{title}, {}, {system}", operation.name);
        for _ in 0..rounds() {
            postgres.signal("STOP").await;
            for (name, machines) in &clusters {
                runs.add_cost(&case(*name), &measure_ours(machines, operation).await);
            }
            postgres.signal("CONT").await;
            runs.add_cost(&case("PostgreSQL"), &postgres.measure(&operation.script, CONNECTIONS, RUN).await);
        }
    }
    runs.print();
}

async fn measure_ours(machines: &Machines, operation: &Operation) -> Cost {
    let leader = machines.url(resume(machines).await);
    let open = |_| JsonCaller::open(&leader, operation.method, operation.arguments.clone());
    let callers = join_all((0..CONNECTIONS).map(open)).await;
    let cost = measure(callers, RUN, || used_by(machines, &machines.ids())).await;
    suspend(machines).await;
    cost
}
