//! Shows a state to operators: in pages from a running node, and as a whole from a snapshot.
//!
//! A page is read under the lock of the state, which the node's thread needs. So each call has a fixed budget of work,
//! and the rows of a table leave the lock as bytes, to be decoded on another thread. `docs/internals/inspect.md` has
//! the design.

#[cfg(feature = "cli")]
pub(crate) mod entries;
#[cfg(feature = "cli")]
pub(crate) mod export;
#[cfg(any(feature = "cli", feature = "bugs"))]
#[cfg_attr(not(feature = "cli"), allow(dead_code, reason = "the simulator uses a part of this"))]
pub(crate) mod facts;
mod fields;
mod filter;
mod idempotency;
mod maps;
mod outline;
#[cfg(feature = "cli")]
pub(crate) mod past;
mod rows;
mod tables;
#[cfg(all(test, feature = "tables"))]
mod tests;
mod timers;
mod typed_key;

use std::time::{Duration, UNIX_EPOCH};

use serde_json::value::RawValue;
use traitwire::{RpcError, RpcResult};

use self::fields::Roots;
use self::filter::Filter;
use self::rows::{Page, Selection};
use super::log::calendar::system_ms;
use super::state::AppliedState;
use super::{DynRsm, memory_limit, stopping};
use crate::reflect::json::{Budget, Json};
use crate::rows::meter;
use crate::services::raft::Index;
use crate::services::state::{
    StateEventsArgs, StateEventsReply, StateGetArgs, StateGetReply, StateKeyArgs, StateKeyReply, StateRow,
    StateRowsArgs, StateRowsReply, StateTablesReply, StateTimersArgs, StateTimersReply,
};

/// What one call may do with the state outside the tables. That takes about 10 ms.
const PLAIN_BUDGET: Budget = Budget { bytes: 4 << 20, steps: 100_000 };

/// How many items a page has by default, and at most.
const PAGE_ITEMS_DEFAULT: u32 = 50;
pub(crate) const PAGE_ITEMS_MAX: u32 = 1_000;

/// A page takes no further item once it has this many bytes.
const PAGE_BYTES: usize = 2 << 20;

/// The JSON of one row may take this part of the node's memory. With its stored and its decoded form and the reply,
/// that is about a quarter.
const ROW_PART_OF_MEMORY: u64 = 16;

/// RFC 3339 has four digits for the year, so dates from this one on cannot be written.
const YEAR_10000_MS: u64 = 253_402_300_800_000;

impl DynRsm {
    /// Lists the fields of this node's state.
    pub(crate) async fn inspect_tables(&self) -> RpcResult<StateTablesReply> {
        self.with_state(read_tables).await?
    }

    pub(crate) async fn inspect_timers(&self, args: StateTimersArgs) -> RpcResult<StateTimersReply> {
        self.with_state(|state| read_timers(state, &args)).await?
    }

    pub(crate) async fn inspect_events(&self, args: StateEventsArgs) -> RpcResult<StateEventsReply> {
        self.with_state(|state| read_events(state, &args)).await?
    }

    pub(crate) async fn inspect_key(&self, args: StateKeyArgs) -> RpcResult<StateKeyReply> {
        self.with_state(|state| read_key(state, &args)).await?
    }

    /// Reads one row, or a whole field.
    pub(crate) async fn inspect_row(&self, args: StateGetArgs) -> RpcResult<StateGetReply> {
        self.read_page(&args.table, selection_for(&args), args.value_bytes).await.map(only_row)
    }

    pub(crate) async fn inspect_rows(&self, args: StateRowsArgs) -> RpcResult<StateRowsReply> {
        self.read_page(&args.table, Selection::Range(&args), args.value_bytes).await
    }

    async fn read_page(
        &self,
        name: &str,
        selection: Selection<'_>,
        value_bytes: Option<u32>,
    ) -> RpcResult<StateRowsReply> {
        let filter = filter_of(selection)?;
        // The permit comes before the read, so that only one page of rows is in memory at a time.
        let permit = self.inspections.clone().lock_owned().await;
        let page = self.with_state(|state| EncodedPage::read(state, name, selection, filter, value_bytes)).await??;
        // The permit stays with the work, even if the caller leaves.
        let decoding = self.raft.on_blocking_thread(move || (page.decode(), permit));
        let (reply, _permit) = decoding.await.map_err(|_| stopping())?;
        Ok(reply)
    }
}

/// Parsing needs no state, so it comes before the lock.
fn filter_of(selection: Selection<'_>) -> RpcResult<Filter> {
    match selection {
        Selection::Range(args) => Filter::parse(&args.conditions),
        Selection::Whole | Selection::Key(_) => Ok(Filter::default()),
    }
}

/// A page of rows as it leaves the lock of the state.
struct EncodedPage {
    revision: Index,
    page: Page,
    filter: Filter,
    /// The longest JSON of a value that the filter tests.
    read_bytes_max: usize,
    /// The longest JSON of a value in the reply.
    value_bytes_max: usize,
}

