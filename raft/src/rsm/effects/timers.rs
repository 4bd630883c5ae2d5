//! The pending timers, by their keys and in the order of their times.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use traitwire::log::Excerpt;

use crate::rsm::InvalidInput;
use crate::services::replicated::call::first_member;
use crate::services::rsm::TimerCount;

/// With this many pending timers, a cluster accepts only commands that free space.
pub const TIMERS_MAX: usize = 10_000_000;

/// About how much memory a timer takes besides its key and its call.
const OVERHEAD_BYTES: u64 = 112;

/// What a timer waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queue {
    /// A time of the log.
    Time,
    /// A date, in milliseconds since 1970.
    Date,
    /// It has panicked, and waits for another version or for an operator.
    Failed,
}

/// A call that is to run later.
#[derive(Debug)]
pub(crate) struct Timer {
    queue: Queue,
    pub(crate) due_ms: u64,
    /// Orders the timers of one millisecond as they were set. Only the order is the same on every node.
    number: u64,
    key_bytes: u32,
    /// The key, and then the call.
    text: Box<str>,
}

impl Timer {
    pub(crate) fn key(&self) -> &str {
        &self.text[..self.key_bytes as usize]
    }

    pub(crate) fn call(&self) -> &str {
        &self.text[self.key_bytes as usize..]
    }

    fn bytes(&self) -> u64 {
        OVERHEAD_BYTES + self.text.len() as u64
    }
}

fn method_of(call: &str) -> &str {
    first_member(call).map_or("", |(method, _)| method)
}

/// Collects the timers that a program cannot run: for each method, their number and the first reason.
pub(super) struct Unrunnable {
    check: fn(&str) -> Result<(), InvalidInput>,
    found: BTreeMap<String, (u64, InvalidInput)>,
}

impl Unrunnable {
    pub(super) fn new(check: fn(&str) -> Result<(), InvalidInput>) -> Self {
        Self { check, found: BTreeMap::new() }
    }

    pub(super) fn check(&mut self, call: &str) {
        if let Err(reason) = (self.check)(call) {
            self.found.entry(method_of(call).to_owned()).or_insert((0, reason)).0 += 1;
        }
    }

    pub(super) fn finish(self) -> Result<(), String> {
        let describe = |(method, (count, InvalidInput(reason))): (String, _)| {
            let timers = if count == 1 { "timer" } else { "timers" };
            format!("{count} pending {timers} of `{}` ({})", Excerpt(&method), Excerpt(&reason))
        };
        match self.found.into_iter().map(describe).collect::<Vec<_>>().join(", ") {
            list if list.is_empty() => Ok(()),
            list => Err(format!(
                "this binary cannot run {list}. Keep the method and its arguments until `status` shows no such timers"
            )),
        }
    }
}

/// Invariant: each timer is in `by_key`, in its queue, and in `counts`.
#[derive(Default)]
pub(super) struct Timers {
    by_key: BTreeSet<ByKey>,
    queues: [BTreeSet<ByTime>; 3],
    /// How many timers each method has in each queue.
    counts: BTreeMap<Box<str>, [u64; 3]>,
    /// The date at which the time of the log was 0, by the clock of the leader.
    pub(super) date_offset_ms: u64,
    set_count: u64,
    bytes: u64,
}

impl Timers {
    pub(super) fn set(&mut self, key: &str, queue: Queue, due_ms: u64, call: &str) {
        self.cancel(key);
        self.set_count += 1;
        let (text, key_bytes) = ([key, call].concat().into(), key.len() as u32);
        let timer = Arc::new(Timer { queue, due_ms, number: self.set_count, key_bytes, text });
        self.bytes += timer.bytes();
        self.counts.entry(method_of(call).into()).or_default()[queue as usize] += 1;
        self.by_key.insert(ByKey(timer.clone()));
        self.queues[queue as usize].insert(ByTime(timer));
    }

    pub(super) fn cancel(&mut self, key: &str) {
        if let Some(ByKey(timer)) = self.by_key.take(key) {
            let queue = timer.queue as usize;
            self.bytes -= timer.bytes();
            self.counts.get_mut(method_of(timer.call())).expect("it was counted")[queue] -= 1;
            self.queues[queue].remove(&ByTime(timer));
        }
    }

    pub(super) fn take_due(&mut self, now_ms: u64) -> Option<Arc<Timer>> {
        let timer = self.first().filter(|timer| self.log_time_of(timer) <= now_ms)?.clone();
        self.cancel(timer.key());
        Some(timer)
    }

    pub(super) fn next_due_ms(&self) -> Option<u64> {
        self.first().map(|timer| self.log_time_of(timer))
    }

    pub(super) fn count_due(&self, now_ms: u64, most: usize) -> usize {
        let due = |queue| self.queue(queue).take_while(move |timer| self.log_time_of(timer) <= now_ms);
        due(Queue::Time).chain(due(Queue::Date)).take(most).count()
    }

    fn first(&self) -> Option<&Arc<Timer>> {
        let firsts = [Queue::Time, Queue::Date].into_iter().filter_map(|queue| self.queue(queue).next());
        firsts.min_by_key(|timer| self.log_time_of(timer))
    }

    fn log_time_of(&self, timer: &Timer) -> u64 {
        timer.due_ms.saturating_sub(if timer.queue == Queue::Date { self.date_offset_ms } else { 0 })
    }

    /// The timers of a queue, in the order in which they run.
    pub(super) fn queue(&self, queue: Queue) -> impl ExactSizeIterator<Item = &Arc<Timer>> {
        self.queues[queue as usize].iter().map(|ByTime(timer)| timer)
    }

    /// All of them, queue after queue.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Timer>> {
        self.queues.iter().flatten().map(|ByTime(timer)| timer)
    }

    pub(super) fn counts(&self) -> Vec<TimerCount> {
        let used = self.counts.iter().filter(|(_, counts)| **counts != [0; 3]);
        used.map(|(method, &[time, date, failed])| TimerCount {
            method: method.to_string(),
            pending: time + date,
            failed,
        })
        .collect()
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Defines a timer that is compared by one of its properties.
macro_rules! ordered_by {
    ($name:ident, $timer:ident => $property:expr) => {
        struct $name(Arc<Timer>);

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                let [own, other] = [self, other].map(|Self($timer)| $property);
                own.cmp(&other)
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

ordered_by!(ByKey, timer => timer.key());
ordered_by!(ByTime, timer => (timer.due_ms, timer.number));

impl Borrow<str> for ByKey {
    fn borrow(&self) -> &str {
        self.0.key()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_run_in_the_order_of_a_sorted_list() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut timers, mut list) = (Timers::default(), Vec::<(u64, String, String)>::new());
        for step in 0..20_000_u64 {
            let (key, now) = (random.u8(..40).to_string(), step / 10);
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
