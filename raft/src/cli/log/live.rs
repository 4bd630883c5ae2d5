//! Prints the calls in the log of a running node. Entries hold no replies, so these have no outcomes.

use traitwire::{RpcClient, RpcResult};

use super::filter::Printer;
use crate::archive::batches::{Batch, Batches};
use crate::archive::lines::{CallLine, describe};
use crate::archive::moment::Point;
use crate::cli::arguments::Endpoints;
use crate::cli::backup::sources::failed;
use crate::cli::failure::Failure;
use crate::cli::node_order::Wanted;
use crate::cli::output::note;
use crate::cli::request::{NodeError, Nodes};
use crate::rsm::inspect::entries::Repeats;
use crate::rsm::inspect::facts::{Dates, Facts};
use crate::services::backup::ReadLogArgs;

const WHOLE_LOG: ReadLogArgs = ReadLogArgs { after: 0, follow: false };

pub(super) async fn print(endpoints: &Endpoints, printer: &mut Printer) -> Result<(), Failure> {
    let mut nodes = Nodes::preferring(endpoints, Wanted::Furthest).await?;
    let opened = nodes.call(async |client| open(&client).await).await;
    let (mut batches, first, mut dates) = opened.map_err(|NodeError { url, error }| failed(&url, &error))?;
    let broken = |error| Failure::new(format!("the log has broken off: {error}"));
    let mut repeats = Repeats::default();
    let mut last = first.after;
    let mut first_date_ms = None;
    while !printer.is_done_at(last)
        && let Some(batch) = batches.next().await.map_err(broken)?
    {
        if batch.after > last {
            printer.note_hole(format!("the node has dropped the revisions {} to {} meanwhile", last + 1, batch.after));
        }
        for (index, entry) in batch.entries().map_err(broken)? {
            let date_ms = dates.next(&Facts::of(&entry));
            first_date_ms = first_date_ms.or(date_ms);
            let Some(mut description) = describe(&entry) else { continue };
            description.repeats = repeats.note(index, &description);
            if let Some(line) = CallLine::of_command(index, date_ms, description) {
                printer.print(&line)?;
            }
        }
        last = batch.last;
    }
    let beginning = format!("the node has only the log after revision {}: an archive has earlier calls", first.after);
    match printer.filter.since {
        _ if first.after == 0 => {}
        None => note(beginning),
        Some(Point::Revision(since)) if since > first.after => {}
        Some(Point::Date(since_ms)) if first_date_ms.is_some_and(|first_ms| first_ms < since_ms) => {}
        Some(_) => printer.note_hole(beginning),
    }
    Ok(())
}

/// Opens the log, with what dates its first entries.
async fn open(client: &RpcClient) -> RpcResult<(Batches, Batch, Dates)> {
    let offset_ms = first_offset_ms(client).await?;
    let (batches, first) = Batches::open(client, WHOLE_LOG).await?;
    Ok((batches, first, Dates { offset_ms, last_ms: None }))
}

/// The calendar of the node's snapshot holds for the beginning of its log too, unless an entry between corrects it.
async fn first_offset_ms(client: &RpcClient) -> RpcResult<Option<u64>> {
    let (mut batches, first) = Batches::open(client, WHOLE_LOG).await?;
    let Some(calendar) = first.calendar else { return Ok(None) };
    let mut last = first.after;
    while last < calendar.revision
        && let Some(batch) = batches.next().await?
    {
        for (index, entry) in batch.entries()? {
            if index <= calendar.revision && Facts::of(&entry).wall_ms.is_some() {
                return Ok(None);
            }
        }
        last = batch.last;
    }
    Ok(Some(calendar.offset_ms))
}
