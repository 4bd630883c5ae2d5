//! Counts what a call does to tables, and ends one that does too much.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use tokio::time::Instant;
use traitwire::{RpcError, RpcResult};

/// How much one command may write to tables: 32 MiB. Each write or removal counts as its key, its value and 96 bytes.
#[cfg_attr(not(feature = "tables"), expect(unreachable_pub, reason = "the feature exports it"))]
pub const CHANGE_BYTES_MAX: u64 = 32 << 20;

/// What a change takes in memory beside its key and its value.
pub(super) const CHANGE_OVERHEAD_BYTES: u64 = 96;

/// A query may read this many rows, however long that takes, and then go on for this time.
const QUERY_ROWS_MIN: u64 = 1_024;
const QUERY_TIME_MAX: Duration = Duration::from_millis(50);

/// How many rows a query reads between two looks at the clock.
const ROWS_PER_LOOK: u64 = 64;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Limit {
    None,
    Command,
    Query,
}

pub(crate) struct Meter {
    limit: Limit,
    written_bytes: u64,
    read_rows: u64,
    ends_at: Option<Instant>,
    /// By how much the current changes have grown.
    pub(crate) dirty_bytes: u64,
    /// The size of the rows that are gone.
    pub(crate) freed_bytes: u64,
    /// Whether a read from the disk has failed. The call's result is void then, even if it has caught the unwinding.
    pub(crate) has_read_error: bool,
}

thread_local! {
    static METER: RefCell<Meter> = const { RefCell::new(Meter::new(Limit::None)) };
}

impl Meter {
    const fn new(limit: Limit) -> Self {
        Self {
            limit,
            written_bytes: 0,
            read_rows: 0,
            ends_at: None,
            dirty_bytes: 0,
            freed_bytes: 0,
            has_read_error: false,
        }
    }
}

/// Runs a call, and catches its panic.
pub(crate) fn run<T>(limit: Limit, call: impl FnOnce() -> T) -> (std::thread::Result<T>, Meter) {
    let outer = METER.replace(Meter::new(limit));
    (catch_unwind(AssertUnwindSafe(call)), METER.replace(outer))
}

/// Runs a query. It changes nothing, so nothing is left half done if it ends early.
pub(crate) fn query<T>(method: &str, call: impl FnOnce() -> T) -> RpcResult<T> {
    match run(Limit::Query, call) {
        (_, Meter { has_read_error: true, .. }) => {
            Err(RpcError::unavailable("this node cannot read its tables: ask another"))
        }
        (Err(panic), _) if panic.is::<TooLong>() => Err(RpcError::new(
            traitwire::Code::OutOfRange,
            format!("`{method}` has read rows for over {QUERY_TIME_MAX:?}: return a page at a time, or keep an index"),
        )),
        (answer, _) => answer.map_err(|_| RpcError::internal(format!("`{method}` has panicked"))),
    }
}

struct TooLong;

pub(super) fn note_read() {
    let is_late = METER.with_borrow_mut(|meter| {
        meter.read_rows += 1;
        let looks =
            meter.limit == Limit::Query && meter.read_rows >= QUERY_ROWS_MIN && meter.read_rows % ROWS_PER_LOOK == 0;
        looks && Instant::now() > *meter.ends_at.get_or_insert_with(|| Instant::now() + QUERY_TIME_MAX)
    });
    if is_late {
        resume_unwind(Box::new(TooLong));
    }
}

/// This does not depend on checkpoints, so nodes with the same program agree on the panic.
pub(super) fn note_write(bytes: u64) {
    let fits = METER.with_borrow_mut(|meter| {
        meter.written_bytes += bytes;
        meter.limit != Limit::Command || meter.written_bytes <= CHANGE_BYTES_MAX
    });
    assert!(
        fits,
        "a command may change {CHANGE_BYTES_MAX} bytes of tables: do the work in steps, with a timer for the next"
    );
}

pub(super) fn note_sizes(dirty_bytes: u64, freed_bytes: u64) {
    METER.with_borrow_mut(|meter| {
        meter.dirty_bytes += dirty_bytes;
        meter.freed_bytes += freed_bytes;
    });
}

/// Ends the call, without the report of a panic.
pub(super) fn fail(error: &std::io::Error) -> ! {
    METER.with_borrow_mut(|meter| meter.has_read_error = true);
    resume_unwind(Box::new(format!("a table cannot be read: {error}")))
}
