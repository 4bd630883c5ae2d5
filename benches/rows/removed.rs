//! The first read behind many removed rows, in the middle of a table. This program is also the node.

use std::process::ExitCode;

use traitwire_raft::table::TableSet;

use crate::common::machines::{Machines, Program};

/// The argument of a node that serves [`Queues`].
pub(crate) const QUEUES: &str = "--cluster=queues";

const ROWS: u64 = 200_000;
const ROWS_PER_COMMAND: usize = 1_000;

/// The rows of this tenant are removed. Those of its two neighbours stay, so that no major compaction is due.
const TENANT: u32 = 1;

#[traitwire::service(prefix = "queues", replicated)]
trait Queues {
    fn add(&mut self, tenant: u32, numbers: Vec<u64>);
    fn finish(&mut self, tenant: u32, numbers: Vec<u64>);
    fn oldest(&self, tenant: u32) -> Option<u64>;
}

impl Queues for TableSet<(u32, u64)> {
    fn add(&mut self, tenant: u32, numbers: Vec<u64>) {
        self.extend(numbers.into_iter().map(|number| (tenant, number)));
    }

    fn finish(&mut self, tenant: u32, numbers: Vec<u64>) {
        numbers.into_iter().for_each(|number| assert!(self.remove(&(tenant, number))));
    }

    fn oldest(&self, tenant: u32) -> Option<u64> {
        self.prefix(&tenant).next().map(|(_, number)| number)
    }
}

pub(crate) fn serve() -> ExitCode {
    QueuesReplica::main(TableSet::new)
}

/// The CPU time that the node's main thread takes during some work, in milliseconds.
async fn thread_ms(machines: &Machines, work: impl Future<Output = ()>) -> f64 {
    let path = format!("/proc/{}/schedstat", machines.process(1).pid());
    let used_ns = || std::fs::read_to_string(&path).unwrap().split(' ').next().unwrap().parse::<f64>().unwrap();
    let before = used_ns();
    work.await;
    // The kernel adds a thread's time when it goes to sleep.
    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    (used_ns() - before) / 1e6
}

async fn restart(machines: &mut Machines, stub: &QueuesStub, signal: &str) {
    machines.process(1).signal(signal).await;
    machines.exited(1).await;
    machines.start_all(&[QUEUES]).await;
    // This waits for the replay, and passes no removed row.
    stub.add(0, Vec::new()).await.unwrap();
}

/// Removes the rows in this order, stops the node with a signal if one is given, and prints what the first read takes.
async fn measure(order: &str, numbers: &[u64], signal: Option<&str>) {
    let mut machines = Machines::with_program(1, Program::Store(std::env::current_exe().unwrap())).await;
    machines.start_all(&[QUEUES]).await;
    let stub = QueuesStub::cluster(machines.urls());
    for tenant in 0..3 {
        for chunk in Vec::from_iter(0..=ROWS).chunks(10 * ROWS_PER_COMMAND) {
            stub.add(tenant, chunk.to_vec()).await.unwrap();
        }
    }
    // The rows of the last tenant have made a checkpoint due, so the removals below leave tombstones.
    machines.settled().await;
    let removals = async {
        for chunk in numbers.chunks(ROWS_PER_COMMAND) {
            stub.finish(TENANT, chunk.to_vec()).await.unwrap();
        }
    };
    let removal_us = thread_ms(&machines, removals).await * 1e3 / ROWS as f64;
    if let Some(signal) = signal {
        restart(&mut machines, &stub, signal).await;
    }
    let read_ms = thread_ms(&machines, async { assert_eq!(stub.oldest(TENANT).await.unwrap(), Some(ROWS)) }).await;
    println!("| {order} | {} | {removal_us:.1} | {read_ms:.1} |", signal.unwrap_or("none"));
}

pub(crate) async fn first_reads() {
    println!("| order of {ROWS} removals | restart by | a removal, µs | the first read, ms |");
    let ascending = Vec::from_iter(0..ROWS);
    let descending = Vec::from_iter((0..ROWS).rev());
    let mut random = ascending.clone();
    fastrand::Rng::with_seed(1).shuffle(&mut random);
    for (order, numbers) in [("ascending", ascending), ("descending", descending), ("random", random)] {
        for signal in [None, Some("TERM"), Some("KILL")] {
            measure(order, &numbers, signal).await;
        }
    }
}
