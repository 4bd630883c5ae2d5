//! Tells handlers when a connection of HTTP/2 has written their response headers, which h2 does not report.

use std::task::{Context, Waker};

use crate::call::EarlyHeaders;
use crate::sync::Mutex;

/// The headers that h2 has queued since their connection last ran; at most one entry for each open request.
#[derive(Debug, Default)]
pub(in crate::server) struct QueuedHeaders(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    /// Dropping one tells its handler that the headers have been written.
    headers: Vec<EarlyHeaders>,
    /// Wakes the task of the connection.
    connection: Option<Waker>,
}

impl QueuedHeaders {
    /// Notes that h2 has queued the headers of a response.
    pub(in crate::server) fn push(&self, headers: EarlyHeaders) {
        let mut queue = self.0.lock();
        queue.headers.push(headers);
        // The connection's task may have written the headers already, on another thread. Without a wake-up it might not
        // call `flush` again, and the handler would go on waiting.
        let connection = queue.connection.take();
        drop(queue);
        if let Some(connection) = connection {
            connection.wake();
        }
    }

    /// Runs `poll`, which writes as much as the socket takes. Then the handlers whose headers were queued go on.
    pub(in crate::server) fn flush<T>(&self, task: &mut Context<'_>, poll: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let queued = {
            let mut queue = self.0.lock();
            queue.connection.get_or_insert_with(|| task.waker().clone());
            std::mem::take(&mut queue.headers)
        };
        let polled = poll(task);
        // Dropping an entry wakes the handler that waits for its headers to leave.
        drop(queued);
        polled
    }
}
