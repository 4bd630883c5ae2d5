//! What commands set in motion: timers, tasks and events. A command records them in its context, and they count once it
//! has returned. So a command that panics has none.
//!
//! The leader writes an entry for each timer that is due, and the timer leaves the state in the entry that runs it.
//! Snapshots hold the timers, and the events too, so that a subscriber can resume on a node that has just restored one.

mod events;
mod listing;
mod log;
mod restarts;
mod rules;
mod saved;
mod tasks;
mod timers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::watch;
use traitwire::RpcResult;
use traitwire::sync::Mutex;

pub use self::events::EVENT_BYTES_MAX;
pub(super) use self::events::Events;
#[cfg(feature = "testing")]
pub(crate) use self::events::item_json;
pub(super) use self::listing::TimerCursor;
pub use self::log::{EventLog, events_gone};
pub(super) use self::restarts::Restart;
#[cfg(feature = "cli")]
pub(super) use self::saved::SavedCall;
pub(super) use self::saved::{EffectsHeader, RecordReader};
pub(crate) use self::tasks::{EndedAttempt, StoredTask, TaskNumber, TaskState, Tasks};
pub use self::timers::TIMERS_MAX;
pub(super) use self::timers::Timers;
pub(crate) use self::timers::{OverdueTimer, Queue, Timer};
use self::timers::{UnrunnableTimers, method_of};
use super::InvalidInput;
use super::machine::context::{ApplyContext, Effect};
use super::machine::task_id::{TakenIds, is_task_id};
use super::machine::timer_turn::TimerTurn;
use crate::services::raft::Index;
use crate::services::rsm::TimerCount;

/// The pending timers and the latest events of a state. Clones share them, so that nobody needs the lock of the state
/// to read them.
#[derive(Clone, Default)]
pub(crate) struct Effects(Arc<Shared>);

#[derive(Default)]
struct Shared {
    timers: Mutex<Timers>,
    // The next six fields are copies of what `timers` says, for readers that avoid its lock. `Effects::change_timers`
    // keeps them up to date.
    timer_len: AtomicUsize,
    timer_bytes: AtomicU64,
    has_dates: AtomicBool,
    may_have_taken_ids: AtomicBool,
    /// [`Effects::first_time_ms`] with its bits inverted, so that the default of 0 stands for `u64::MAX`: no timer.
    inverted_first_time_ms: AtomicU64,
    next_due_ms: watch::Sender<Option<u64>>,
    /// Wakes the dispatcher when a task may have become due.
    due_tasks: watch::Sender<()>,
    events: Mutex<Events>,
    /// Wakes the subscribers when `events` changes.
    emitted: watch::Sender<()>,
    /// Grows whenever the state may have changed.
    changes: watch::Sender<u64>,
}

impl Effects {
    /// Takes the effects that a command has recorded in `cx`, and carries them out: sets and cancels its timers, starts
    /// its tasks, adds its events, and wakes the subscribers. Returns whether there were any.
    pub(super) fn carry_out(&self, cx: &ApplyContext) -> bool {
        let effects = cx.take_effects();
        if effects.is_empty() {
            return false;
        }
        // The events are grouped by stream, because those of one command reach a subscriber as one item.
        let mut emitted: Vec<(&str, Vec<String>)> = Vec::new();
        self.change_timers(|timers| {
            for effect in effects {
                match effect {
                    Effect::Set { key, due_ms, call } => timers.set(&key, Queue::Time, due_ms, &call),
                    Effect::SetDate { key, date_ms, call } => timers.set(&key, Queue::Date, date_ms, &call),
                    Effect::Cancel { key } => drop(timers.cancel(&key)),
                    Effect::Start { id, call } => {
                        timers.tasks.start(id, call, cx.revision(), cx.time_ms());
                        self.note_due_tasks();
                    }
                    Effect::Emit { stream, json } => match emitted.iter_mut().find(|(name, _)| *name == stream) {
                        Some((_, events)) => events.push(json),
                        None => emitted.push((stream, vec![json])),
                    },
                }
            }
        });
        for (stream, events) in emitted {
            // The revision is the index of the command in the log.
            self.0.events.lock().add(stream, cx.revision(), cx.date_ms(), &events);
            // Without subscribers, this fails at once and spares the wake-up. A later one begins by reading the events.
            let _ = self.0.emitted.send(());
        }
        true
    }

