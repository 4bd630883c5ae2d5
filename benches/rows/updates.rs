//! Updates of random rows. `jobs` has no such command, so this program is also a node, with the same rows.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use traitwire_raft::table::Table;

use crate::callers::{TASK_BYTES, print, rate};
use crate::common::machines::{Machines, Program};
use crate::common::process::new_command;
use crate::etcd::Etcd;
use crate::jobs::Job;

/// The argument of a node whose rows are in a `BTreeMap`.
pub(crate) const IN_MAP: &str = "--cluster=map";

const MAP_ROWS: u64 = 100_000;
const ROWS_PER_FILL: u64 = 2_000;
const ROUNDS: usize = 3;

/// Long enough for several checkpoints and a compaction.
const RUN: Duration = Duration::from_secs(15);

#[traitwire::service(prefix = "rows", replicated)]
trait Rows {
    fn fill(&mut self);
    fn retry(&mut self, number: u64) -> Option<u32>;
}

macro_rules! states {
    ($($type:ty),*) => {
        $(impl Rows for $type {
            fn fill(&mut self) {
                let job = |number| (number, Job { number, task: "v".repeat(TASK_BYTES), attempt: 0, worker: None });
                self.extend((self.len() as u64..).take(ROWS_PER_FILL as usize).map(job));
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

async fn filled(rows: u64, options: &[&str]) -> (Machines, RowsStub) {
    let mut machines = Machines::with_program(3, Program::Store(std::env::current_exe().unwrap())).await;
    machines.start_all(options).await;
    let stub = RowsStub::cluster(machines.urls());
    for _ in 0..rows.div_ceil(ROWS_PER_FILL) {
        stub.fill().await.unwrap();
    }
    machines.settled().await;
    (machines, stub)
}

/// Runs `dd` on the files of rows, to move them into the system's cache or out of it.
async fn for_each_file(machines: &Machines, operands: &str) {
    let mut find = new_command("find");
    find.args(machines.ids().into_iter().map(|id| machines.data(id)));
    find.args(format!("-path */tables/* -exec dd if={{}} status=none {operands} ;").split(' ')).output().await.unwrap();
}

pub(crate) async fn compare(rows: u64) {
    let ((tables, table), (_maps, map)) = (filled(rows, &[]).await, filled(MAP_ROWS, &[IN_MAP]).await);
    let (etcd, [mut on_disk, mut in_memory, mut puts]) = (Etcd::start().await, [const { Vec::new() }; 3]);
    let update = async |stub: &RowsStub, rows| assert!(stub.retry(fastrand::u64(..rows)).await.unwrap().is_some());
    let signal =
        async |name| drop(futures_util::future::join_all(tables.running.values().map(|it| it.signal(name))).await);
    for _ in 0..ROUNDS {
        update(&table, rows).await;
        for_each_file(&tables, "of=/dev/null bs=1M").await;
        on_disk.push(rate(RUN, async || update(&table, rows).await).await);
        // Their compactions must not go on at the cost of the others.
        signal("STOP").await;
        in_memory.push(rate(RUN / 3, async || update(&map, MAP_ROWS).await).await);
        if let Some(etcd) = &etcd {
            puts.push(rate(RUN / 3, async || etcd.put(fastrand::u64(..MAP_ROWS)).await).await);
        }
        signal("CONT").await;
    }
    print(&format!("updates a second, `Table` of {rows} rows in the system's cache"), on_disk);
    update(&table, rows).await;
    for_each_file(&tables, "iflag=nocache count=0").await;
    println!(
        "| the same once the cache is emptied | {:.0} |",
        rate(RUN / 3, async || update(&table, rows).await).await
    );
    print(&format!("updates a second, `BTreeMap` of {MAP_ROWS} rows"), in_memory);
    etcd.iter().for_each(|_| print(&format!("puts a second, etcd with up to {MAP_ROWS} keys"), puts.clone()));
    crate::queue::print_disk(&tables).await;
}
