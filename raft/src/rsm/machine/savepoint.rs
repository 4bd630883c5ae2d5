//! Undoes a command of an `atomic` service that returns `Err`, and a timer of any service that fails.
//!
//! | what | is kept as |
//! |---|---|
//! | the plain fields | their encoding, in which each table is only a number |
//! | the rows | a journal in each table |
//! | the digests of rows and of replies | their sums |
//! | timers, tasks and events | nothing: they are only carried out after the command |

use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

use traitwire::codegen::FromFailedCall;
use traitwire::{RpcError, RpcResult};

use super::context::ApplyContext;
use super::snapshot::Snapshot;
use super::written;
use crate::rows::{meter, serde_context};

/// For generated code: runs a command, and undoes it if it returns `Err` and version `since` is in force.
///
/// # Panics
/// If the state cannot be saved or restored. The command is then aborted, and so has no effect either.
pub fn atomically<S: Snapshot, T, E>(
    state: &mut S,
    cx: &ApplyContext,
    since: u32,
    command: impl FnOnce(&mut S) -> Result<T, E>,
) -> Result<T, E> {
    if cx.version() < since {
        return command(state);
    }
    let (plain, tables) = serde_context::savepoint(|| state.savepoint());
    let plain = plain.unwrap_or_else(|error| panic!("an atomic command cannot save the state: {error}"));
    meter::note_copied(plain.len());
    written::take_savepoint();
    cx.take_savepoint();

    let result = command(state);
    if result.is_err() {
        let restored = serde_context::undo(tables, || state.return_to_savepoint(&plain));
        restored.unwrap_or_else(|error| panic!("an atomic command cannot restore the state: {error}"));
        state.note_restored(cx.revision());
        meter::note_undone();
        written::return_to_savepoint();
        cx.return_to_savepoint();
    }
    result
}

/// For generated code: runs a timer or a `then` that returns a `Result`. Nobody could make up for a part of its work,
/// so an `Err` undoes it in every service.
pub fn run_fallible_timer<S: Snapshot, E: FromFailedCall>(
    state: &mut S,
    cx: &ApplyContext,
    timer: impl FnOnce(&mut S) -> Result<(), E>,
) -> Result<(), E> {
    atomically(state, cx, 0, |state| {
        if !cx.undoes_panic() {
            return timer(state);
        }
        let panicked = || RpcError::internal("the timer has panicked, and has no effect").not_executed();
        catch_unwind(AssertUnwindSafe(|| timer(state))).unwrap_or_else(|_| Err(E::from_failed_call(panicked())))
    })
}

/// For generated code: runs one that returns nothing. It needs a savepoint only if its method has just panicked.
pub fn run_timer<S: Snapshot>(state: &mut S, cx: &ApplyContext, timer: impl FnOnce(&mut S)) -> RpcResult<()> {
    let run = |state: &mut S| {
        timer(state);
        Ok(())
    };
    if cx.undoes_panic() { run_fallible_timer(state, cx, run) } else { run(state) }
}

/// For generated code: a command that returns an `R`, which is not spelt as a `Result` but may be an alias of one.
///
/// `Returning::<R>::atomically` is the inherent function if `R` is a `Result`, and that of [`CannotFail`] otherwise.
#[derive(Debug)]
pub struct Returning<R>(PhantomData<R>);

impl<T, E> Returning<Result<T, E>> {
    /// [`atomically`], except in the part of a log that releases have written which did not see through an alias.
    pub fn atomically<S: Snapshot>(
        state: &mut S,
        cx: &ApplyContext,
        since: u32,
        command: impl FnOnce(&mut S) -> Result<T, E>,
    ) -> Result<T, E> {
        if cx.rules().undoes_err_replies { atomically(state, cx, since, command) } else { command(state) }
    }
}

/// For generated code: a command that needs no savepoint.
pub trait CannotFail<R> {
    /// Runs the command.
    fn atomically<S>(state: &mut S, _cx: &ApplyContext, _since: u32, command: impl FnOnce(&mut S) -> R) -> R {
        command(state)
    }
}

impl<R> CannotFail<R> for Returning<R> {}
