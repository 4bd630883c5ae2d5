//! Names a call that does not return, such as one that loops up to its largest argument. Nothing can interrupt it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::report;
use super::run::Action;
use crate::sync::Mutex;

const STEP_TIME_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Holds the running action, and when it began. Its thread ends once this is dropped.
pub(super) struct Watchdog(Arc<Mutex<Option<(Action, Instant)>>>);

impl Watchdog {
    pub(super) fn start() -> Self {
        let watchdog = Self(Arc::default());
        let watched = Arc::downgrade(&watchdog.0);
        std::thread::spawn(move || {
            while let Some(running) = watched.upgrade() {
                let overdue = running.lock().take_if(|(_, began)| began.elapsed() > STEP_TIME_MAX);
                if let Some((action, _)) = overdue {
                    let line = report::action_line(&action);
                    report::print(&format!("note: this step of a check has run for over {STEP_TIME_MAX:?}: {line}"));
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        });
        watchdog
    }

    pub(super) fn enter(&self, action: &Action) {
        *self.0.lock() = Some((action.clone(), Instant::now()));
    }

    pub(super) fn leave(&self) {
        *self.0.lock() = None;
    }
}
