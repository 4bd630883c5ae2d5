//! What it costs to look into a large table: pages of its rows, and an export while callers move money.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::callers::rate_during;
use crate::cluster::start_on;
use crate::common::machines::{Machines, Program, binary};
use crate::common::process::new_command;
use crate::cost::peak_memory_mib;
use crate::ledger::{Ledger, open_accounts, random_transfer};
use crate::queue::{FEW_CALLERS, term};

const PAGES: usize = 200;

/// The default size of a page, and the largest.
const ROWS_PER_PAGE: [u32; 2] = [50, 1_000];

/// How often the peak memory of the export is read, which is possible only while it runs.
const MEMORY_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn pages_and_export(accounts: u64) {
    let machines = Machines::with_program(3, Program::Example("ledger")).await.with_default_election_timeout();
    let machines = start_on(machines, &[]).await;
    open_accounts(&machines, accounts).await;
    let ledger = Ledger::connect(&machines).await;

    for rows in ROWS_PER_PAGE {
        let longest = longest_page(&ledger, accounts, rows).await;
        println!("| the longest of {PAGES} pages of {rows} rows, ms | {:.1} |", longest.as_secs_f64() * 1e3);
    }

    let term_before = term(&machines).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("state.jsonl");
    let transfer = async || drop(ledger.call("ledger.transfer", random_transfer(accounts)).await);
    let transfers_per_second = rate_during(FEW_CALLERS, transfer, print_export(&machines, &file)).await;
    println!("| transfers a second meanwhile | {transfers_per_second:.0} |");
    println!("| elections meanwhile | {} |", term(&machines).await - term_before);
}

/// Reads pages that begin at random accounts, one after another.
async fn longest_page(ledger: &Ledger, accounts: u64, rows: u32) -> Duration {
    let mut longest = Duration::ZERO;
    for _ in 0..PAGES {
        let key = json!(["acme", fastrand::u64(1..=accounts)]);
        let arguments = json!({ "table": "accounts", "from": key.to_string(), "limit": rows });
        let began = Instant::now();
        let page = ledger.call("backup.state.rows", arguments).await;
        longest = longest.max(began.elapsed());
        assert!(page.contains("cents"), "the page has no account: {page}");
    }
    longest
}

/// Exports the state to a file, and prints what that has cost.
async fn print_export(machines: &Machines, file: &Path) {
    let mut command = new_command(binary("ledger"));
    command.args(["state", "export", "--endpoints", &machines.urls().join(",")]).arg("--out").arg(file);
    let began = Instant::now();
    let mut export = command.stdout(Stdio::null()).spawn().unwrap();
    let pid = export.id().unwrap();

    let mut peak_mib = 0.0;
    while let Some(mib) = peak_memory_mib(pid) {
        peak_mib = mib;
        tokio::time::sleep(MEMORY_INTERVAL).await;
    }
    assert!(export.wait().await.unwrap().success());

    let file_mib = file.metadata().unwrap().len() >> 20;
    println!("| `state export` of {file_mib} MiB, s | {:.1} |", began.elapsed().as_secs_f64());
    println!("| peak memory of that command, MiB | {peak_mib:.0} |");
}
