//! Threads that serve connections.
//!
//! Each has a runtime of its own, and a connection stays on one. So the calls of a connection begin in the order in
//! which they arrive, and the threads share neither a scheduler nor timers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The most threads of a server.
const THREADS_MAX: usize = 256;

/// What Linux gives the main thread, so that a handler which fits there fits here.
const STACK_BYTES: usize = 8 << 20;

/// The file descriptors of a runtime: its poller twice, its waker, and a pipe for signals.
const DESCRIPTORS_PER_THREAD: usize = 4;

/// The threads end with their tasks when this is dropped.
pub(in crate::server) struct Pool {
    threads: Vec<Worker>,
    /// Where the search for a thread begins, so that short connections take turns.
    turn: AtomicUsize,
}

/// One thread of a pool.
struct Worker {
    handle: WorkerHandle,
    /// The thread exits when this is dropped.
    _running: oneshot::Sender<()>,
}

/// Assigns a connection to a thread. The clones count the connections of that thread.
#[derive(Clone)]
pub(in crate::server) struct WorkerHandle(Arc<Handle>);

impl Pool {
    pub(in crate::server) fn start(threads: usize) -> io::Result<Self> {
        let threads = (0..threads.min(THREADS_MAX)).map(Worker::start).collect::<io::Result<_>>();
        let explain = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot start the threads for connections: {error}"))
        };
        Ok(Self { threads: threads.map_err(explain)?, turn: AtomicUsize::new(0) })
    }

    /// How many file descriptors the runtimes of the threads take.
    pub(in crate::server) fn descriptors(&self) -> usize {
        self.threads.len() * DESCRIPTORS_PER_THREAD
    }

    /// A handle of the thread with the fewest connections, if there are threads. Each search begins one thread further
    /// on, so that threads with equally few take turns.
    pub(in crate::server) fn pick_worker(&self) -> Option<WorkerHandle> {
        if self.threads.is_empty() {
            return None;
        }
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % self.threads.len();
        let workers = self.threads[first..].iter().chain(&self.threads[..first]);
        // Each connection holds a clone of its thread's handle.
        let least_busy = workers.min_by_key(|worker| Arc::strong_count(&worker.handle.0))?;
        Some(least_busy.handle.clone())
    }
}

impl Worker {
    /// Starts a thread, and waits until it has a runtime.
    fn start(number: usize) -> io::Result<Self> {
        let (report_start, started) = std::sync::mpsc::sync_channel(1);
        let (running, ended) = oneshot::channel();
        // The runtime is built on the new thread, because it must not be dropped within another one. The report cannot
        // fail, since this function waits for it.
        let run = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = report_start.send(Ok(runtime.handle().clone()));
                // Nothing is ever sent on this channel: it closes when the pool is dropped.
                let _ = runtime.block_on(ended);
            }
            Err(error) => {
                let _ = report_start.send(Err(error));
            }
        };
        std::thread::Builder::new().name(format!("connections-{number}")).stack_size(STACK_BYTES).spawn(run)?;
        // The outer error means that the thread has died, and the inner one that it could not build its runtime.
        let runtime = started.recv().map_err(io::Error::other)??;
        Ok(Self { handle: WorkerHandle(Arc::new(runtime)), _running: running })
    }
}

impl WorkerHandle {
    /// Runs a connection on its thread.
    pub(in crate::server) fn serve(self, connection: impl Future<Output = ()> + Send + 'static) {
        let connection = Box::pin(connection);
        Handle::clone(&self.0).spawn(async move {
            connection.await;
            // The handle counts the connection until here.
            drop(self);
        });
    }
}
