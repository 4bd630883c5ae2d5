//! Seeded workloads fill a small disk in any way. Deleting must work afterwards, and must make room for new data.

use std::collections::BTreeSet;

use fastrand::Rng;
use serde_json::json;

use super::model::{Work, effects};
use crate::common::burst::{Call, Outcome, burst, restart_all};
use crate::common::full_disk::{MIB, cluster_on_disks};
use crate::common::machines::{Machines, binary};
use crate::common::wait::promised;

/// How many seeds are tried, unless `TRAITWIRE_TEST_ROUNDS` says otherwise.
const SEEDS: u64 = 8;

/// The number and the size of the rows of one command.
const SHAPES: [(u64, u64); 5] = [(300, 300), (20, 10_000), (3, 100_000), (1, 1_000_000), (1, 2_500_000)];

/// A workload ends once this many of its bursts have met a refusal.
const REFUSED_BURSTS: u32 = 4;

const DAY_MS: u64 = 86_400_000;

/// Rows and timers that one acknowledged command has added.
struct Group {
    id: u64,
    work: Work,
}

struct Workload {
    machines: Machines,
    random: Rng,
    groups: Vec<Group>,
    last_id: u64,
    acknowledged: BTreeSet<u64>,
}

impl Workload {
    /// Sends all at once, and says of each whether it has run. Returns their ids too.
    async fn send(&mut self, method: &'static str, works: &[Work]) -> Vec<(u64, bool)> {
        let ids = self.last_id + 1..=self.last_id + works.len() as u64;
        self.last_id = *ids.end();
        let call = |(id, work)| Call::new(&self.machines, 1, method, json!({ "id": id, "work": work }));
        let outcomes = burst(ids.clone().zip(works).map(call).collect()).await;
        let mut ran = Vec::new();
        for (id, outcome) in ids.zip(outcomes) {
            promised!(!matches!(outcome, Outcome::Unknown(_)), "`{method}` {id}: {outcome:?}");
            if outcome.is_done() {
                self.acknowledged.insert(id);
            }
            ran.push((id, outcome.is_done()));
        }
        ran
    }

    /// A burst of commands that bring their rows along. Returns whether one was refused.
    async fn add(&mut self, method: &'static str) -> bool {
        let (rows, row_bytes) = SHAPES[self.random.usize(..SHAPES.len())];
        let shape = Work {
            padding: "p".repeat((rows * row_bytes) as usize),
            timers: self.random.u64(..3),
            timer_bytes: self.random.u64(..2_000),
            timer_delay_ms: [10, 500, DAY_MS][self.random.usize(..3)],
            ..Work::rows(rows, row_bytes)
        };
        let count = self.random.u64(1..=(20_000_000 / shape.bytes() * 2).min(80));
        let work = |number| Work { first_row: (self.last_id + number) * 1_000, ..shape.clone() };
        let works: Vec<Work> = (0..count).map(work).collect();
        let mut is_refused = false;
        for ((id, has_run), work) in self.send(method, &works).await.into_iter().zip(works) {
            is_refused |= !has_run;
            if has_run {
                self.groups.push(Group { id, work: Work { padding: String::new(), ..work } });
            }
        }
        is_refused
    }

    /// A burst of tiny commands that write existing rows again.
    async fn rewrite(&mut self, method: &'static str) {
        self.random.shuffle(&mut self.groups);
        let count = self.random.usize(..=self.groups.len().min(300));
        let works: Vec<Work> = self.groups[..count].iter().map(|it| Work { timers: 0, ..it.work.clone() }).collect();
        self.send(method, &works).await;
    }

    /// Removes groups, each at the first attempt that is not held up by changed rows.
    async fn free(&mut self, count: usize) {
        self.random.shuffle(&mut self.groups);
        for Group { id, work } in self.groups.split_off(self.groups.len() - count) {
            let rows = json!({ "first_row": work.first_row, "rows": work.rows });
            let removed = Call::new(&self.machines, 1, "model.remove", rows).insist().await;
            assert_eq!(removed, work.rows.to_string());
            if work.timers > 0 {
                Call::new(&self.machines, 1, "model.cancel", json!({ "id": id, "timers": work.timers })).insist().await;
            }
        }
    }
}

async fn fill_and_free(seed: u64) {
    let mut random = Rng::with_seed(seed);
    let disk_bytes = random.u64(56..128) * MIB;
    let node_count = if random.u8(..10) == 0 { 3 } else { 1 };
    println!("TRAITWIRE_TEST_SEED={seed}: {node_count} x {} MiB", disk_bytes / MIB);
    let machines = cluster_on_disks(node_count, binary("model"), disk_bytes).await;
    let mut workload = Workload { machines, random, groups: Vec::new(), last_id: 0, acknowledged: BTreeSet::new() };

    let mut refused_bursts = 0;
    while refused_bursts < REFUSED_BURSTS {
        let method = if workload.random.bool() { "model.marked_work" } else { "model.work" };
        match workload.random.u8(..10) {
            0..6 => refused_bursts += u32::from(workload.add(method).await),
            6 | 7 => workload.rewrite(method).await,
            8 => {
                let count = workload.random.usize(..=workload.groups.len() / 4);
                workload.free(count).await;
            }
            _ => restart_all(&mut workload.machines).await,
        }
    }
    if workload.random.bool() {
        restart_all(&mut workload.machines).await;
    }
    workload.free(workload.groups.len()).await;

    let left = effects(&workload.machines).await;
    assert_eq!(left["rows"], 0);
    assert_eq!(serde_json::from_value::<BTreeSet<u64>>(left["ids"].clone()).unwrap(), workload.acknowledged);
    let work = Work { padding: "p".repeat(1_000_000), ..Work::rows(1, 1_000_000) };
    Call::new(&workload.machines, 1, "model.work", json!({ "id": 0, "work": work })).insist().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn whatever_has_filled_a_disk_can_be_deleted() {
    let first = crate::common::seed();
    for offset in 0..crate::common::rounds(SEEDS) {
        fill_and_free(first.wrapping_add(offset)).await;
    }
}
