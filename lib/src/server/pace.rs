//! Lets other tasks run while many calls and streams keep a thread busy.
//!
//! A runtime runs all tasks that are ready before one that becomes ready later. If a hundred calls took three
//! milliseconds each, or one change woke a thousand streams, a node would miss its heartbeats and lose its leadership.
//! So once the calls and streams of a thread have worked for a *turn*, all of them pause until the runtime has looked
//! at its sockets and timers, and has run the tasks that were ready.
//!
//! Each task that works for callers is paced as a whole, by [`run`]. Loops that do much in one poll also ask by
//! themselves, and those that serve one request after another call [`yield_if_long`] before each.
//!
//! A runtime with several threads needs none of this, since its tasks can move.

mod weight;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::weight::Standing;
pub(super) use self::weight::Weight;

/// A heartbeat waits for a turn at each of two nodes, and an election begins after 200 ms.
const TURN: Duration = Duration::from_millis(40);

/// After this much of a turn, the other tasks get their rounds beside the work. A thread with few ready tasks is
/// through with them before the turn is over, and never has to pause.
const ROUNDS_BEGIN: Duration = Duration::from_millis(20);

/// How often the other tasks run. A heartbeat passes several tasks, and one call can overrun the turn by far, so no
/// call may come between them in a pause.
const ROUNDS: usize = 4;

/// The runtime that should end a pause may no longer be driven, while another one uses its thread.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A poll that has taken this long counts against the [`Weight`] of its caller.
const HEAVY_POLL: Duration = Duration::from_millis(4);

thread_local! {
    static TURN_NUMBER: Cell<u64> = const { Cell::new(0) };
    static WORKED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// When the outermost counted work began that is under way, which is usually a poll of [`run`].
    static POLL_BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
    /// A task that ends once the others have had their rounds, and when it was spawned.
    static OTHERS: RefCell<Option<(JoinHandle<()>, Instant)>> = const { RefCell::new(None) };
}

/// Whether work on this thread must pause.
#[inline]
fn is_paused() -> bool {
    WORKED.get() >= ROUNDS_BEGIN && !begin_turn_if_due() && WORKED.get() >= TURN
}

/// Begins a new turn if the other tasks have had their rounds, and starts those rounds if they have not begun.
///
/// Returns `true` if a new turn has begun.
#[cold]
fn begin_turn_if_due() -> bool {
    OTHERS.with_borrow_mut(|others| {
        let is_due = match (&*others, Handle::try_current()) {
            (Some((rounds, since)), _) => {
                rounds.is_finished() || (WORKED.get() >= TURN && since.elapsed() >= PAUSE_MAX)
            }
            (None, Ok(runtime)) if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread => {
                *others = Some((runtime.spawn(let_others_run()), Instant::now()));
                false
            }
            (None, Ok(_) | Err(_)) => true,
        };
        if is_due {
            *others = None;
            WORKED.set(Duration::ZERO);
            TURN_NUMBER.set(TURN_NUMBER.get() + 1);
        }
        is_due
    })
}

/// Waits until the other tasks of this thread have had their rounds.
pub async fn let_others_run() {
    for _ in 0..ROUNDS {
        // A task that has yielded runs again only after the runtime has looked at its sockets and timers.
        tokio::task::yield_now().await;
    }
}

/// Waits until work on this thread may go on.
#[inline]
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

/// Runs `work`, and counts its time toward the turn of this thread. Parts of it that count by themselves thus count
/// twice, which only shortens the turn.
#[inline]
pub(super) fn count<T>(work: impl FnOnce() -> T) -> T {
    let _counted = CountedWork::begin();
    work()
}

/// Counts work that has been timed already.
#[inline]
pub fn add(work: Duration) {
    WORKED.set(WORKED.get() + work);
}

/// Runs `future` as counted work, which pauses with its thread. The work for a peer is exempt: the pauses are for it.
#[inline]
pub(super) fn run<F: Future>(
    is_exempt: impl Fn() -> bool,
    weight: &Weight,
    mut future: Pin<&mut F>,
) -> impl Future<Output = F::Output> {
    let mut standing = Standing::default();
    poll_fn(move |context| {
        if is_exempt() {
            return future.as_mut().poll(context);
        }
        ready!(poll_turn(context));
        let turn = TURN_NUMBER.get();
        if standing.gives_way_in(turn, weight.class()) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = WORKED.get();
        let polled = count(|| future.as_mut().poll(context));
        let was_heavy = WORKED.get() >= before + HEAVY_POLL;
        weight.note_poll(was_heavy);
        if was_heavy {
            standing = Standing::after_heavy_poll(turn);
        }
        polled
    })
}

