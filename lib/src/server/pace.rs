//! Lets other tasks run while many calls and streams keep a thread busy.
//!
//! A runtime runs all tasks that are ready before one that becomes ready later. If a hundred calls took three
//! milliseconds each, or one change woke a thousand streams, a node would miss its heartbeats and lose its leadership.
//! So once the calls and streams of a thread have worked for a *turn*, all of them pause until the runtime has looked
//! at its sockets and timers, and has run the tasks that were ready.
//!
//! A runtime with several threads needs none of this, since its tasks can move.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// A heartbeat waits for a turn at each of two nodes, as does its answer, and an election begins after 200 ms.
const TURN: Duration = Duration::from_millis(15);

/// How often the other tasks run in a pause. A heartbeat passes several tasks, and one call can overrun the turn by
/// far, so no call may come between them.
const ROUNDS: usize = 5;

/// Shorter work is not added up. Even all connections of a node together take little time at this rate.
const COUNTED_MIN: Duration = Duration::from_micros(20);

/// The runtime that should end a pause may no longer be driven, while another one uses its thread.
const PAUSE_MAX: Duration = Duration::from_secs(1);

thread_local! {
    static CURRENT: RefCell<Turn> = const { RefCell::new(Turn::NEW) };
}

struct Turn {
    worked: Duration,
    /// A task that ends once the others have run, and when it was spawned. That is after half of the turn, so a thread
    /// with few ready tasks never has to pause.
    round: Option<(JoinHandle<()>, Instant)>,
}

impl Turn {
    const NEW: Self = Self { worked: Duration::ZERO, round: None };

    /// Whether the turn is used up. A new one begins as soon as the other tasks have run.
    fn is_over(&mut self) -> bool {
        let Some((round, since)) = &self.round else { return false };
        if round.is_finished() || (self.worked >= TURN && since.elapsed() >= PAUSE_MAX) {
            *self = Self::NEW;
        }
        self.worked >= TURN
    }

    fn add(&mut self, work: Duration) {
        self.worked += work;
        if self.worked < TURN / 2 || self.round.is_some() {
            return;
        }
        match Handle::try_current() {
            Ok(runtime) if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread => {
                self.round = Some((runtime.spawn(let_others_run()), Instant::now()));
            }
            Ok(_) | Err(_) => *self = Self::NEW,
        }
    }
}

async fn let_others_run() {
    for _ in 0..ROUNDS {
        // A task that has yielded runs again only after the runtime has looked at its sockets and timers.
        tokio::task::yield_now().await;
    }
}

/// Whether work on this thread must pause.
fn is_paused() -> bool {
    CURRENT.with_borrow_mut(Turn::is_over)
}

/// Waits until work on this thread may go on.
pub(super) fn poll_turn(context: &Context<'_>) -> Poll<()> {
    if !is_paused() {
        return Poll::Ready(());
    }
    // This puts the task behind all that are ready, among them the one that ends the pause.
    context.waker().wake_by_ref();
    Poll::Pending
}

/// The same as a future.
pub(super) fn turn() -> impl Future<Output = ()> {
    poll_fn(|context| poll_turn(context))
}

/// Runs `work`, and counts its time toward the turn of this thread. Parts of it that were counted do not count again.
#[inline]
pub(super) fn count<T>(work: impl FnOnce() -> T) -> T {
    let worked_before = CURRENT.with_borrow(|turn| turn.worked);
    let began = Instant::now();
    let result = work();
    let worked = began.elapsed();
    if worked >= COUNTED_MIN {
        CURRENT.with_borrow_mut(|turn| turn.add((worked_before + worked).saturating_sub(turn.worked)));
    }
    result
}

/// Runs `poll` as counted work, unless this thread must pause.
#[inline]
pub(super) fn poll<T>(context: &mut Context<'_>, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
    ready!(poll_turn(context));
    count(|| poll(context))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn work_for(time: Duration) {
        CURRENT.with_borrow_mut(|turn| turn.add(time));
    }

    #[tokio::test(start_paused = true)]
    async fn work_pauses_after_a_turn_until_other_tasks_have_run() {
        for _ in 0..2 {
            for _ in 0..15 {
                assert!(!is_paused());
                work_for(Duration::from_millis(1));
            }
            assert!(is_paused());
            let other_task = tokio::spawn(async {
                tokio::task::yield_now().await;
                tokio::task::yield_now().await;
            });
            turn().await;
            assert!(other_task.is_finished());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_leaves_time_for_others_never_pauses() {
        for _ in 0..100 {
            work_for(Duration::from_millis(4));
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert!(!is_paused());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn work_within_counted_work_counts_once() {
        // This moves the paused clock at once, and then yields.
        let work = |ms| assert!(tokio::time::advance(Duration::from_millis(ms)).now_or_never().is_none());
        count(|| {
            work(1);
            count(|| work(2));
            work(3);
        });
        assert_eq!(CURRENT.with_borrow(|turn| turn.worked), Duration::from_millis(6));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_runtime_with_several_threads_never_pauses() {
        work_for(10 * TURN);
        assert!(!is_paused());
    }
}
