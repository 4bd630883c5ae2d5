//! A value that one call makes while concurrent calls wait for it, such as a connection or a session.
//!
//! A fair lock would not do. Under steady load, the first in its line is the call whose deadline is nearest. That one
//! begins, runs out of time, and leaves the same fate to the next, so the value is never made. Here, the turn of a call
//! that has run out of time goes to the last in line, which has the most time left.

use std::pin::pin;

use tokio::sync::Notify;

use super::Mutex;

/// A value that is made when the first call needs it.
#[derive(Debug)]
pub struct OnDemand<T> {
    state: Mutex<State<T>>,
    changed: Notify,
}

#[derive(Debug)]
enum State<T> {
    Missing,
    /// A call has the [`Turn`].
    BeingMade,
    Made(T),
}

/// What a call finds once no other is making the value.
#[derive(Debug)]
pub enum Found<'a, T> {
    /// It has been made.
    Value(T),
    /// This call must make it.
    Turn(Turn<'a, T>),
}

/// The right to make the value. To drop it means that the call has run out of time.
#[derive(Debug)]
pub struct Turn<'a, T> {
    shared: &'a OnDemand<T>,
    outcome: Outcome<T>,
}

#[derive(Debug)]
enum Outcome<T> {
    Abandoned,
    Failed,
    Made(T),
}

impl<T> Default for OnDemand<T> {
    fn default() -> Self {
        Self { state: Mutex::new(State::Missing), changed: Notify::new() }
    }
}

impl<T: Clone> OnDemand<T> {
    /// The value, if it has been made.
    pub fn get(&self) -> Option<T> {
        if let State::Made(value) = &*self.state.lock() { Some(value.clone()) } else { None }
    }

    /// Waits until there is a value, or until this call may make it.
    pub async fn find(&self) -> Found<'_, T> {
        loop {
            // In line before the look, so that no change in between is missed.
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if let Some(found) = self.try_find() {
                return found;
            }
            changed.await;
        }
    }

    fn try_find(&self) -> Option<Found<'_, T>> {
        let mut state = self.state.lock();
        match &*state {
            State::Made(value) => Some(Found::Value(value.clone())),
            State::BeingMade => None,
            State::Missing => {
                *state = State::BeingMade;
                Some(Found::Turn(Turn { shared: self, outcome: Outcome::Abandoned }))
            }
        }
    }

    /// Lets the next call make another value, if this one is of no more use.
    pub fn forget_if(&self, is_useless: impl FnOnce(&T) -> bool) {
        let mut state = self.state.lock();
        if matches!(&*state, State::Made(value) if is_useless(value)) {
            *state = State::Missing;
        }
    }
}

impl<T: Clone> Turn<'_, T> {
    /// Gives the value to all calls, and returns it.
    pub fn finish(mut self, value: T) -> T {
        self.outcome = Outcome::Made(value.clone());
        value
    }

    /// Passes the turn to the first in line, after an attempt that has had its time. So no call waits forever while all
    /// attempts fail.
    pub fn fail(mut self) {
        self.outcome = Outcome::Failed;
    }
}

impl<T> Drop for Turn<'_, T> {
    fn drop(&mut self) {
        let OnDemand { state, changed } = self.shared;
        match std::mem::replace(&mut self.outcome, Outcome::Abandoned) {
            Outcome::Made(value) => {
                *state.lock() = State::Made(value);
                changed.notify_waiters();
            }
            Outcome::Failed => {
                *state.lock() = State::Missing;
                changed.notify_one();
            }
            Outcome::Abandoned => {
                *state.lock() = State::Missing;
                changed.notify_last();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::task::JoinSet;
    use tokio::time::{Instant, sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Starts a call every 10 ms for 10 s, and returns their results in that order.
    async fn steady_calls<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        call: impl Fn(Arc<OnDemand<usize>>, usize) -> F,
    ) -> Vec<T> {
        let shared = Arc::new(OnDemand::default());
        let mut calls = JoinSet::new();
        for number in 0..1_000 {
            let call = call(shared.clone(), number);
            calls.spawn(async move { (number, call.await) });
            sleep(SECOND / 100).await;
        }
        let mut results = calls.join_all().await;
        results.sort_by_key(|(number, _)| *number);
        results.into_iter().map(|(_, result)| result).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_outage_the_value_is_made_once_although_the_first_in_line_lacks_the_time() {
        let outage_end = Instant::now() + 3 * SECOND;
        let results = steady_calls(|shared, number| async move {
            let find = async {
                let turn = match shared.find().await {
                    Found::Value(maker) => return maker,
                    Found::Turn(turn) => turn,
                };
                sleep(if Instant::now() < outage_end { 60 * SECOND } else { SECOND / 10 }).await;
                turn.finish(number)
            };
            timeout(SECOND, find).await.ok()
        })
        .await;
        let maker = results[999];
        assert!(maker.is_some());
        assert_eq!(results[400..], [maker; 600]);
    }

    #[tokio::test(start_paused = true)]
    async fn while_all_attempts_fail_the_calls_take_turns_in_their_order() {
        let ends = steady_calls(|shared, _| async move {
            let Found::Turn(turn) = shared.find().await else { panic!("nobody makes a value") };
            sleep(SECOND + SECOND / 1_000).await;
            turn.fail();
            Instant::now()
        })
        .await;
        // Later calls may arrive just as a turn ends, and take it.
        assert!(ends[..9].is_sorted(), "{:?}", &ends[..9]);
    }

    #[tokio::test]
    async fn only_a_useless_value_is_forgotten() {
        let shared = OnDemand::default();
        let Found::Turn(turn) = shared.find().await else { panic!("it is empty") };
        shared.forget_if(|_| true);
        assert_eq!(shared.get(), None);
        turn.finish(7);
        shared.forget_if(|value| *value == 6);
        assert_eq!(shared.get(), Some(7));
        shared.forget_if(|value| *value == 7);
        assert!(matches!(shared.find().await, Found::Turn(_)));
    }
}
