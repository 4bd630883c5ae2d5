//! The pending timers, by their keys and in the order of their times.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use traitwire::log::Excerpt;
use traitwire_raft_client::replicated::call::first_member;

use super::tasks::Tasks;
use crate::rsm::InvalidInput;
use crate::rsm::machine::task_id::is_task_id;
use crate::rsm::machine::timer_turn::TimerTurn;
use crate::services::rsm::TimerCount;

/// With this many pending timers, a cluster accepts only commands that free space.
pub const TIMERS_MAX: usize = 10_000_000;

/// About how much memory a timer takes besides its key and its call. It decides which commands run: keep it.
pub(super) const OVERHEAD_BYTES: u64 = 112;

/// What a timer waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queue {
    /// A log time.
    Time,
    /// A date, in milliseconds since 1970.
    Date,
    /// It has panicked or returned `Err`, and waits for another version or for an operator.
    Failed,
    /// It became due while its method was paused. Here it holds back neither other timers nor command time.
    Paused,
}

const QUEUE_COUNT: usize = 4;

/// A call that is to run later.
#[derive(Debug)]
pub(crate) struct Timer {
    queue: Queue,
    /// A log time, or a date if the timer is in [`Queue::Date`].
    pub(crate) due_ms: u64,
    /// Orders the timers of one millisecond as they were set. Only the order is the same on every node.
    pub(super) number: u64,
    key_bytes: u32,
    /// The key, which has `key_bytes`, and then the call. They share one allocation.
    text: Box<str>,
}

impl Timer {
    pub(crate) fn queue(&self) -> Queue {
        self.queue
    }

    pub(crate) fn key(&self) -> &str {
        &self.text[..self.key_bytes as usize]
    }

    pub(crate) fn call(&self) -> &str {
        &self.text[self.key_bytes as usize..]
    }

    pub(in crate::rsm) fn method(&self) -> &str {
        method_of(self.call())
    }

    /// About how much memory the timer takes.
    pub(in crate::rsm) fn bytes(&self) -> u64 {
        OVERHEAD_BYTES + self.text.len() as u64
    }
}

/// A timer that should have run.
#[derive(Debug, PartialEq)]
pub(crate) struct OverdueTimer {
    pub(crate) method: String,
    /// How long ago it was due.
    pub(crate) late_by: Duration,
}

/// The method of a call: `jobs.expire` for `{"jobs.expire":{"id":7}}`. Empty if the call has another form.
pub(super) fn method_of(call: &str) -> &str {
    first_member(call).map_or("", |(method, _)| method)
}

/// Collects the timers that this binary cannot run.
pub(super) struct UnrunnableTimers {
    check: fn(&str) -> Result<(), InvalidInput>,
    by_method: BTreeMap<String, UnrunnableMethod>,
}

struct UnrunnableMethod {
    timer_count: u64,
    is_task: bool,
    first_reason: String,
}

impl UnrunnableTimers {
    /// `check` tests whether the call of a timer can run.
    pub(super) fn new(check: fn(&str) -> Result<(), InvalidInput>) -> Self {
        Self { check, by_method: BTreeMap::new() }
    }

    /// Counts the call of a timer or a task if it cannot run. `key` is its stored key.
    pub(super) fn check(&mut self, key: &str, call: &str) {
        if let Err(InvalidInput(first_reason)) = (self.check)(call) {
            let method = self.by_method.entry(method_of(call).to_owned());
            method
                .or_insert(UnrunnableMethod { timer_count: 0, is_task: is_task_id(key), first_reason })
                .timer_count += 1;
        }
    }

    /// Fails with a message for an operator if any timer was counted.
    pub(super) fn finish(self) -> Result<(), String> {
        if self.by_method.is_empty() {
            return Ok(());
        }
        let mut descriptions = Vec::new();
        for (method, UnrunnableMethod { timer_count, is_task, first_reason }) in &self.by_method {
            let kind = if *is_task { "task" } else { "timer" };
            let timers = if *timer_count == 1 { kind.to_owned() } else { format!("{kind}s") };
            let reason = Excerpt(first_reason);
            descriptions.push(format!("{timer_count} pending {timers} of `{}` ({reason})", Excerpt(method)));
        }
        let list = descriptions.join(", ");
        Err(format!(
            "this binary cannot run {list}. Keep the method and its arguments until `status` shows none of them"
        ))
    }
}

