//! Pauses between slow calls, so that a flood of one method leaves time for all others.
//!
//! A query blocks its thread, and so does the check of a call's arguments. A runtime runs all tasks that are ready
//! before one that becomes ready later, so behind a thousand calls of 100 ms, a small one would wait for minutes. Hence
//! a method whose calls have run for long pauses, and its next calls wait in a queue of their own.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use traitwire::sync::Mutex;

use crate::rsm::{DynRsm, commit_deadline, hash_of, not_submitted};
use crate::services::rsm::ReplyErr;

/// A shorter call does not count, so that the usual ones take no lock.
const SLOW_TIME: Duration = Duration::from_millis(1);

/// Once calls have run for this long, the next ones pause.
const RUN_TIME_MAX: Duration = Duration::from_millis(10);

/// A pause lasts for this part of the time that the calls have run: an eighth.
const PAUSE_PART: u32 = 8;

/// If a queue has not moved for this long after a pause, nobody polls its first call, and the others go ahead.
const STUCK_TIME: Duration = Duration::from_millis(500);

/// With this many slow methods, all are forgotten.
const METHODS_MAX: usize = 1024;

/// When some calls must pause.
#[derive(Default)]
pub(super) struct Pace {
    /// For how long they have run since the last pause.
    run_time: Duration,
    pause_end: Option<Instant>,
}

impl Pace {
    pub(super) fn note_run(&mut self, began: Instant, ended: Instant) {
        self.run_time += ended - began;
        if self.run_time >= RUN_TIME_MAX {
            self.pause_end = Some(ended + self.run_time / PAUSE_PART);
            self.run_time = Duration::ZERO;
        }
    }

    /// `None` if a call may run.
    pub(super) fn paused_until(&self, now: Instant) -> Option<Instant> {
        self.pause_end.filter(|end| now < *end)
    }
}

/// The methods that have had slow calls.
#[derive(Default)]
pub(super) struct SlowMethods {
    /// By the hash of the name, which a caller may have made up.
    methods: Mutex<BTreeMap<u64, Arc<SlowMethod>>>,
    /// If this is false, none of them pauses. It changes only under the lock of `methods`.
    may_pause: AtomicBool,
}

#[derive(Default)]
pub(super) struct SlowMethod {
    pace: Mutex<Pace>,
    /// Held by the first call that waits. The lock is fair, so the others follow in the order of their arrival.
    queue: Arc<tokio::sync::Mutex<()>>,
}

impl SlowMethods {
    /// Notes that a call has just run. Returns its method and the end of the pause, if it was slow and one is due.
    #[inline]
    pub(super) fn note_run<'a>(
        &self,
        method: impl FnOnce() -> Option<&'a str>,
        began: Instant,
        ended: Instant,
    ) -> Option<(&'a str, Instant)> {
        if ended - began < SLOW_TIME {
            return None;
        }
        let method = method()?;
        let mut methods = self.methods.lock();
        if methods.len() >= METHODS_MAX {
            methods.clear();
        }
        let mut pace = methods.entry(hash_of(method)).or_default().pace.lock();
        pace.note_run(began, ended);
        self.may_pause.store(true, Ordering::Relaxed);
        Some((method, pace.paused_until(ended)?))
    }

    /// The same for a query. The slow `checks` of its method pause with it. Otherwise a caller's checks and queries
    /// would each run in the pause of the other, and leave no time for anything else.
    #[inline]
    pub(super) fn note_query<'a>(
        &self,
        checks: &Self,
        method: impl FnOnce() -> Option<&'a str>,
        began: Instant,
        ended: Instant,
    ) {
        if let Some((method, pause_end)) = self.note_run(method, began, ended) {
            checks.join_pause(method, pause_end);
        }
    }

    /// Lets the method pause until `end` too, if it has had slow calls.
    fn join_pause(&self, method: &str, end: Instant) {
        let methods = self.methods.lock();
        let Some(slow) = methods.get(&hash_of(method)) else { return };
        let mut pace = slow.pace.lock();
        pace.pause_end = pace.pause_end.max(Some(end));
        self.may_pause.store(true, Ordering::Relaxed);
    }

    /// The method of a call, if that must wait.
    #[inline]
    pub(super) fn paused<'a>(&self, method: impl FnOnce() -> Option<&'a str>) -> Option<Arc<SlowMethod>> {
        if !self.may_pause.load(Ordering::Relaxed) {
            return None;
        }
        let method = method()?;
        let now = Instant::now();
        let methods = self.methods.lock();
        self.may_pause.store(methods.values().any(|slow| slow.paused_until(now).is_some()), Ordering::Relaxed);
        methods.get(&hash_of(method)).filter(|slow| slow.paused_until(now).is_some()).cloned()
    }
}

