//! Lists timers for an operator: the failed ones, the paused ones, and then the pending ones of both queues by their
//! dates.

use std::fmt;
use std::sync::Arc;

use super::timers::{Queue, Timer, Timers};

/// The queues, with the letters by which a cursor names them.
const QUEUES: [(Queue, &str); 4] = [(Queue::Time, "t"), (Queue::Date, "d"), (Queue::Failed, "f"), (Queue::Paused, "p")];

/// The last timer of a page. It has the timer's key, and not its number, which differs between nodes.
pub(in crate::rsm) struct TimerCursor {
    queue: Queue,
    due_ms: u64,
    key: String,
}

impl TimerCursor {
    pub(in crate::rsm) fn after(timer: &Timer) -> Self {
        Self { queue: timer.queue(), due_ms: timer.due_ms, key: timer.key().to_owned() }
    }

    /// Reads what `Display` has written, such as `t:1500:jobs 17`.
    pub(in crate::rsm) fn parse(text: &str) -> Option<Self> {
        let (letter, rest) = text.split_once(':')?;
        let (due_ms, key) = rest.split_once(':')?;
        let (queue, _) = QUEUES.into_iter().find(|(_, its_letter)| *its_letter == letter)?;
        Some(Self { queue, due_ms: due_ms.parse().ok()?, key: key.to_owned() })
    }
}

impl fmt::Display for TimerCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, letter) = QUEUES[self.queue as usize];
        write!(f, "{letter}:{}:{}", self.due_ms, self.key)
    }
}

impl Timers {
    /// The date at which a timer is due, or has failed, in milliseconds since 1970.
    pub(in crate::rsm) fn date_of(&self, timer: &Timer) -> u64 {
        timer.queue().date_of(timer.due_ms, self.date_offset_ms)
    }

    /// The timers after a cursor, or all. In a tie, one with a log time comes before one with a date.
    pub(in crate::rsm) fn listed_after(&self, cursor: Option<&TimerCursor>) -> impl Iterator<Item = &Arc<Timer>> {
        let rest_of = |queue| {
            let start = match cursor {
                Some(cursor) => self.start_after(cursor, queue),
                None => Some((0, 0)),
            };
            start.into_iter().flat_map(move |(due_ms, number)| self.queue_from(queue, due_ms, number))
        };
        let mut by_time = rest_of(Queue::Time).peekable();
        let mut by_date = rest_of(Queue::Date).peekable();
        let pending = std::iter::from_fn(move || match (by_time.peek(), by_date.peek()) {
            (Some(timed), Some(dated)) if self.date_of(dated) < self.date_of(timed) => by_date.next(),
            (Some(_), _) => by_time.next(),
            (None, _) => by_date.next(),
        });
        rest_of(Queue::Failed).chain(rest_of(Queue::Paused)).chain(pending)
    }

    /// The time and the number from which a queue is listed after a cursor. `None` if all of it has been listed.
    fn start_after(&self, cursor: &TimerCursor, queue: Queue) -> Option<(u64, u64)> {
        let date_ms = cursor.queue.date_of(cursor.due_ms, self.date_offset_ms);
        match (cursor.queue, queue) {
            (Queue::Time, Queue::Time)
            | (Queue::Date, Queue::Date)
            | (Queue::Failed, Queue::Failed)
            | (Queue::Paused, Queue::Paused) => {
                let last = self.get(&cursor.key).filter(|last| last.queue() == queue && last.due_ms == cursor.due_ms);
                // If that timer is gone, others of its millisecond may be listed twice, but none is left out.
                Some((cursor.due_ms, last.map_or(0, |last| last.number + 1)))
            }
            (Queue::Failed, _) | (Queue::Paused, Queue::Time | Queue::Date) => Some((0, 0)),
            (_, Queue::Failed) | (Queue::Time | Queue::Date, Queue::Paused) => None,
            (Queue::Time, Queue::Date) => Some((date_ms, 0)),
            (Queue::Date, Queue::Time) => Some((date_ms.checked_add(1)?.saturating_sub(self.date_offset_ms), 0)),
        }
    }
}

impl Queue {
    /// The date of a timer of this queue, given its time and the date at which log time was 0.
    pub(in crate::rsm) fn date_of(self, due_ms: u64, date_offset_ms: u64) -> u64 {
        match self {
            Self::Date => due_ms,
            Self::Time | Self::Failed | Self::Paused => due_ms.saturating_add(date_offset_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cursor_continues_the_list_even_at_another_node() {
        let mut random = fastrand::Rng::with_seed(1);
        let [mut timers, mut other_node] = [(); 2].map(|()| Timers::default());
        // The other node has set more timers, so its numbers differ.
        other_node.set("0", Queue::Time, 0, "");
        for key in 0..200 {
            let (queue, _) = QUEUES[random.usize(..3)];
            let due_ms = random.u64(..12);
            for node in [&mut timers, &mut other_node] {
                node.date_offset_ms = 4;
                node.set(&key.to_string(), queue, due_ms, "");
            }
        }
        let all: Vec<_> = timers.listed_after(None).collect();
        assert_eq!(all.len(), 200);
        assert!(all.is_sorted_by_key(|timer| (timer.queue() != Queue::Failed, timers.date_of(timer))));
        for (position, timer) in all.iter().enumerate() {
            let cursor = TimerCursor::parse(&TimerCursor::after(timer).to_string()).unwrap();
            let rest = other_node.listed_after(Some(&cursor)).map(|timer| timer.key());
            assert!(rest.eq(all[position + 1..].iter().map(|timer| timer.key())), "{cursor}");
        }
    }
}