    /// Runs `change` on the timers, and returns its result. Then it updates the copies that readers use to avoid the
    /// lock, and wakes those who watch the next due time if that has changed.
    fn change_timers<T>(&self, change: impl FnOnce(&mut Timers) -> T) -> T {
        let mut timers = self.0.timers.lock();
        let result = change(&mut timers);
        self.0.timer_len.store(timers.len() + timers.tasks.len(), Ordering::Relaxed);
        self.0.timer_bytes.store(timers.bytes() + timers.tasks.bytes(), Ordering::Relaxed);
        self.0.may_have_taken_ids.store(timers.may_have_taken_ids(), Ordering::Relaxed);
        self.0.has_dates.store(timers.queue(Queue::Date).len() > 0, Ordering::Relaxed);
        let first_time_ms = timers.queue(Queue::Time).next().map_or(u64::MAX, |timer| timer.due_ms);
        // The bits are inverted, so that the field's default of 0 stands for `u64::MAX`: no timer.
        self.0.inverted_first_time_ms.store(!first_time_ms, Ordering::Relaxed);
        send_if_changed(&self.0.next_due_ms, timers.next_due_ms());
        result
    }

    /// Removes the first timer, if it is due at this log time.
    pub(crate) fn take_due(&self, now_ms: u64) -> Option<Arc<Timer>> {
        // This spares the lock of the timers while none is due.
        let is_due = self.0.next_due_ms.borrow().is_some_and(|due_ms| due_ms <= now_ms);
        if !is_due {
            return None;
        }
        self.change_timers(|timers| timers.take_due(now_ms))
    }

    /// The first timer, if it is due at this log time.
    #[cfg(feature = "cli")]
    pub(super) fn first_due(&self, now_ms: u64) -> Option<Arc<Timer>> {
        let timers = self.0.timers.lock();
        if timers.next_due_ms()? <= now_ms { timers.first().cloned() } else { None }
    }

    /// Removes the timer with this key, whenever it is due.
    pub(crate) fn take(&self, key: &str) -> Option<Arc<Timer>> {
        self.change_timers(|timers| timers.cancel(key))
    }

    /// The turn of a timer that runs at this log time.
    pub(super) fn turn_of(&self, timer: &Timer, now_ms: u64) -> TimerTurn {
        self.0.timers.lock().turn_of(timer, now_ms)
    }

    /// The timer that runs next, if it was due before this log time.
    pub(crate) fn first_overdue(&self, now_ms: u64) -> Option<OverdueTimer> {
        self.0.timers.lock().first_overdue(now_ms)
    }

    /// Sets a timer again that [`Effects::take_due`] has removed.
    pub(crate) fn put_back(&self, timer: &Timer, queue: Queue, due_ms: u64) {
        self.change_timers(|timers| timers.set(timer.key(), queue, due_ms, timer.call()));
    }

    /// Gives the timers that have failed another try, by making them due at this log time.
    pub(crate) fn retry_failed(&self, now_ms: u64) {
        self.change_timers(|timers| {
            let failed: Vec<_> = timers.queue(Queue::Failed).cloned().collect();
            for timer in failed {
                // This replaces the timer with the same key, and so takes it out of the failed ones.
                timers.set(timer.key(), Queue::Time, now_ms, timer.call());
            }
        });
    }

    /// Makes those paused timers due again for whose calls `may_run` holds. They run in their order.
    pub(super) fn resume_paused(&self, may_run: impl Fn(&str) -> bool) {
        self.change_timers(|timers| {
            let resumed: Vec<_> = timers.queue(Queue::Paused).filter(|timer| may_run(timer.call())).cloned().collect();
            timers.requeue_first(&resumed);
        });
    }

    /// Notes the date at which log time was 0.
    pub(super) fn set_date_offset(&self, offset_ms: u64) {
        self.change_timers(|timers| timers.date_offset_ms = offset_ms);
    }