/// The timers of one method.
#[derive(Default)]
struct MethodTimers {
    /// Indexed by [`Queue`].
    counts: [u64; QUEUE_COUNT],
    bytes: u64,
}

/// The timers of a state, pending and failed, and the tasks, which become timers.
///
/// Invariant: each timer is in `by_key`, in its queue, and in `methods`.
#[derive(Default)]
pub(in crate::rsm) struct Timers {
    by_key: BTreeSet<ByKey>,
    /// Indexed by [`Queue`].
    queues: [BTreeSet<ByTime>; QUEUE_COUNT],
    methods: BTreeMap<Box<str>, MethodTimers>,
    pub(in crate::rsm) tasks: Tasks,
    /// Whether a timer has ever had the key of a task.
    has_had_outcome: bool,
    /// The date at which log time was 0, by the clock of the leader.
    pub(in crate::rsm) date_offset_ms: u64,
    /// How many timers were ever set, which gives each its [`Timer::number`].
    set_count: u64,
    /// The sum of [`Timer::bytes`].
    bytes: u64,
}

impl Timers {
    /// Sets a timer. It replaces any with the same key, in whichever queue. Timers are numbered as they are set, so
    /// that those of one queue and millisecond run in that order.
    pub(super) fn set(&mut self, key: &str, queue: Queue, due_ms: u64, call: &str) {
        self.cancel(key);
        self.set_count += 1;
        // The key and the call share one allocation, which `key_bytes` divides.
        let text = [key, call].concat().into();
        let key_bytes = key.len() as u32;
        let timer = Arc::new(Timer { queue, due_ms, number: self.set_count, key_bytes, text });
        self.bytes += timer.bytes();
        self.has_had_outcome |= is_task_id(key);
        let method = self.methods.entry(method_of(call).into()).or_default();
        method.counts[queue as usize] += 1;
        method.bytes += timer.bytes();
        self.by_key.insert(ByKey(timer.clone()));
        self.queues[queue as usize].insert(ByTime(timer));
    }

    /// Moves timers that were due to [`Queue::Time`], in this order. They come before those that are there, which
    /// would have run after them.
    pub(super) fn requeue_first(&mut self, timers: &[Arc<Timer>]) {
        let Some(last_ms) = timers.last().map(|last| last.due_ms) else { return };
        let overtaken: Vec<_> = self.queue(Queue::Time).take_while(|timer| timer.due_ms <= last_ms).cloned().collect();
        for timer in timers {
            // Its time is the moment at which it was held. An overdue timer behind it has an earlier one.
            let due_ms = overtaken.first().map_or(timer.due_ms, |first| first.due_ms.min(timer.due_ms));
            self.set(timer.key(), Queue::Time, due_ms, timer.call());
        }
        for timer in overtaken {
            self.set(timer.key(), Queue::Time, timer.due_ms, timer.call());
        }
    }

    /// Removes the timer with this key and returns it, if there is one.
    pub(super) fn cancel(&mut self, key: &str) -> Option<Arc<Timer>> {
        let ByKey(timer) = self.by_key.take(key)?;
        let queue = timer.queue as usize;
        self.bytes -= timer.bytes();
        let method = self.methods.get_mut(method_of(timer.call())).expect("it was counted");
        method.counts[queue] -= 1;
        method.bytes -= timer.bytes();
        self.queues[queue].remove(&ByTime(timer.clone()));
        Some(timer)
    }

    /// Removes the first timer, if it is due at this log time.
    pub(super) fn take_due(&mut self, now_ms: u64) -> Option<Arc<Timer>> {
        let first = self.first()?;
        if self.log_time_of(first) > now_ms {
            return None;
        }
        let timer = first.clone();
        self.cancel(timer.key())
    }

    /// The log time at which the first timer is due.
    pub(super) fn next_due_ms(&self) -> Option<u64> {
        self.first().map(|timer| self.log_time_of(timer))
    }

