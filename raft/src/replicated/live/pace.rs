//! Leaves at least half of the thread to commands and other calls, however many live queries there are.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The task works for about this long at a time, or for one query if that takes longer.
const TURN: Duration = Duration::from_millis(2);

pub(super) struct Pace {
    turn_began: Instant,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { turn_began: Instant::now() }
    }

    /// Returns the time.
    pub(super) fn begin_turn(&mut self) -> Instant {
        self.turn_began = Instant::now();
        self.turn_began
    }

    pub(super) async fn after_run(&mut self) {
        if self.turn_began.elapsed() >= TURN {
            self.rest(Duration::ZERO).await;
        }
    }

    /// Ends a turn, and waits for as long as it has taken, but at least for `pause`.
    pub(super) async fn rest(&mut self, pause: Duration) {
        sleep(self.turn_began.elapsed().max(pause)).await;
        self.begin_turn();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_task_rests_for_as_long_as_it_has_worked() {
        for (run_ms, run_count, expected_ms) in [(1, 1, 1), (1, 100, 200), (50, 3, 300)] {
            let mut pace = Pace::new();
            let began = pace.begin_turn();
            for _ in 0..run_count {
                advance(Duration::from_millis(run_ms)).await;
                pace.after_run().await;
            }
            assert_eq!(began.elapsed(), Duration::from_millis(expected_ms), "{run_count} runs of {run_ms} ms");
        }
    }
}
