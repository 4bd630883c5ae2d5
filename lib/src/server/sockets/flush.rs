//! Tells handlers when a connection of HTTP/2 has written their response headers, which h2 does not report.

use std::task::{Context, Waker};

use crate::call::EarlyHeaders;
use crate::sync::Mutex;

/// The headers that h2 has queued since their connection last ran; at most one entry for each open request.
#[derive(Debug, Default)]
pub(in crate::server) struct QueuedHeaders(Mutex<(Vec<EarlyHeaders>, Option<Waker>)>);

impl QueuedHeaders {
    pub(in crate::server) fn push(&self, headers: EarlyHeaders) {
        let mut state = self.0.lock();
        state.0.push(headers);
        // On another thread, the connection may have written them already, and would not run again.
        let connection = state.1.take();
        drop(state);
        connection.into_iter().for_each(Waker::wake);
    }

    /// Runs `poll`, which writes as much as the socket takes. Then the handlers whose headers were queued go on.
    pub(in crate::server) fn flush<T>(&self, task: &mut Context<'_>, poll: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let _queued = {
            let (queued, connection) = &mut *self.0.lock();
            connection.get_or_insert_with(|| task.waker().clone());
            std::mem::take(queued)
        };
        poll(task)
    }
}