impl SlowMethod {
    fn paused_until(&self, now: Instant) -> Option<Instant> {
        self.pace.lock().paused_until(now)
    }

    /// Waits for the calls that have come earlier, and for the end of the pause. The next call waits until the result
    /// is dropped, which must not be before this run is noted. Fails when the caller's time is over.
    pub(super) async fn wait_for_turn(&self) -> Result<Option<OwnedMutexGuard<()>>, ReplyErr> {
        let turn = timeout_at(commit_deadline(0), self.pass_queue()).await;
        turn.map_err(|_| not_submitted("too many slow calls of this method wait: try again later"))
    }

    async fn pass_queue(&self) -> Option<OwnedMutexGuard<()>> {
        // The same future serves all rounds, so that this call keeps its position.
        let mut position = pin!(self.queue.clone().lock_owned());
        let first = loop {
            match timeout(STUCK_TIME, &mut position).await {
                Ok(first) => break first,
                Err(_) if self.is_stuck(Instant::now()) => return None,
                Err(_) => {}
            }
        };
        while let Some(pause_end) = self.paused_until(Instant::now()) {
            sleep_until(pause_end).await;
        }
        Some(first)
    }

    fn is_stuck(&self, now: Instant) -> bool {
        self.pace.lock().pause_end.is_none_or(|end| now >= end + STUCK_TIME)
    }
}

impl DynRsm {
    /// Runs `check` on the arguments of a call. Checks have queues apart from those of queries, or a query that has
    /// passed its check would wait behind all the checks again. A call that `keeps_order` never waits.
    pub(crate) async fn check_in_turn<T>(
        &self,
        method: &str,
        keeps_order: impl FnOnce() -> bool,
        check: impl FnOnce() -> T,
    ) -> Result<T, ReplyErr> {
        let _first_in_queue = match self.slow_queries.checks.paused(|| Some(method)) {
            Some(paused) if !keeps_order() => Box::pin(paused.wait_for_turn()).await?,
            Some(_) | None => None,
        };
        let began = Instant::now();
        let checked = check();
        self.slow_queries.checks.note_run(|| Some(method), began, Instant::now());
        Ok(checked)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    const QUERY_TIME: Duration = Duration::from_millis(800);

    /// Notes a query of `list` that ends now.
    fn run_list(slow: &SlowMethods) {
        let now = Instant::now();
        slow.note_run(|| Some("list"), now - QUERY_TIME, now);
    }

    #[test]
    fn queries_pause_once_they_have_run_for_long_together() {
        let mut pace = Pace::default();
        let mut now = Instant::now();
        for (run_ms, pause_ms) in [(4, None), (5, None), (7, Some(2)), (9, None), (71, Some(10)), (0, None)] {
            let began = now;
            now += Duration::from_millis(run_ms);
            pace.note_run(began, now);
            let pause_end = pause_ms.map(|ms| now + Duration::from_millis(ms));
            assert_eq!(pace.paused_until(now), pause_end, "{run_ms}");
            now = pause_end.unwrap_or(now);
            assert_eq!(pace.paused_until(now), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_queries_of_a_slow_method_run_in_order_and_hold_up_no_others() {
        let slow = SlowMethods::default();
        let began = Instant::now();
        let list = async || {
            let _first = match slow.paused(|| Some("list")) {
                Some(method) => method.wait_for_turn().await.unwrap(),
                None => None,
            };
            run_list(&slow);
            assert!(slow.paused(|| Some("get")).is_none());
            began.elapsed()
        };
        let starts = join_all((0..20).map(|_| list())).await;
        assert_eq!(starts, Vec::from_iter((0..20).map(|earlier| earlier * QUERY_TIME / PAUSE_PART)));
    }

    #[tokio::test(start_paused = true)]
    async fn only_slow_checks_pause_with_the_queries_of_their_method() {
        let queries = SlowMethods::default();
        let checks = SlowMethods::default();
        let now = Instant::now();
        checks.note_run(|| Some("list"), now - 2 * QUERY_TIME, now - QUERY_TIME);
        assert!(checks.paused(|| Some("list")).is_none());
        for (method, expected) in [("list", Some(now + QUERY_TIME / PAUSE_PART)), ("count", None)] {
            queries.note_query(&checks, || Some(method), now - QUERY_TIME, now);
            let paused = checks.paused(|| Some(method));
            assert_eq!(paused.and_then(|slow| slow.paused_until(now)), expected, "{method}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_that_nobody_polls_does_not_block_its_method() {
        let slow = SlowMethods::default();
        run_list(&slow);
        let method = slow.paused(|| Some("list")).unwrap();
        let mut forgotten = pin!(method.wait_for_turn());
        assert!(forgotten.as_mut().now_or_never().is_none());
        assert!(timeout(3 * STUCK_TIME, method.pass_queue()).await.unwrap().is_none());
    }
}
