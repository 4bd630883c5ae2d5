//! The thread that writes to the disk. It drains its queue, writes once, syncs once and confirms everything. The next
//! batch gathers while a sync runs, so the sync itself is the batching window.
//!
//! The thread reports a sync before the storage allocates its next segment, so an allocation delays no commit.
//!
//! A storage that never blocks needs no thread: handing over a batch would take longer than writing it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::core::{DiskSpace, Op, Persist, Position};
use crate::platform;
use crate::services::raft::Entry;
use crate::shared::metrics::RaftMetrics;
use crate::storage::{Storage, StorageError};

/// The greatest number of waiting batches. With more, the driver accepts no more work.
const BATCHES_MAX: u64 = 64;

/// The disk counts as idle this long after the last batch. Then [`Storage::idle`] runs, and the space is checked again.
const IDLE_AFTER: Duration = Duration::from_millis(100);

/// A report of the disk. Only the newest one matters.
#[derive(Clone, Debug)]
pub(super) struct Report {
    /// Everything up to this position is on the disk.
    pub(super) durable: Position,
    /// Whether there is space for entries.
    pub(super) space: DiskSpace,
    /// The error after which nothing more is written.
    pub(super) failed: Option<Arc<StorageError>>,
    /// The number of written batches.
    batches: u64,
}

/// Knows how long the disk has been writing a single batch.
#[derive(Clone, Debug)]
pub(crate) struct DiskWatch {
    origin: Instant,
    /// The beginning of the current write, in microseconds after `origin`. 0 while the disk is idle.
    began_us: Arc<AtomicU64>,
}

impl DiskWatch {
    fn new() -> Self {
        Self { origin: Instant::now(), began_us: Arc::default() }
    }

    fn begin(&self) {
        let us = u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.began_us.store(us.max(1), Ordering::Relaxed);
    }

    fn end(&self) {
        self.began_us.store(0, Ordering::Relaxed);
    }

    /// How long the current write has taken. `None` while the disk is idle.
    pub(crate) fn busy_for(&self) -> Option<Duration> {
        match self.began_us.load(Ordering::Relaxed) {
            0 => None,
            began_us => Some(self.origin.elapsed().saturating_sub(Duration::from_micros(began_us))),
        }
    }
}

/// The driver's handle to the disk.
pub(super) struct Disk {
    mode: WriterMode,
    /// The number of batches that were handed to the writer.
    sent: u64,
    reports: watch::Receiver<Report>,
    watch: DiskWatch,
    /// When an inline writer last wrote a batch or did its idle work. `None` outside the simulator, where an inline
    /// writer does its idle work only when it is closed.
    worked_at: Option<tokio::time::Instant>,
}

/// The place in which batches are written.
enum WriterMode {
    /// A separate thread.
    Thread { jobs: Sender<Persist>, thread: JoinHandle<()> },
    /// The task of the driver.
    Inline(Writer),
}

impl Disk {
    /// Starts the thread, if the storage needs one.
    pub(super) fn start(mut storage: Box<dyn Storage>, metrics: Arc<RaftMetrics>) -> std::io::Result<Self> {
        let first = Report { durable: 0, space: storage.space(), failed: None, batches: 0 };
        let (reports_in, reports) = watch::channel(first);
        // An immediate storage never blocks, so the driver's own task can write to it.
        let is_immediate = storage.is_immediate();
        let watch = DiskWatch::new();
        let writer = Writer { storage, reports: reports_in, has_idle_work: false, watch: watch.clone(), metrics };
        let mode = if is_immediate {
            WriterMode::Inline(writer)
        } else {
            let (jobs, queue) = channel();
            let thread = std::thread::Builder::new().name("raft-disk".into()).spawn(move || writer.run(&queue))?;
            WriterMode::Thread { jobs, thread }
        };
        // Only in the simulator does an inline writer do idle work after a pause, which counts from `worked_at`.
        let worked_at = platform::is_simulated().then(tokio::time::Instant::now);
        Ok(Self { mode, sent: 0, reports, watch, worked_at })
    }

    /// Returns the watch that notices if a write hangs.
    pub(super) fn watch(&self) -> DiskWatch {
        self.watch.clone()
    }

    /// Accepts a batch. A report confirms it once it is on the disk.
    pub(super) fn write(&mut self, batch: Persist) {
        self.sent += 1;
        match &mut self.mode {
            WriterMode::Thread { jobs, .. } => {
                // A thread that has ended has reported the reason.
                let _ = jobs.send(batch);
            }
            WriterMode::Inline(writer) => {
                let written = writer.write(batch, std::iter::empty());
                writer.report_failure(written);
                if let Some(worked_at) = &mut self.worked_at {
                    *worked_at = tokio::time::Instant::now();
                }
            }
        }
    }

    /// Whether the driver may create more batches.
    pub(super) fn has_room(&self) -> bool {
        self.sent - self.reports.borrow().batches < BATCHES_MAX
    }

    /// Whether [`Disk::changed`] would return at once.
    pub(super) fn has_changed(&self) -> bool {
        self.reports.has_changed().unwrap_or(true)
    }

