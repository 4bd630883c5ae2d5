//! The pending timers, by their keys and in the order of their times.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

/// With this many pending timers, a cluster accepts only commands that free space.
pub const TIMERS_MAX: usize = 10_000_000;

/// About how much memory a timer takes besides its key and its call.
const OVERHEAD_BYTES: u64 = 112;

/// A call that is to run at a time of the log.
#[derive(Debug)]
pub(crate) struct Timer {
    pub(crate) due_ms: u64,
    /// Orders the timers of one millisecond as they were set. Only the order is the same on every node.
    number: u64,
    key_bytes: usize,
    /// The key, and then the call.
    text: Box<str>,
}

impl Timer {
    pub(crate) fn key(&self) -> &str {
        &self.text[..self.key_bytes]
    }

    pub(crate) fn call(&self) -> &str {
        &self.text[self.key_bytes..]
    }

    fn bytes(&self) -> u64 {
        OVERHEAD_BYTES + self.text.len() as u64
    }
}

/// Invariant: both sets have the same timers.
#[derive(Default)]
pub(super) struct Timers {
    by_key: BTreeSet<ByKey>,
    by_time: BTreeSet<ByTime>,
    set_count: u64,
    bytes: u64,
}

impl Timers {
    pub(super) fn set(&mut self, key: &str, due_ms: u64, call: &str) {
        self.cancel(key);
        self.set_count += 1;
        let text = [key, call].concat().into();
        let timer = Arc::new(Timer { due_ms, number: self.set_count, key_bytes: key.len(), text });
        self.bytes += timer.bytes();
        self.by_key.insert(ByKey(timer.clone()));
        self.by_time.insert(ByTime(timer));
    }

    pub(super) fn cancel(&mut self, key: &str) {
        if let Some(ByKey(timer)) = self.by_key.take(key) {
            self.bytes -= timer.bytes();
            self.by_time.remove(&ByTime(timer));
        }
    }

    pub(super) fn take_due(&mut self, now_ms: u64) -> Option<Arc<Timer>> {
        let timer = self.iter().next().filter(|timer| timer.due_ms <= now_ms)?.clone();
        self.cancel(timer.key());
        Some(timer)
    }

    pub(super) fn next_due_ms(&self) -> Option<u64> {
        self.iter().next().map(|timer| timer.due_ms)
    }

    /// All of them, in the order in which they run.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Timer>> {
        self.by_time.iter().map(|ByTime(timer)| timer)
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
                    timers.set(&key, due, &step.to_string());
                    list.retain(|(_, other, _)| *other != key);
                    list.insert(list.partition_point(|(other, ..)| *other <= due), (due, key, step.to_string()));
                }
            }
            assert_eq!((timers.len(), timers.next_due_ms()), (list.len(), list.first().map(|(due, ..)| *due)));
            assert_eq!(timers.bytes(), timers.iter().map(|timer| timer.bytes()).sum::<u64>());
        }
    }
}