    /// The earliest log time for which a timer is set; `u64::MAX` if there is none.
    pub(super) fn first_time_ms(&self) -> u64 {
        !self.0.inverted_first_time_ms.load(Ordering::Relaxed)
    }

    /// Whether a timer is set for a date.
    pub(super) fn has_dates(&self) -> bool {
        self.0.has_dates.load(Ordering::Relaxed)
    }

    /// Checks that this binary can run all timers and tasks. `check` tests the call of one, and the error is for an
    /// operator.
    pub(super) fn check_timers(&self, check: fn(&str) -> Result<(), InvalidInput>) -> Result<(), String> {
        // This counts the calls that `check` refuses, and `finish` fails if there were any.
        let mut unrunnable = UnrunnableTimers::new(check);
        let timers = self.0.timers.lock();
        for timer in timers.iter() {
            unrunnable.check(timer.key(), timer.call());
        }
        for task in timers.tasks.iter() {
            unrunnable.check(&task.id, &task.call);
        }
        unrunnable.finish()
    }

    /// Calls `read` on the timers, under their lock.
    pub(super) fn read_timers<T>(&self, read: impl FnOnce(&Timers) -> T) -> T {
        read(&self.0.timers.lock())
    }

    /// Calls `read` on the events, under their lock.
    pub(super) fn read_events<T>(&self, read: impl FnOnce(&Events) -> T) -> T {
        read(&self.0.events.lock())
    }

    /// The numbers of pending and of failed timers, for each method that has any.
    pub(crate) fn timer_counts(&self) -> Vec<TimerCount> {
        self.0.timers.lock().counts()
    }

    /// All timers, pending and failed.
    #[cfg(feature = "testing")]
    pub(crate) fn timers(&self) -> Vec<Arc<Timer>> {
        self.0.timers.lock().iter().cloned().collect()
    }

    /// The number of timers that have failed.
    pub(crate) fn failed_count(&self) -> usize {
        self.0.timers.lock().queue(Queue::Failed).len()
    }

    /// The first timers that are due at this log time, up to `limit`, in the order in which they run.
    pub(super) fn due_timers(&self, now_ms: u64, limit: usize) -> Vec<Arc<Timer>> {
        self.0.timers.lock().due(now_ms, limit)
    }

    /// How many timers are due at this log time, up to `limit`.
    #[cfg(feature = "cli")]
    pub(super) fn count_due(&self, now_ms: u64, limit: usize) -> usize {
        self.0.timers.lock().count_due(now_ms, limit)
    }

    /// Watches the log time at which the first timer is due. The value is `None` while no timer is pending.
    pub(crate) fn next_due_ms(&self) -> watch::Receiver<Option<u64>> {
        self.0.next_due_ms.subscribe()
    }

    /// The number of timers that have neither run nor failed.
    pub(crate) fn timer_count(&self) -> usize {
        let timers = self.0.timers.lock();
        timers.len() - timers.queue(Queue::Failed).len()
    }

    /// About how much memory the timers and the tasks take.
    pub(super) fn timer_bytes(&self) -> u64 {
        self.0.timer_bytes.load(Ordering::Relaxed)
    }

    /// What the timers take at least. That is the same in every release.
    pub(super) fn timer_bytes_min(&self) -> u64 {
        self.0.timer_len.load(Ordering::Relaxed) as u64 * timers::OVERHEAD_BYTES
    }

    /// About how much memory the events take.
    pub(super) fn event_bytes(&self) -> u64 {
        self.0.events.lock().streams.values().map(|stream| stream.bytes() as u64).sum()
    }

    /// Whether there are [`TIMERS_MAX`] timers and tasks, including failed ones.
    pub(crate) fn is_full(&self) -> bool {
        self.0.timer_len.load(Ordering::Relaxed) >= TIMERS_MAX
    }

    /// The next items of a stream after a revision, each with its own revision.
    ///
    /// # Errors
    /// If some events after that revision are gone.
    pub(crate) fn events_after(&self, stream: &str, revision: Index) -> RpcResult<Vec<(Index, Bytes)>> {
        self.0.events.lock().after(stream, revision)
    }

