//! The runtime of a worker, which keeps its functions off the threads of the node.
//!
//! A function may block, as one does that renders a PDF. So each poll of an attempt runs on a thread of the runtime's
//! blocking pool. The runtime's own thread drives only the connections and timers of the attempts, which therefore go
//! on while one of them blocks.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::future::BoxFuture;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::JoinSet;
use traitwire::codegen::lower_default_reply_bytes;
use traitwire::sync::Mutex;

use crate::rsm::memory::memory_limit;

/// Twice what a thread of Tokio has. A function that overflows its stack ends the process.
const STACK_BYTES: usize = 4 << 20;

/// `ulimit` counts whole stacks, so they get a sixteenth of the memory: 16 of 256 MiB.
const MEMORY_PER_THREAD: u64 = 16 * STACK_BYTES as u64;
const THREADS_MIN: u64 = 4;
const THREADS_MAX: u64 = 64;

/// How many threads the pool of a node with this much memory may have.
fn thread_count(memory: Option<u64>) -> usize {
    let count = memory.map_or(THREADS_MAX, |bytes| bytes / MEMORY_PER_THREAD);
    count.clamp(THREADS_MIN, THREADS_MAX) as usize
}

/// The 16 attempts of a method read their replies at the same time, and each reply is copied while it is decoded.
const MEMORY_PER_REPLY_BYTE: u64 = 256;
const REPLY_BYTES_MIN: u64 = 1 << 20;

/// How large a reply an attempt may read on a node with this much memory.
fn reply_bytes_max(memory: Option<u64>) -> usize {
    let bytes = memory.map_or(u64::MAX, |bytes| bytes / MEMORY_PER_REPLY_BYTE);
    usize::try_from(bytes.max(REPLY_BYTES_MIN)).unwrap_or(usize::MAX)
}

/// The threads of one worker. The first attempt starts them, so a node that has never led has none.
#[derive(Default)]
pub(super) struct WorkerThreads(Mutex<Option<Started>>);

struct Started {
    runtime: Handle,
    /// The runtime shuts down when this is dropped.
    _running: oneshot::Sender<()>,
}

/// Shuts a runtime down without waiting for the functions that block.
struct Abandoned(Option<Runtime>);

impl Drop for Abandoned {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl WorkerThreads {
    fn runtime(&self) -> io::Result<Handle> {
        let mut started = self.0.lock();
        if let Some(started) = &*started {
            return Ok(started.runtime.clone());
        }
        let memory = memory_limit();
        let reply_bytes = reply_bytes_max(memory);
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(thread_count(memory))
            .on_thread_start(move || lower_default_reply_bytes(reply_bytes))
            .thread_name("worker")
            .thread_stack_size(STACK_BYTES)
            .build()?;
        let handle = runtime.handle().clone();
        let abandoned = Abandoned(Some(runtime));
        let (running, ended) = oneshot::channel();
        std::thread::Builder::new().name("worker-io".to_owned()).spawn(move || {
            let abandoned = abandoned;
            lower_default_reply_bytes(reply_bytes);
            if let Some(runtime) = &abandoned.0 {
                // Nothing is ever sent on this channel: it closes when the worker is dropped.
                let _ = runtime.block_on(ended);
            }
        })?;
        *started = Some(Started { runtime: handle.clone(), _running: running });
        Ok(handle)
    }
}

/// What one method may use of the threads: half of them, so that it holds up no other if all its attempts block.
pub(super) struct ThreadShare {
    threads: Arc<WorkerThreads>,
    permits: Arc<Semaphore>,
}

impl ThreadShare {
    pub(super) fn new(threads: Arc<WorkerThreads>) -> Self {
        Self { threads, permits: Arc::new(Semaphore::new(thread_count(memory_limit()) / 2)) }
    }

    /// Starts `future` on the threads. It is not polled again once the set is dropped.
    ///
    /// # Errors
    /// If the runtime cannot be started.
    pub(super) fn spawn<T: Send + 'static>(&self, future: BoxFuture<'static, T>) -> io::Result<JoinSet<Option<T>>> {
        let mut running = JoinSet::new();
        running.spawn_on(poll_in_pool(future, self.permits.clone()), &self.threads.runtime()?);
        Ok(running)
    }
}

/// Notes that a future wants to be polled again.
#[derive(Default)]
struct Wakeup(Notify);

impl std::task::Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Runs a future to its end, with each poll on a thread of the pool. A future that waits holds no thread. `None` if it
/// panics, or the runtime shuts down.
async fn poll_in_pool<T: Send + 'static>(mut future: BoxFuture<'static, T>, permits: Arc<Semaphore>) -> Option<T> {
    let wakeup = Arc::new(Wakeup::default());
    // Dropping the set cancels a poll that still waits for a thread.
    let mut polling = JoinSet::new();
    loop {
        let permit = permits.clone().acquire_owned().await.ok()?;
        let waker = Waker::from(wakeup.clone());
        polling.spawn_blocking(move || {
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            drop(permit);
            (future, polled)
        });
        let (returned, polled) = polling.join_next().await?.ok()?;
        if let Poll::Ready(output) = polled {
            return Some(output);
        }
        future = returned;
        wakeup.0.notified().await;
    }
}

/// Whether the clock of the current runtime is paused, as in the simulator and in many tests. Tokio has no function
/// that tells, so this compares it with the system's clock.
pub(super) fn is_clock_paused() -> bool {
    let before = tokio::time::Instant::now();
    let real = std::time::Instant::now();
    while std::time::Instant::now() == real {
        std::hint::spin_loop();
    }
    tokio::time::Instant::now() == before
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_replies_follows_the_memory() {
        for (memory, expected) in [(Some(96 << 20), 1 << 20), (Some(512 << 20), 2 << 20), (None, usize::MAX)] {
            assert_eq!(reply_bytes_max(memory), expected, "{memory:?}");
        }
    }

    #[test]
    fn the_number_of_threads_follows_the_memory() {
        for (mib, expected) in [(Some(96), 4), (Some(192), 4), (Some(448), 7), (Some(65_536), 64), (None, 64)] {
            assert_eq!(thread_count(mib.map(|mib: u64| mib << 20)), expected, "{mib:?}");
        }
    }
}
