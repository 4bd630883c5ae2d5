//! The threads that read rows into the cache. They start when there is work, and end when there has been none for a
//! while.
//!
//! They are not tokio's: a replay has no runtime, and 64 stacks of the usual size would count against `ulimit -d`.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, PoisonError};
use std::thread;
use std::time::Duration;

use traitwire::sync::Mutex;

use super::ROWS_MAX;
use super::speed::ReadSpeed;
use crate::rows::base::BaseView;
use crate::rows::damage::Damage;
use crate::rows::lookup::Lookup;

/// The most reads at once. With 1 ms for each, that is more rows than one node can use.
pub(super) const THREADS_MAX: usize = 64;

/// The stacks of all threads together are no larger than the cache, so a small node has fewer threads.
const STACK_BYTES: usize = 256 << 10;

const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// Commands and queries each bound their own rows. More wait only if commands have given up on a disk that hangs.
const QUEUED_MAX: usize = 2 * ROWS_MAX;

/// Anything whose drop tells a waiter that its rows are read, such as the sender of a channel.
pub(super) type Completion = Box<dyn Send + Sync>;

/// Whose rows come first.
#[derive(Clone, Copy)]
pub(crate) enum Priority {
    /// All later calls wait for these, queries too.
    Commands,
    Queries,
}

/// What the reads of one plan share. The last of them drops it.
pub(super) struct Batch {
    view: Arc<dyn BaseView>,
    damage: Arc<Damage>,
    _completion: Completion,
}

impl Batch {
    pub(super) fn new(view: Arc<dyn BaseView>, damage: Arc<Damage>, completion: Completion) -> Arc<Self> {
        Arc::new(Self { view, damage, _completion: completion })
    }
}

struct Read {
    batch: Arc<Batch>,
    lookup: Lookup,
}

pub(super) struct Pool(Arc<Shared>);

struct Shared {
    queue: Mutex<Queue>,
    /// Signalled for each new read, and when the pool closes.
    has_work: Condvar,
    thread_ended: Condvar,
    threads_max: usize,
    speed: Arc<ReadSpeed>,
}

#[derive(Default)]
struct Queue {
    reads: VecDeque<Read>,
    thread_count: usize,
    /// The threads that are in a read. Each of the others is about to take one, if there is any.
    busy_count: usize,
    is_closed: bool,
}

impl Pool {
    pub(super) fn new(speed: Arc<ReadSpeed>, cache_bytes: u64) -> Self {
        let threads_max = (cache_bytes / STACK_BYTES as u64).clamp(1, THREADS_MAX as u64) as usize;
        let queue = Mutex::default();
        Self(Arc::new(Shared { queue, has_work: Condvar::new(), thread_ended: Condvar::new(), threads_max, speed }))
    }

    /// Queues reads. Those without room or without a thread are dropped, and left to their calls.
    pub(super) fn read(&self, batch: Arc<Batch>, mut lookups: Vec<Lookup>, priority: Priority) {
        let mut queue = self.0.queue.lock();
        if queue.is_closed {
            return;
        }
        lookups.truncate(QUEUED_MAX - queue.reads.len());
        let count = lookups.len();
        for lookup in lookups {
            let read = Read { batch: batch.clone(), lookup };
            match priority {
                Priority::Commands => queue.reads.push_front(read),
                Priority::Queries => queue.reads.push_back(read),
            }
        }
        self.start_threads(&mut queue);
        drop(queue);
        for _ in 0..count.min(self.0.threads_max) {
            self.0.has_work.notify_one();
        }
    }

    /// Starts threads until each read has one, or no more are allowed.
    fn start_threads(&self, queue: &mut Queue) {
        let wanted = self.0.threads_max.min(queue.busy_count + queue.reads.len());
        while queue.thread_count < wanted {
            let shared = self.0.clone();
            let builder = thread::Builder::new().name("table-reader".into()).stack_size(STACK_BYTES);
            // The system may allow no more threads. Fewer are only slower.
            if builder.spawn(move || shared.run_thread()).is_err() {
                break;
            }
            queue.thread_count += 1;
        }
        if queue.thread_count == 0 {
            queue.reads.clear();
        }
    }

    /// Drops the reads that wait, and blocks until all threads have ended. Dropping a view may delete files, which must
    /// not happen once another node has the directory.
    pub(super) fn close(&self) {
        self.0.stop();
        let queue = self.0.queue.lock();
        drop(self.0.thread_ended.wait_while(queue, |queue| queue.thread_count > 0));
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl Shared {
    fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        queue.reads.clear();
        self.has_work.notify_all();
    }

    fn run_thread(&self) {
        let mut queue = self.queue.lock();
        loop {
            let has_nothing_to_do = |queue: &mut Queue| queue.reads.is_empty() && !queue.is_closed;
            let woken = self.has_work.wait_timeout_while(queue, IDLE_TIME_MAX, has_nothing_to_do);
            queue = woken.unwrap_or_else(PoisonError::into_inner).0;
            let Some(read) = queue.reads.pop_front() else { break };
            queue.busy_count += 1;
            drop(queue);
            self.carry_out(read);
            queue = self.queue.lock();
            queue.busy_count -= 1;
        }
        queue.thread_count -= 1;
        self.thread_ended.notify_all();
    }

    /// An error is damage like that which a call or the scrub finds, whether or not a call will need this row.
    fn carry_out(&self, Read { batch, lookup }: Read) {
        let (result, _took) = self.speed.time(|| batch.view.warm(&lookup));
        if let Err(error) = result {
            batch.damage.note(&error);
        }
    }
}