    /// The first timers that are due at this log time, up to `limit`, in the order in which they run.
    pub(super) fn due(&self, now_ms: u64, limit: usize) -> Vec<Arc<Timer>> {
        let due_in = |queue| self.queue(queue).take(limit).take_while(move |timer| self.log_time_of(timer) <= now_ms);
        let mut due: Vec<_> = due_in(Queue::Time).chain(due_in(Queue::Date)).cloned().collect();
        due.sort_by_key(|timer| self.log_time_of(timer));
        due.truncate(limit);
        due
    }

    /// How many timers are due at this log time, up to `limit`.
    #[cfg(feature = "cli")]
    pub(super) fn count_due(&self, now_ms: u64, limit: usize) -> usize {
        let due_in = |queue| self.queue(queue).take_while(move |timer| self.log_time_of(timer) <= now_ms);
        due_in(Queue::Time).chain(due_in(Queue::Date)).take(limit).count()
    }

    /// The turn of a timer that runs at this log time.
    pub(super) fn turn_of(&self, timer: &Timer, now_ms: u64) -> TimerTurn {
        // This is not the date that commands see, which may stand still far ahead of the one by which timers run.
        let date_ms = now_ms.saturating_add(self.date_offset_ms);
        let late_ms = match timer.queue {
            Queue::Date => date_ms.saturating_sub(timer.due_ms),
            Queue::Time | Queue::Failed | Queue::Paused => now_ms.saturating_sub(timer.due_ms),
        };
        TimerTurn { time_ms: now_ms, date_ms, late_ms }
    }

    /// The timer that runs next, if it was due before this log time.
    pub(super) fn first_overdue(&self, now_ms: u64) -> Option<OverdueTimer> {
        let first = self.first()?;
        let late_ms = self.turn_of(first, now_ms).late_ms;
        if late_ms == 0 {
            return None;
        }
        Some(OverdueTimer { method: method_of(first.call()).to_owned(), late_by: Duration::from_millis(late_ms) })
    }

    /// The timer that runs next. In a tie, one with a log time comes before one with a date.
    pub(super) fn first(&self) -> Option<&Arc<Timer>> {
        let first_of_each = [Queue::Time, Queue::Date].into_iter().filter_map(|queue| self.queue(queue).next());
        first_of_each.min_by_key(|timer| self.log_time_of(timer))
    }

    /// The log time at which a timer is due. A date is converted by subtracting the date at which log time was 0.
    fn log_time_of(&self, timer: &Timer) -> u64 {
        match timer.queue {
            Queue::Date => timer.due_ms.saturating_sub(self.date_offset_ms),
            Queue::Time | Queue::Failed | Queue::Paused => timer.due_ms,
        }
    }

    /// The timers of a queue, in the order in which they run.
    pub(super) fn queue(&self, queue: Queue) -> impl ExactSizeIterator<Item = &Arc<Timer>> {
        self.queues[queue as usize].iter().map(|ByTime(timer)| timer)
    }

    /// The timers of a queue, from the one with this time and number on.
    pub(super) fn queue_from(&self, queue: Queue, due_ms: u64, number: u64) -> impl Iterator<Item = &Arc<Timer>> {
        let first = ByTime(Arc::new(Timer { queue, due_ms, number, key_bytes: 0, text: Box::default() }));
        self.queues[queue as usize].range(first..).map(|ByTime(timer)| timer)
    }

    /// The timer with this key, if there is one.
    pub(in crate::rsm) fn get(&self, key: &str) -> Option<&Arc<Timer>> {
        self.by_key.get(key).map(|ByKey(timer)| timer)
    }

    /// All timers, queue after queue.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Timer>> {
        self.queues.iter().flatten().map(|ByTime(timer)| timer)
    }

    /// Whether a task has this id, or the timer that has its outcome.
    pub(super) fn is_taken(&self, id: &str) -> bool {
        self.tasks.get(id).is_some() || self.get(id).is_some()
    }

    /// False only if [`Timers::is_taken`] is false for each id of a task.
    pub(super) fn may_have_taken_ids(&self) -> bool {
        self.has_had_outcome || self.tasks.len() > 0
    }

    /// The numbers of pending and of failed timers or tasks, for each method that has any.
    pub(super) fn counts(&self) -> Vec<TimerCount> {
        let mut counts = Vec::new();
        for (method, timers) in &self.methods {
            let [by_time, by_date, failed, paused] = timers.counts;
            let pending = by_time + by_date + paused;
            if pending > 0 || failed > 0 {
                counts.push(TimerCount::new(method.to_string(), pending, failed).with_paused(paused));
            }
        }
        for (method, tasks) in self.tasks.by_method() {
            counts.push(TimerCount::new(method.to_owned(), tasks.pending().len() as u64, tasks.failed).of_tasks());
        }
        counts
    }

    pub(super) fn bytes_of(&self, method: &str) -> u64 {
        self.methods.get(method).map_or(0, |timers| timers.bytes)
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Defines a wrapper of a timer that is ordered by its method `sort_key`, so that one timer can be in two sorted sets.
macro_rules! ordered_timer {
    ($name:ident) => {
        struct $name(Arc<Timer>);

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                Ord::cmp(&self.sort_key(), &other.sort_key())
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                self.cmp(other).is_eq()
            }
        }

        impl Eq for $name {}
    };
}