impl EncodedPage {
    fn read(
        state: &AppliedState,
        name: &str,
        selection: Selection<'_>,
        filter: Filter,
        value_bytes: Option<u32>,
    ) -> RpcResult<Self> {
        let affordable_bytes = value_bytes_max(None, memory_limit());
        let value_bytes_max = value_bytes_max(value_bytes, memory_limit());
        // A filter tests the whole value, however little of it the caller wants to see.
        let read_bytes_max = if filter.is_empty() { value_bytes_max } else { affordable_bytes };
        let page = with_limits(|| rows::read(&Roots::new(&*state.machine), name, selection, read_bytes_max))?;
        Ok(Self { revision: state.position.index, page, filter, read_bytes_max, value_bytes_max })
    }

    fn decode(self) -> StateRowsReply {
        let Page { name: table, rows, next } = self.page;
        let rows = rows.into_json(self.read_bytes_max);
        let scanned = if self.filter.is_empty() { None } else { u32::try_from(rows.len()).ok() };
        let kept = rows.into_iter().filter_map(|row| self.filter.keep(row));
        let rows = kept.map(|row| cut_after(self.value_bytes_max, row)).collect();
        StateRowsReply { revision: self.revision, table, rows, next, scanned }
    }
}

/// Cuts the value of a row, if its JSON has more than `bytes_max`.
fn cut_after(bytes_max: usize, row: StateRow) -> StateRow {
    let json = row.cut.as_deref().unwrap_or(row.value.get());
    let has_no_value = row.cut.is_none() && row.error.is_some();
    if json.len() <= bytes_max || has_no_value {
        return row;
    }
    let cut = json[..json.floor_char_boundary(bytes_max)].to_owned();
    StateRow { value: Box::<RawValue>::default(), cut: Some(cut), ..row }
}

fn selection_for(args: &StateGetArgs) -> Selection<'_> {
    match &args.key {
        Some(key) => Selection::Key(key),
        None => Selection::Whole,
    }
}

fn only_row(StateRowsReply { revision, table, mut rows, .. }: StateRowsReply) -> StateGetReply {
    StateGetReply { revision, table, row: rows.pop() }
}

/// Calls `read` with the limits of a query.
fn with_limits<T>(read: impl FnOnce() -> RpcResult<T>) -> RpcResult<T> {
    meter::query("backup.state", read).flatten()
}

fn read_tables(state: &AppliedState) -> RpcResult<StateTablesReply> {
    let outline = with_limits(|| Ok(outline::read(&Roots::new(&*state.machine))))?;
    let keys = state.dedup.keys.usage();
    Ok(StateTablesReply {
        revision: state.position.index,
        fields: outline.fields,
        more: outline.has_more,
        timers: state.handles.effects.timer_counts(),
        idempotency_keys: keys.count,
        idempotency_key_bytes: keys.bytes,
    })
}

fn read_timers(state: &AppliedState, args: &StateTimersArgs) -> RpcResult<StateTimersReply> {
    let tasks = (state.machine.machine_type().task_types)();
    let services = state.supported.services();
    let (timers, next) = with_limits(|| timers::read_timers(&state.handles.effects, services, &tasks, args))?;
    Ok(StateTimersReply { revision: state.position.index, now: system_ms().and_then(date), timers, next })
}

fn read_events(state: &AppliedState, args: &StateEventsArgs) -> RpcResult<StateEventsReply> {
    let (commands, next) = with_limits(|| timers::read_events(&state.handles.effects, args))?;
    Ok(StateEventsReply { revision: state.position.index, commands, next })
}

fn read_key(state: &AppliedState, args: &StateKeyArgs) -> RpcResult<StateKeyReply> {
    let uses = with_limits(|| idempotency::find_uses(state, args))?;
    Ok(StateKeyReply { revision: state.position.index, uses })
}

/// The longest JSON of one value, given what the caller asks for and the memory of the node.
fn value_bytes_max(asked: Option<u32>, memory: Option<u64>) -> usize {
    let affordable = memory.map_or(u64::MAX, |memory| memory / ROW_PART_OF_MEMORY);
    let bytes = asked.map_or(u64::MAX, u64::from).min(affordable);
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The most items of a page, given what the caller asks for.
fn page_items(limit: Option<u32>) -> RpcResult<usize> {
    match limit.unwrap_or(PAGE_ITEMS_DEFAULT) {
        0 => Err(RpcError::invalid_argument("`limit` must be at least 1")),
        limit => Ok(limit.min(PAGE_ITEMS_MAX) as usize),
    }
}

/// A date in milliseconds since 1970, as in RFC 3339. `None` from the year 10000 on.
pub(crate) fn date(date_ms: u64) -> Option<String> {
    if date_ms >= YEAR_10000_MS {
        return None;
    }
    Some(humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(date_ms)).to_string())
}

/// A row of a reply, from the JSON of its key and the outcome of writing its value.
fn row(key: String, value: Result<Json, String>) -> StateRow {
    let empty = StateRow { key: raw_json(key), value: Box::<RawValue>::default(), cut: None, error: None };
    match value {
        Ok(Json::Whole(json)) => StateRow { value: raw_json(json), ..empty },
        Ok(Json::Cut(beginning)) => StateRow { cut: Some(beginning), ..empty },
        Err(error) => StateRow { error: Some(error), ..empty },
    }
}

/// Text that a serializer has written, as a value of a reply. Anything that is not JSON becomes null.
fn raw_json(json: String) -> Box<RawValue> {
    RawValue::from_string(json).unwrap_or_default()
}

fn bad_cursor() -> RpcError {
    RpcError::invalid_argument("`cursor` is not the `next` of an earlier page of the same list")
}