    /// Changes with each new event.
    pub(crate) fn emitted(&self) -> watch::Receiver<()> {
        self.0.emitted.subscribe()
    }

    /// Drops all events, and notes that nothing is known of those up to a revision.
    pub(crate) fn begin_at(&self, revision: Index) {
        *self.0.events.lock() = Events::beginning_at(revision);
    }

    /// Notes how often the state has changed in this process. A new count wakes the live queries.
    pub(crate) fn note_changes(&self, count: u64) {
        send_if_changed(&self.0.changes, count);
    }

    /// Watches how often the state has changed in this process.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }
}

/// Tasks.
impl Effects {
    /// What a command needs to know of the tasks. `None` if no id is taken, as in every service without tasks.
    pub(super) fn taken_ids(&self) -> Option<TakenIds> {
        if !self.0.may_have_taken_ids.load(Ordering::Relaxed) {
            return None;
        }
        let effects = self.clone();
        Some(TakenIds::new(move |id| effects.0.timers.lock().is_taken(id)))
    }

    /// Carries out what has become of tasks at this log time.
    pub(crate) fn end_attempts(&self, attempts: &[EndedAttempt], now_ms: u64) {
        self.change_timers(|timers| {
            for ended in attempts {
                rules::end_attempt(timers, ended, now_ms);
            }
        });
    }

    /// Notes the pace that applies if the `then` of this task starts it again.
    pub(super) fn expect_then(&self, task: &StoredTask, restart: Restart) {
        self.0.timers.lock().tasks.expect_then(task, restart);
    }

    /// Notes that the timer with this key has run. If it was a `then` and has started its own task, that is paced.
    pub(super) fn note_timer_run(&self, key: &str) {
        if is_task_id(key) {
            self.0.timers.lock().tasks.pace_restart(key);
        }
    }

    /// Gives the failed tasks all their attempts again, from this log time on.
    pub(crate) fn retry_failed_tasks(&self, now_ms: u64) {
        self.change_timers(|timers| timers.tasks.retry_failed(now_ms));
        self.note_due_tasks();
    }

    /// Adds a task of another state.
    #[cfg(feature = "testing")]
    pub(crate) fn put_task(&self, task: &StoredTask) {
        self.change_timers(|timers| timers.tasks.insert(task.clone()));
    }

    /// Calls `read` on the tasks, under their lock.
    pub(crate) fn read_tasks<T>(&self, read: impl FnOnce(&Tasks) -> T) -> T {
        read(&self.0.timers.lock().tasks)
    }

    /// About how much memory the timers of one method take.
    pub(super) fn timer_bytes_of(&self, method: &str) -> u64 {
        self.0.timers.lock().bytes_of(method)
    }

    /// About how much memory the timers or the tasks of one method take, including the failed ones.
    pub(super) fn pending_bytes_of(&self, method: &str) -> u64 {
        let timers = self.0.timers.lock();
        timers.bytes_of(method) + timers.tasks.of_method(method).map_or(0, |tasks| tasks.bytes)
    }

    /// Changes when a task may have become due other than by the passing of real time.
    pub(super) fn due_tasks(&self) -> watch::Receiver<()> {
        self.0.due_tasks.subscribe()
    }

    pub(crate) fn note_due_tasks(&self) {
        // This fails at once where no dispatcher runs, as on a follower.
        let _ = self.0.due_tasks.send(());
    }
}

/// The methods of the timers that these effects set, and of the tasks that they start.
pub(super) fn scheduled_methods(effects: &[Effect]) -> BTreeSet<String> {
    let mut methods = BTreeSet::new();
    for effect in effects {
        if let Effect::Set { call, .. } | Effect::SetDate { call, .. } | Effect::Start { call, .. } = effect
            && !methods.contains(method_of(call))
        {
            methods.insert(method_of(call).to_owned());
        }
    }
    methods
}

/// Publishes a value, and wakes the receivers only if it is new.
fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|published| {
        let has_changed = *published != value;
        *published = value;
        has_changed
    });
}
