//! Updates of random rows. `jobs` has no such command, so this program is also a node, with the same rows.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use traitwire_raft::table::Table;

use crate::callers::{TASK_BYTES, rate, rounds};
use crate::cluster::{self, Build, resume, suspend};
use crate::common::machines::Machines;
use crate::common::process::new_command;
use crate::cost::Runs;
use crate::etcd::Etcd;
use crate::jobs::Job;

/// The argument of a node whose rows are in a `BTreeMap`.
pub(crate) const IN_MAP: &str = "--cluster=map";

const MAP_ROWS: u64 = 100_000;
const ROWS_PER_FILL: u64 = 2_000;

/// Long enough for several checkpoints and a compaction.
const RUN: Duration = Duration::from_secs(15);

#[traitwire::service(prefix = "rows", replicated)]
pub(crate) trait Rows {
    fn fill(&mut self);
    fn add(&mut self, task: String) -> u64;
    fn retry(&mut self, number: u64) -> Option<u32>;
    fn get(&self, number: u64) -> Option<Job>;
}

macro_rules! states {
    ($($type:ty),*) => {
        $(impl Rows for $type {
            fn fill(&mut self) {
                let job = |number| (number, Job { number, task: "v".repeat(TASK_BYTES), attempt: 0, worker: None });
                self.extend((self.len() as u64..).take(ROWS_PER_FILL as usize).map(job));
            }

            fn add(&mut self, task: String) -> u64 {
                let number = self.len() as u64;
                self.insert(number, Job { number, task, attempt: 0, worker: None });
                number
            }

            fn get(&self, number: u64) -> Option<Job> {
                <$type>::get(self, &number).map(|job| job.to_owned())
            }

            fn retry(&mut self, number: u64) -> Option<u32> {
                let job = &mut self.get_mut(&number)?;
                job.attempt += 1;
                Some(job.attempt)
            }
        })*
    };
}

states!(Table<u64, Job>, BTreeMap<u64, Job>);

pub(crate) fn serve(is_in_map: bool) -> ExitCode {
    if is_in_map { RowsReplica::main(BTreeMap::new) } else { RowsReplica::main(Table::new) }
}

/// A cluster of `binary`, which is a build of this benchmark, with this many rows.
pub(crate) async fn filled(binary: PathBuf, rows: u64, options: &[&str]) -> (Machines, RowsStub) {
    let machines = cluster::start(binary, options).await;
    let stub = fill(&machines, rows).await;
    (machines, stub)
}

/// Adds this many rows to a cluster of this benchmark.
pub(crate) async fn fill(machines: &Machines, rows: u64) -> RowsStub {
    let stub = RowsStub::cluster(machines.urls());
    for _ in 0..rows.div_ceil(ROWS_PER_FILL) {
        stub.fill().await.unwrap();
    }
    machines.settled().await;
    stub
}

/// Runs `dd` on the files of rows, to move them into the system's cache or out of it.
pub(crate) async fn for_each_file(machines: &Machines, operands: &str) {
    let mut find = new_command("find");
    find.args(machines.ids().into_iter().map(|id| machines.data(id)));
    find.args(format!("-path */tables/* -exec dd if={{}} status=none {operands} ;").split(' ')).output().await.unwrap();
}

/// The updates a second that callers make to random rows.
async fn update_rate(stub: &RowsStub, rows: u64, time: Duration) -> f64 {
    rate(time, async || assert!(stub.retry(fastrand::u64(..rows)).await.unwrap().is_some())).await
}

pub(crate) async fn compare(rows: u64) {
    let mut clusters = Vec::new();
    for build in Build::all() {
        let (tables, table) = filled(build.rows.clone(), rows, &[]).await;
        suspend(&tables).await;
        let (maps, map) = filled(build.rows, MAP_ROWS, &[IN_MAP]).await;
        suspend(&maps).await;
        clusters.push((build.name, tables, table, maps, map));
    }
    let etcd = Etcd::start().await;
    let mut runs = Runs::default();
    for _ in 0..rounds() {
        for (name, tables, table, maps, map) in &clusters {
            resume(tables).await;
            for_each_file(tables, "of=/dev/null bs=1M").await;
            let case = format!("{name}, updates a second, `Table` of {rows} rows in the system's cache");
            runs.add(case, update_rate(table, rows, RUN).await);
            suspend(tables).await;

            resume(maps).await;
            let case = format!("{name}, updates a second, `BTreeMap` of {MAP_ROWS} rows");
            runs.add(case, update_rate(map, MAP_ROWS, RUN / 3).await);
            suspend(maps).await;
        }
        if let Some(etcd) = &etcd {
            let puts = rate(RUN / 3, async || etcd.put(fastrand::u64(..MAP_ROWS)).await).await;
            runs.add(format!("puts a second, etcd with up to {MAP_ROWS} keys"), puts);
        }
    }
    for (name, tables, table, ..) in &clusters {
        resume(tables).await;
        for_each_file(tables, "iflag=nocache count=0").await;
        let case = format!("{name}, updates a second once the system's cache is emptied");
        runs.add(case, update_rate(table, rows, RUN / 3).await);
        crate::queue::print_disk(tables).await;
        suspend(tables).await;
    }
    runs.print();
}
