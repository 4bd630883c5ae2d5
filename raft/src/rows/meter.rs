//! Counts what a call does to tables, and ends one that does too much.
//!
//! The methods of a table look like those of a map: they take no context, and return no `Result`. So the counts are in
//! a thread-local, and errors leave the call by unwinding up to [`run`].

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use tokio::time::Instant;
use traitwire::{RpcError, RpcResult};

/// How much one command may write to tables: 32 MiB. Each write or removal counts as its key, its value and 96 bytes.
#[cfg_attr(not(feature = "tables"), expect(unreachable_pub, reason = "the feature exports it"))]
pub const CHANGE_BYTES_MAX: u64 = 32 << 20;

/// About what a change takes in memory beside its key and its value.
pub(super) const CHANGE_OVERHEAD_BYTES: u64 = 96;

/// A query may take this many steps however long that takes, so a slow disk does not fail small queries. A step is a
/// row, a tombstone, or [`BYTES_PER_STEP`] of rows, removed ones included.
const QUERY_STEPS_MIN: u64 = 1_024;

/// About one block of a file. So rows of 1 MiB are 257 steps each, and the clock starts at the fourth.
pub(super) const BYTES_PER_STEP: u64 = 4 << 10;

/// How long a query may go on after those steps. It blocks the node's thread meanwhile.
const QUERY_TIME_MAX: Duration = Duration::from_millis(50);

/// How many steps a query takes between two readings of the clock.
const STEPS_PER_CLOCK_READ: u64 = 64;

/// Which limit applies to a call.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Limit {
    None,
    /// The call may write [`CHANGE_BYTES_MAX`].
    Command,
    /// The call is limited in time. Nodes would not agree on that, so it must change nothing.
    Query,
}

/// What one call has done to tables.
pub(crate) struct Meter {
    limit: Limit,
    /// The size of all writes, including those that a later write has replaced.
    written_bytes: u64,
    read_rows: u64,
    read_bytes: u64,
    /// The tombstones that scans have stepped over. Those in a gap that they have jumped over do not count.
    pub(crate) passed_tombstones: u64,
    /// The records that scans have taken from files, also those that a newer change hides.
    pub(crate) scanned_bytes: u64,
    /// After how many steps a query next reads the clock.
    next_clock_read: u64,
    /// When a query times out. It is set once the query has taken [`QUERY_STEPS_MIN`] steps.
    deadline: Option<Instant>,
    /// By how much the current changes have grown.
    pub(crate) dirty_bytes: u64,
    /// By how much rows have grown, including those that were added.
    pub(crate) added_bytes: u64,
    /// Whether the call has written a row, and not only removed some.
    pub(crate) has_written_row: bool,
    /// By how much rows have shrunk, including those that were removed.
    pub(crate) freed_bytes: u64,
    /// The size of the plain state, if a savepoint has copied it.
    pub(crate) copied_bytes: Option<usize>,
    /// Whether a read from the disk has failed. The call's result is invalid then, even if it has caught the unwinding.
    pub(crate) has_read_error: bool,
}

/// The payload with which a query unwinds when its time is up.
struct QueryTimeout;

thread_local! {
    /// The meter of the call that runs on this thread. Outside of [`run`], it has no limit, and nobody reads it.
    static METER: RefCell<Meter> = const { RefCell::new(Meter::new(Limit::None)) };
}

impl Meter {
    const fn new(limit: Limit) -> Self {
        Self {
            limit,
            written_bytes: 0,
            read_rows: 0,
            read_bytes: 0,
            passed_tombstones: 0,
            scanned_bytes: 0,
            next_clock_read: QUERY_STEPS_MIN,
            deadline: None,
            dirty_bytes: 0,
            added_bytes: 0,
            has_written_row: false,
            freed_bytes: 0,
            copied_bytes: None,
            has_read_error: false,
        }
    }

    /// Whether the call is a query whose time is up. This is asked after each read, but looks at the clock only every
    /// [`STEPS_PER_CLOCK_READ`] steps, from [`QUERY_STEPS_MIN`] on. The first look sets the deadline.
    fn has_timed_out(&mut self) -> bool {
        let steps = self.read_rows + self.passed_tombstones + self.read_bytes / BYTES_PER_STEP;
        if self.limit != Limit::Query || steps < self.next_clock_read {
            return false;
        }
        self.next_clock_read = steps + STEPS_PER_CLOCK_READ;
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + QUERY_TIME_MAX);
        now > deadline
    }
}

/// Runs a call with a new meter. Returns its result or its panic, and what it has done to tables.
pub(crate) fn run<T>(limit: Limit, call: impl FnOnce() -> T) -> (std::thread::Result<T>, Meter) {
    let outer_meter = METER.replace(Meter::new(limit));
    let result = catch_unwind(AssertUnwindSafe(call));
    let meter = METER.replace(outer_meter);
    (result, meter)
}