ordered_timer!(ByKey);
ordered_timer!(ByTime);

impl ByKey {
    fn sort_key(&self) -> &str {
        self.0.key()
    }
}

impl ByTime {
    fn sort_key(&self) -> (u64, u64) {
        (self.0.due_ms, self.0.number)
    }
}

/// Lets a set find a timer by its key alone.
impl Borrow<str> for ByKey {
    fn borrow(&self) -> &str {
        self.0.key()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_timer_is_overdue_by_its_own_clock() {
        let mut timers = Timers { date_offset_ms: 50_000, ..Timers::default() };
        let overdue =
            |method: &str, ms| Some(OverdueTimer { method: method.into(), late_by: Duration::from_millis(ms) });
        timers.set("failed", Queue::Failed, 0, r#"{"a.fail":{}}"#);
        timers.set("hold", Queue::Time, 100, r#"{"a.expire":{}}"#);
        assert_eq!([100, 130].map(|now| timers.first_overdue(now)), [None, overdue("a.expire", 30)]);
        timers.set("fee", Queue::Date, 20_000, r#"{"a.charge":{}}"#);
        assert_eq!(timers.first_overdue(130), overdue("a.charge", 30_130));
    }

    #[test]
    fn resumed_timers_run_in_their_order_and_before_those_that_still_wait() {
        let mut timers = Timers::default();
        for (key, queue, due_ms) in [
            ("a", Queue::Paused, 50),
            ("b", Queue::Paused, 60),
            ("overdue", Queue::Time, 40),
            ("later", Queue::Time, 70),
        ] {
            timers.set(key, queue, due_ms, r#"{"a.renew":{}}"#);
        }
        assert_eq!(timers.counts(), [TimerCount::new("a.renew".into(), 4, 0).with_paused(2)]);
        let paused: Vec<_> = timers.queue(Queue::Paused).cloned().collect();
        timers.requeue_first(&paused);
        let order: Vec<_> = std::iter::from_fn(|| timers.take_due(99)).map(|timer| timer.key().to_owned()).collect();
        assert_eq!(order, ["a", "b", "overdue", "later"]);
    }

    #[test]
    fn timers_run_in_the_order_of_a_sorted_list() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut timers = Timers::default();
        let mut list = Vec::<(u64, String, String)>::new();
        for step in 0..20_000_u64 {
            let key = random.u8(..40).to_string();
            let now = step / 10;
            match random.u8(..4) {
                0 => {
                    timers.cancel(&key);
                    list.retain(|(_, other, _)| *other != key);
                }
                1 => {
                    let expected = list.first().is_some_and(|(due, ..)| *due <= now).then(|| list.remove(0));
                    let taken = timers.take_due(now);
                    assert_eq!(taken.map(|it| (it.due_ms, it.key().to_owned(), it.call().to_owned())), expected);
                }
                _ => {
                    let due = now + random.u64(..5);
                    timers.set(&key, Queue::Time, due, &step.to_string());
                    list.retain(|(_, other, _)| *other != key);
                    list.insert(list.partition_point(|(other, ..)| *other <= due), (due, key, step.to_string()));
                }
            }
            assert_eq!((timers.len(), timers.next_due_ms()), (list.len(), list.first().map(|(due, ..)| *due)));
            assert_eq!(timers.bytes(), timers.iter().map(|timer| timer.bytes()).sum::<u64>());
        }
    }
}
