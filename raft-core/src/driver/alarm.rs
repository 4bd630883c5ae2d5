//! The timer of a driver. It is set as rarely as possible.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// Rings at an instant, or earlier. If the instant has moved, it is checked again when the alarm rings, because setting
/// the timer for every message would cost a system call each time.
pub(super) struct Alarm {
    timer: Pin<Box<Sleep>>,
}

impl Alarm {
    pub(super) fn new() -> Self {
        Self { timer: Box::pin(tokio::time::sleep(Duration::ZERO)) }
    }

    /// Waits until `instant` at the latest. A timer that is set for an earlier instant stays as it is.
    pub(super) async fn by(&mut self, instant: Instant) {
        if instant < self.timer.deadline() || self.timer.is_elapsed() {
            self.timer.as_mut().reset(instant);
        }
        self.timer.as_mut().await;
    }
}
