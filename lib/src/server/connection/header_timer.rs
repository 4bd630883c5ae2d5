//! One timer for the headers of all requests on a connection.
//!
//! hyper asks for a new timer for each request. The deadlines only grow, so the runtime's timer stays as it is until
//! it goes off, and only then moves to the deadline that counts.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};

use crate::sync::Mutex;

/// At most one of its sleeps is polled at a time.
#[derive(Clone, Default)]
pub(super) struct HeaderTimer(Arc<Mutex<Option<Pin<Box<tokio::time::Sleep>>>>>);

impl Timer for HeaderTimer {
    fn now(&self) -> Instant {
        tokio::time::Instant::now().into()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        Box::pin(Deadline { at: deadline.into(), timer: self.clone() })
    }
}

struct Deadline {
    at: tokio::time::Instant,
    timer: HeaderTimer,
}

impl Sleep for Deadline {}

impl Future for Deadline {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut timer = self.timer.0.lock();
        let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(self.at)));
        // The timer is still set for an earlier request. It moves only after it has gone off, which most requests never
        // wait for.
        if timer.deadline() < self.at {
            ready!(timer.as_mut().poll(context));
            timer.as_mut().reset(self.at);
        }
        timer.as_mut().poll(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_request_has_its_whole_time() {
        let timer = HeaderTimer::default();
        let second = Duration::from_secs(1);
        for _ in 0..3 {
            tokio::time::timeout(7 * second, timer.sleep(10 * second)).await.unwrap_err();
        }
        tokio::time::timeout(11 * second, timer.sleep(10 * second)).await.unwrap();
    }
}
