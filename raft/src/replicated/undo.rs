//! The state of a local server, which undoes a command that panics as a node does: from a snapshot and a log.

use std::any::Any;

use traitwire::codegen::Unwritten;
use traitwire::{RpcError, RpcResult};

use super::Replicated;
use crate::rows::meter;
use crate::rsm::machine::snapshot::read_now;
use crate::rsm::{ApplyContext, Snapshot, silence_tracing};

/// A new snapshot replaces a log that is larger than both this and the last snapshot.
const LOG_BYTES_MIN: usize = 1 << 20;

/// The state of any services.
pub(super) trait DynState: Any + Send {
    /// The state, to save or to restore it.
    fn as_snapshot(&mut self) -> &mut dyn Snapshot;

    /// See [`Replicated::run`].
    fn run(&mut self, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<String>>;

    /// See [`Replicated::answer`]. A panic of the query is the outer error.
    fn answer(&self, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<Unwritten>>;
}

/// The state of the services `R`.
pub(super) struct TypedState<R: Replicated>(pub(super) R::State);

impl<R: Replicated> DynState for TypedState<R> {
    fn as_snapshot(&mut self) -> &mut dyn Snapshot {
        &mut self.0
    }

    fn run(&mut self, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<String>> {
        R::run(&mut self.0, cx, method, arguments).map(|result| cx.for_caller(result))
    }

    fn answer(&self, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<Unwritten>> {
        meter::query(method, || R::answer(&self.0, cx, method, arguments))?
    }
}

/// All that is needed to run a command again.
struct LoggedCommand {
    cx: ApplyContext,
    method: Box<str>,
    arguments: Box<str>,
}

/// A snapshot and the commands since, from which the state before a panic can be rebuilt.
#[derive(Default)]
pub(super) struct Undo {
    /// The state before the log. `None` if it cannot be saved.
    snapshot: Option<Vec<u8>>,
    log: Vec<LoggedCommand>,
    /// By how many bytes the log may grow. At 0, the next command takes a new snapshot first.
    room: usize,
}

impl Undo {
    /// Runs a command, and logs it once it has returned. The outer error says that it is invalid. After a panic, call
    /// [`Undo::undo_panic`].
    pub(super) fn run(
        &mut self,
        state: &mut dyn DynState,
        cx: &ApplyContext,
        method: &str,
        arguments: &str,
    ) -> RpcResult<RpcResult<String>> {
        // A state whose commands cannot panic may opt out, which saves the memory of a snapshot.
        if !state.as_snapshot().needs_undo() {
            return state.run(cx, method, arguments);
        }
        // A context looks up its caller on first use. Its copy must know the caller once the call is over.
        cx.caller();
        let logged = LoggedCommand { cx: cx.clone(), method: method.into(), arguments: arguments.into() };
        let result = state.run(cx, method, arguments);
        self.room = self.room.saturating_sub(size_of::<LoggedCommand>() + method.len() + arguments.len());
        self.log.push(logged);
        result
    }

    /// Replaces the snapshot and the log by a snapshot of the current state, if the log is full. Call this before each
    /// command.
    pub(super) fn take_snapshot_if_due(&mut self, state: &mut dyn DynState) {
        if self.room > 0 || !state.as_snapshot().needs_undo() {
            return;
        }
        self.snapshot = read_now(|| state.as_snapshot().snapshot()).ok();
        let snapshot_bytes = self.snapshot.as_ref().map_or(0, Vec::len);
        self.room = snapshot_bytes.max(LOG_BYTES_MIN);
        self.log = Vec::new();
    }

    /// Rebuilds the state after a command has panicked, and returns the error for its caller.
    pub(super) fn undo_panic(&mut self, state: &mut dyn DynState, method: &str) -> RpcError {
        let is_rebuilt = self.rebuild(state);
        if is_rebuilt {
            let message = format!("`{method}` has panicked, and the command has no effect");
            return RpcError::internal(message).not_executed().for_panic();
        }
        // The log no longer leads to the state, so the next command begins with a new snapshot.
        self.room = 0;
        RpcError::internal(format!("`{method}` has panicked, and the state cannot be restored")).for_panic()
    }

    /// Restores the snapshot, and runs the log again. Returns `false` if there is no snapshot that can be restored.
    fn rebuild(&self, state: &mut dyn DynState) -> bool {
        // The commands have already written their log lines when they first ran.
        let _silence_guard = silence_tracing();
        let Some(mut snapshot) = self.snapshot.as_deref() else { return false };
        if state.as_snapshot().restore(&mut snapshot).is_err() {
            return false;
        }
        for command in &self.log {
            // The caller has had this reply. The context is a copy, so that the logged one stays unused.
            let _ = state.run(&command.cx.clone(), &command.method, &command.arguments);
        }
        true
    }
}