    /// Waits for a new report, which may never come while nothing is written. If the thread has ended, it returns a
    /// report with `failed` set.
    pub(super) async fn changed(&mut self) -> Report {
        // An inline writer has no thread to do its idle work, so that happens here while there is nothing to report.
        // This applies only in the simulator: elsewhere `worked_at` is `None`.
        while let WriterMode::Inline(writer) = &mut self.mode
            && let Some(worked_at) = &mut self.worked_at
            && !self.reports.has_changed().unwrap_or(true)
            && let Some(idle_at) = worked_at.checked_add(writer.idle_after())
        {
            tokio::time::sleep_until(idle_at).await;
            let result = writer.idle();
            writer.report_failure(result);
            *worked_at = tokio::time::Instant::now();
        }
        let has_ended = self.reports.changed().await.is_err();
        let mut report = self.reports.borrow_and_update().clone();
        if has_ended && report.failed.is_none() {
            // A thread that ends with an error reports it. The message of a panic is on standard error.
            report.failed = Some(Arc::new(StorageError::Panicked));
        }
        report
    }

    /// The newest report.
    pub(super) fn report(&self) -> Report {
        self.reports.borrow().clone()
    }

    /// Waits until all accepted batches are written.
    ///
    /// # Errors
    /// If writing them fails.
    pub(super) async fn close(self) -> Result<(), Arc<StorageError>> {
        let panicked = match self.mode {
            WriterMode::Thread { jobs, thread } => {
                // Closing the queue makes the thread write what is left, and end.
                drop(jobs);
                let joined = tokio::task::spawn_blocking(move || thread.join()).await;
                matches!(joined, Ok(Err(_)))
            }
            WriterMode::Inline(mut writer) => {
                let result = writer.idle();
                writer.report_failure(result);
                false
            }
        };
        match &self.reports.borrow().failed {
            Some(error) => Err(error.clone()),
            None if panicked => Err(Arc::new(StorageError::Panicked)),
            None => Ok(()),
        }
    }
}

/// Writes batches to a storage.
struct Writer {
    storage: Box<dyn Storage>,
    reports: watch::Sender<Report>,
    /// Whether something was written since the disk was last idle, or the storage has left work for the next time.
    has_idle_work: bool,
    /// Written by the thread alone.
    watch: DiskWatch,
    metrics: Arc<RaftMetrics>,
}

impl Writer {
    /// The body of the thread. It ends when the queue is closed or the disk fails.
    fn run(mut self, queue: &Receiver<Persist>) {
        let written = self.write_all(queue);
        self.report_failure(written);
    }

    fn report_failure(&self, written: Result<(), StorageError>) {
        if let Err(error) = written {
            tracing::error!("the disk has failed, and nothing more is written: {error}");
            self.reports.send_modify(|report| report.failed = Some(Arc::new(error)));
        }
    }

    /// Writes the batches of the queue as they arrive, and does idle work in the pauses. Returns only when the queue is
    /// closed or the storage fails.
    fn write_all(&mut self, queue: &Receiver<Persist>) -> Result<(), StorageError> {
        loop {
            let next = queue.recv_timeout(self.idle_after());
            // The watch times this piece of work, so that other tasks can notice a disk that hangs.
            self.watch.begin();
            match next {
                Ok(batch) => self.write(batch, queue.try_iter())?,
                Err(RecvTimeoutError::Timeout) => self.idle()?,
                Err(RecvTimeoutError::Disconnected) => return self.idle(),
            }
            self.watch.end();
        }
    }

    /// How long to wait for a batch before [`Writer::idle`]. Without idle work there is no limit.
    fn idle_after(&self) -> Duration {
        if self.needs_idle() { IDLE_AFTER } else { Duration::MAX }
    }

    /// Whether [`Storage::idle`] is due. It always is on a full disk: a node that waits for space must notice if its
    /// disk fails.
    fn needs_idle(&self) -> bool {
        let is_full = self.reports.borrow().space == DiskSpace::Full;
        self.has_idle_work || is_full
    }

    /// Writes a batch together with all that wait after it, syncs once, and reports them to the driver as durable.
    fn write(&mut self, first: Persist, waiting: impl Iterator<Item = Persist>) -> Result<(), StorageError> {
        let mut durable = 0;
        let mut batches = 0;
        for batch in std::iter::once(first).chain(waiting) {
            self.storage.append(&batch.ops)?;
            self.metrics.logged_bytes.inc_by(batch.ops.iter().map(command_bytes).sum::<usize>() as u64);
            durable = batch.position;
            batches += 1;
        }
        let began = Instant::now();
        // The closure runs as soon as the sync is done, before the storage allocates its next segment.
        self.storage.sync_then(&mut || {
            self.metrics.synced(began.elapsed());
            self.reports.send_modify(|report| {
                report.durable = durable;
                report.batches += batches;
            });
        })?;
        self.has_idle_work = true;
        self.report_space();
        Ok(())
    }

    fn report_space(&mut self) {
        let space = self.storage.space();
        self.reports.send_if_modified(|report| {
            let has_changed = report.space != space;
            report.space = space;
            has_changed
        });
    }

    /// Lets the storage do its idle work, and checks the space.
    fn idle(&mut self) -> Result<(), StorageError> {
        if self.needs_idle() {
            self.storage.idle()?;
            self.has_idle_work = self.storage.has_idle_work();
        }
        self.report_space();
        Ok(())
    }
}

fn command_bytes(op: &Op) -> usize {
    if let Op::Append { entries, .. } = op { entries.iter().map(Entry::command_bytes).sum() } else { 0 }
}