/// Runs a query, and turns a read error, a timeout or a panic into the error for its caller. A query changes nothing,
/// so nothing is left half done if it ends early.
pub(crate) fn query<T>(method: &str, call: impl FnOnce() -> T) -> RpcResult<T> {
    let (result, meter) = run(Limit::Query, call);
    if meter.has_read_error {
        return Err(RpcError::unavailable("this node cannot read its tables: ask another"));
    }
    match result {
        Ok(answer) => Ok(answer),
        Err(panic) if panic.is::<QueryTimeout>() => Err(RpcError::new(
            traitwire::Code::OutOfRange,
            format!("`{method}` has read rows for over {QUERY_TIME_MAX:?}: return a page at a time, or keep an index"),
        )),
        Err(_) => Err(RpcError::internal(format!("`{method}` has panicked")).for_panic()),
    }
}

/// Counts the read of one row with this many bytes, and unwinds if the call is a query whose time is up.
pub(super) fn note_read(bytes: usize) {
    METER.with_borrow_mut(|meter| {
        meter.read_rows += 1;
        meter.read_bytes += bytes as u64;
    });
    unwind_if_timed_out();
}

/// Counts tombstones that a scan has stepped over, and the bytes that it has read below them. Unwinds if the call is a
/// query whose time is up.
pub(super) fn note_tombstones(count: u64, hidden_bytes: u64) {
    if count > 0 {
        METER.with_borrow_mut(|meter| {
            meter.passed_tombstones += count;
            meter.read_bytes += hidden_bytes;
        });
        unwind_if_timed_out();
    }
}

/// Adds to [`Meter::scanned_bytes`].
pub(super) fn note_scanned(bytes: usize) {
    METER.with_borrow_mut(|meter| meter.scanned_bytes += bytes as u64);
}

/// [`Meter::scanned_bytes`] of the running call.
pub(crate) fn scanned_bytes() -> u64 {
    METER.with_borrow(|meter| meter.scanned_bytes)
}

fn unwind_if_timed_out() {
    if METER.with_borrow_mut(Meter::has_timed_out) {
        resume_unwind(Box::new(QueryTimeout));
    }
}

/// Counts a write, and panics if a command has exceeded its limit.
///
/// The limit counts writes, and not the memory that they add. That memory depends on when a node has last frozen its
/// tables, and all nodes must agree on the panic.
pub(super) fn note_write(bytes: u64) {
    let is_within_limit = METER.with_borrow_mut(|meter| {
        meter.written_bytes += bytes;
        meter.limit != Limit::Command || meter.written_bytes <= CHANGE_BYTES_MAX
    });
    assert!(
        is_within_limit,
        "a command may change {CHANGE_BYTES_MAX} bytes of tables: do the work in steps, with a timer for the next"
    );
}

/// Notes that a row has gone from `old_bytes` to `new_bytes`, which are 0 if it does not exist, and that the current
/// changes have grown by `dirty_bytes`.
pub(super) fn note_change(old_bytes: u64, new_bytes: u64, dirty_bytes: u64) {
    METER.with_borrow_mut(|meter| {
        meter.dirty_bytes += dirty_bytes;
        meter.added_bytes += new_bytes.saturating_sub(old_bytes);
        meter.freed_bytes += old_bytes.saturating_sub(new_bytes);
        meter.has_written_row |= new_bytes > 0;
    });
}

/// Adds to [`Meter::freed_bytes`]. They make a checkpoint due too, because no compaction frees their space before one.
pub(super) fn note_freed(bytes: u64) {
    METER.with_borrow_mut(|meter| meter.freed_bytes += bytes);
}

/// Notes that a savepoint has copied a plain state of this size.
pub(crate) fn note_copied(bytes: usize) {
    METER.with_borrow_mut(|meter| meter.copied_bytes = Some(bytes));
}

/// Notes that all writes of the call were taken back.
pub(crate) fn note_undone() {
    METER.with_borrow_mut(|meter| {
        meter.dirty_bytes = 0;
        meter.added_bytes = 0;
        meter.freed_bytes = 0;
    });
}

/// Ends the call because the base cannot be read. Unlike a panic, this prints no message: the call is not at fault.
pub(super) fn unwind_with_read_error(error: &std::io::Error) -> ! {
    METER.with_borrow_mut(|meter| meter.has_read_error = true);
    resume_unwind(Box::new(format!("a table cannot be read: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_tombstones_and_bytes_count_toward_the_time_of_a_query() {
        // How many reads succeed under a limit whose deadline has passed.
        let reads = |limit, read: fn()| {
            let mut count = 0;
            let (result, _) = run(limit, || {
                METER.with_borrow_mut(|meter| meter.deadline = Some(Instant::now() - QUERY_TIME_MAX));
                while count < 2_000 {
                    read();
                    count += 1;
                }
            });
            assert!(result.err().is_none_or(|panic| panic.is::<QueryTimeout>()));
            count
        };
        assert_eq!(reads(Limit::Query, || note_read(0)), 1_023);
        assert_eq!(reads(Limit::Query, || note_tombstones(100, 0)), 10);
        assert_eq!(reads(Limit::Query, || note_tombstones(1, 1 << 20)), 3);
        assert_eq!(reads(Limit::Query, || note_read(1 << 20)), 3);
        assert_eq!(reads(Limit::Command, || note_tombstones(100, 0)), 2_000);
    }
}
