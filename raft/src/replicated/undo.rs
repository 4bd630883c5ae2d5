//! The state of a local server, which undoes a command that panics as a node does: from a snapshot and a log.

use std::any::Any;

use traitwire::codegen::Unwritten;
use traitwire::{RpcError, RpcResult};

use super::Replicated;
use crate::rows::meter::{self, Limit};
use crate::rsm::machine::snapshot::read_now;
use crate::rsm::{ApplyContext, Snapshot, silence_tracing};

/// A new snapshot replaces a log that is larger than both this and the last snapshot.
const LOG_BYTES_MIN: usize = 1 << 20;

/// The state of any services.
pub(super) trait DynState: Any + Send {
    fn saved(&mut self) -> &mut dyn Snapshot;

    fn run(&mut self, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<String>>;

    fn answer(&self, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<Unwritten>>;
}

pub(super) struct Typed<R: Replicated>(pub(super) R::State);

impl<R: Replicated> DynState for Typed<R> {
    fn saved(&mut self) -> &mut dyn Snapshot {
        &mut self.0
    }

    fn run(&mut self, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<String>> {
        R::run(&mut self.0, cx, method, arguments)
    }

    fn answer(&self, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<Unwritten>> {
        meter::query(method, || R::answer(&self.0, cx, method, arguments))?
    }
}

/// A command with its context, its method and its arguments.
type Logged = (ApplyContext, Box<str>, Box<str>);

#[derive(Default)]
pub(super) struct Undo {
    /// The state before the log. `None` if it cannot be saved.
    snapshot: Option<Vec<u8>>,
    log: Vec<Logged>,
    /// By how much the log may grow.
    room: usize,
}

impl Undo {
    /// Runs a command. The outer error says that it has not finished.
    pub(super) fn run(
        &mut self,
        state: &mut dyn DynState,
        cx: &ApplyContext,
        method: &str,
        arguments: &str,
    ) -> RpcResult<RpcResult<String>> {
        if !state.saved().needs_undo() {
            return state.run(cx, method, arguments);
        }
        if self.room == 0 {
            let snapshot = read_now(|| state.saved().compact_snapshot()).ok();
            *self = Self { room: snapshot.as_ref().map_or(0, Vec::len).max(LOG_BYTES_MIN), snapshot, log: Vec::new() };
        }
        // The copy of the context must know the caller once the call is over.
        cx.caller();
        let logged = (cx.clone(), method.into(), arguments.into());
        let (Ok(result), _) = meter::run(Limit::Command, || state.run(cx, method, arguments)) else {
            if self.rebuild(state) {
                let message = format!("`{method}` has panicked, and the command has no effect");
                return Err(RpcError::internal(message).not_executed());
            }
            self.room = 0;
            return Err(RpcError::internal(format!("`{method}` has panicked, and the state cannot be restored")));
        };
        self.room = self.room.saturating_sub(size_of::<Logged>() + method.len() + arguments.len());
        self.log.push(logged);
        result
    }

    /// Returns whether the state is again that after the log.
    fn rebuild(&self, state: &mut dyn DynState) -> bool {
        let _silent = silence_tracing();
        let is_restored = self.snapshot.as_deref().is_some_and(|mut bytes| state.saved().restore(&mut bytes).is_ok());
        for (cx, method, arguments) in self.log.iter().filter(|_| is_restored) {
            let _answered_before = state.run(&cx.clone(), method, arguments);
        }
        is_restored
    }
}
