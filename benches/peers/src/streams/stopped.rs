//! What readers that have stopped cost a server: its memory, and the latency of ordinary calls.

use std::time::Duration;

use anyhow::Result;
use serde::Serialize;
use traitwire_testkit::usage;

use super::traitwire::SourceStub;
use super::{Arguments, Peer};
use crate::harness::sample::{self, Sample, median};
use crate::harness::table::{Column, Table, figure, print_json};
use crate::harness::{load, turns};
use crate::rpc;

/// A server that is idle for this long has filled all buffers.
const IDLE_TIME: Duration = Duration::from_millis(100);

/// How long to wait for that. A server that stays busy is measured anyway, before it disconnects the readers.
const FILL_TIME: Duration = Duration::from_secs(10);

#[derive(Serialize)]
struct Row {
    stopped: usize,
    #[serde(flatten)]
    calls: Sample,
    /// The 99th percentile divided by that without stopped readers.
    p99_ratio: f64,
    /// Memory of the server per stopped reader, without the socket buffers of the system.
    stream_kb: f64,
}

/// Measures without and with stopped readers in turns, and shows the table.
pub async fn measure(arguments: &Arguments, readers: usize) -> Result<()> {
    let counts = [0, readers];
    let name = |count: &usize| format!("{count} stopped readers");
    let run = async |count: &usize| run_one(arguments, *count).await;
    let runs = turns::take(&counts, arguments.repeat.rounds, name, run).await?;
    let mut rows: Vec<Row> = Vec::new();
    for (stopped, runs) in counts.into_iter().zip(runs) {
        let (samples, sizes): (Vec<Sample>, Vec<f64>) = runs.into_iter().unzip();
        let calls = Sample::medians(&samples);
        let p99_ratio = rows.first().map_or(1.0, |without| calls.p99_us / without.calls.p99_us);
        rows.push(Row { stopped, calls, p99_ratio, stream_kb: median(sizes.into_iter()) });
    }
    if arguments.output.json {
        return print_json(&rows);
    }
    let tail = ["p99 / without", "kB a stream"].map(Column::Figure);
    let mut table = Table::new([Column::Figure("stopped")].into_iter().chain(sample::columns("calls/s")).chain(tail));
    for row in &rows {
        let tail = [figure(row.p99_ratio, 2), figure(row.stream_kb, 1)];
        table.row([row.stopped.to_string()].into_iter().chain(row.calls.cells()).chain(tail));
    }
    table.print();
    Ok(())
}

/// Returns the figures of the calls, and the kilobytes per reader.
async fn run_one(arguments: &Arguments, readers: usize) -> Result<(Sample, f64)> {
    let (server, address) = Peer::Traitwire.start().await?;
    let open = Peer::Traitwire.connect(address).await?;
    // Whatever the first stream needs is there before the measurement.
    let _first = open(false).await?;
    let before = usage::resident_bytes(server.pid())?;
    let mut unread = Vec::new();
    for _ in 0..readers {
        unread.push(open(true).await?);
    }
    load::until_idle(&[server.pid()], IDLE_TIME, FILL_TIME).await?;
    let grown = usage::resident_bytes(server.pid())?.saturating_sub(before);
    let client = SourceStub::connect(format!("http://{address}"));
    let calls = rpc::call(client, server.pid(), arguments.concurrency, arguments.repeat.timing()).await?;
    drop(unread);
    Ok((calls, grown as f64 / 1e3 / readers as f64))
}
