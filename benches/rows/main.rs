//! Tables on three nodes. Arguments select some of the [`PARTS`].
//! `benches/README.md` has the method.
#![allow(clippy::unwrap_used)]

mod beside_postgres;
mod callers;
mod cluster;
#[path = "../../tests/common/mod.rs"]
mod common;
mod connections;
mod cost;
mod etcd;
mod export;
#[path = "../../tests/common/jobs.rs"]
mod jobs;
mod ledger;
mod live;
mod postgres;
mod protocols;
mod queue;
mod removed;
mod slow_disk;
mod transfers;
mod updates;

const PARTS: [&str; 12] = [
    "postgres",
    "reads",
    "live",
    "slow-disk",
    "slower-disk",
    "protocols",
    "updates",
    "transfers",
    "queue",
    "large",
    "export",
    "removed",
];

fn main() -> std::process::ExitCode {
    let has = |word: &str| std::env::args().any(|argument| argument == word);
    if has(removed::QUEUES) {
        return removed::serve();
    }
    if has("serve") {
        return updates::serve(has(updates::IN_MAP));
    }
    let runs = |part| has(part) || !PARTS.into_iter().any(has);
    let rows = std::env::var("ROWS").map_or(10_000_000, |rows| rows.parse().expect("ROWS is a number"));
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        if runs("postgres") {
            beside_postgres::compare(rows).await;
        }
        if runs("reads") {
            beside_postgres::compare_reads(rows).await;
        }
        if runs("live") {
            live::compare().await;
        }
        if runs("slow-disk") {
            slow_disk::compare().await;
        }
        if runs("slower-disk") {
            slow_disk::count_elections().await;
        }
        if runs("protocols") {
            protocols::compare().await;
        }
        if runs("updates") {
            updates::compare(rows).await;
        }
        if runs("transfers") {
            transfers::compare(rows).await;
        }
        if runs("queue") {
            queue::many_jobs(rows).await;
        }
        if runs("large") {
            queue::beyond_memory(rows).await;
        }
        if runs("export") {
            export::pages_and_export(rows).await;
        }
        if runs("removed") {
            removed::first_reads().await;
        }
    });
    std::process::ExitCode::SUCCESS
}