/// The work of one [`count`]. Its time counts when it ends, also by a panic.
struct CountedWork {
    began: Instant,
    /// The beginning of the counted work around this one.
    outer: Option<Instant>,
}

impl CountedWork {
    #[inline]
    fn begin() -> Self {
        let began = Instant::now();
        let outer = POLL_BEGAN.get();
        POLL_BEGAN.set(outer.or(Some(began)));
        Self { began, outer }
    }
}

impl Drop for CountedWork {
    #[inline]
    fn drop(&mut self) {
        POLL_BEGAN.set(self.outer);
        add(Instant::now() - self.began);
    }
}

/// Ends the current poll of [`run`] if it has taken a whole turn. Requests that are all ready, and whose handlers never
/// wait, would otherwise be served in one poll, which no pause can interrupt.
#[inline]
pub(super) fn yield_if_long() -> impl Future<Output = ()> {
    poll_fn(|context| {
        if POLL_BEGAN.get().is_none_or(|began| began.elapsed() < TURN) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// The same for work that has a task of its own.
pub(crate) async fn paced<F: Future + ?Sized>(is_peer: bool, mut future: Pin<Box<F>>) -> F::Output {
    run(|| is_peer, &Weight::light(), Pin::new(&mut future)).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;

    use super::*;
    use crate::handler::RunningHandler;

    #[tokio::test(start_paused = true)]
    async fn work_pauses_after_a_turn_until_other_tasks_have_run() {
        for _ in 0..2 {
            for _ in 0..40 {
                assert!(!is_paused());
                add(Duration::from_millis(1));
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
            add(Duration::from_millis(4));
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert!(!is_paused());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_that_outlives_its_caller_pauses_too() {
        let (resume, resumed) = tokio::sync::oneshot::channel();
        let (end, ended) = tokio::sync::oneshot::channel();
        let handler = async {
            resumed.await.unwrap();
            end.send(WORKED.get() >= TURN).unwrap();
            Ok(bytes::Bytes::new())
        };
        assert!(RunningHandler::plain(handler).detached_like(None).now_or_never().is_none());
        add(TURN);
        resume.send(()).unwrap();
        assert_eq!(ended.await, Ok(false), "it has run during the pause");
    }

    /// Spawns a task of a caller, which works for `time` in every poll, and counts those in `polls`.
    fn keep_busy(weight: Arc<Weight>, time: Duration, polls: Arc<AtomicUsize>) {
        let mut work = poll_fn(move |context| {
            add(time);
            polls.fetch_add(1, Ordering::Relaxed);
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        tokio::spawn(async move { run(|| false, &weight, Pin::new(&mut work)).await });
    }

    /// The most turns for which a light caller waits beside 100 tasks that take a turn in each poll.
    async fn longest_wait_beside(weight_of_task: impl Fn() -> Arc<Weight>) -> usize {
        let heavy_polls = Arc::new(AtomicUsize::new(0));
        let light_polls = Arc::new(AtomicUsize::new(0));
        for _ in 0..100 {
            keep_busy(weight_of_task(), TURN, heavy_polls.clone());
        }
        keep_busy(Arc::new(Weight::light()), Duration::ZERO, light_polls.clone());
        let mut longest = 0;
        while heavy_polls.load(Ordering::Relaxed) < 50 {
            let light_before = light_polls.load(Ordering::Relaxed);
            let heavy_before = heavy_polls.load(Ordering::Relaxed);
            while light_polls.load(Ordering::Relaxed) == light_before {
                longest = longest.max(heavy_polls.load(Ordering::Relaxed) - heavy_before);
                tokio::task::yield_now().await;
            }
        }
        longest
    }

    #[tokio::test(start_paused = true)]
    async fn a_light_caller_waits_for_two_turns_however_many_tasks_a_heavy_one_has() {
        let shared = Arc::new(Weight::of_new_connection());
        assert!(longest_wait_beside(|| shared.clone()).await <= 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_light_caller_waits_for_four_turns_however_many_new_ones_are_heavy() {
        assert!(longest_wait_beside(|| Arc::new(Weight::of_new_connection())).await <= 4);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_runtime_with_several_threads_never_pauses() {
        add(10 * TURN);
        assert!(!is_paused());
    }
}
