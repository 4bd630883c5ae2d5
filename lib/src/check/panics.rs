//! Catches the panics of a service, with their places, and without printing them.
//!
//! Shrinking repeats a panic hundreds of times, which would bury the report. A panic hook belongs to the whole process,
//! so this one passes on all panics but those within [`catch`].

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::sync::Once;

use futures_util::FutureExt;

use super::rule::{Rule, Violation};
use crate::handler::panic_message;
use crate::log::brief;

thread_local! {
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    /// The place and the message of the last panic within [`catch`].
    static LAST_PANIC: Cell<Option<String>> = const { Cell::new(None) };
}

/// Runs code of the service, and turns its panic into a violation.
pub(super) async fn catch<T>(work: impl Future<Output = Result<T, Violation>>) -> Result<T, Violation> {
    install_hook();
    LAST_PANIC.take();
    let mut work = pin!(AssertUnwindSafe(work).catch_unwind());
    // Other tasks may run on this thread between two polls.
    let quietly = poll_fn(|context| {
        let was_catching = IS_CATCHING.replace(true);
        let polled = work.as_mut().poll(context);
        IS_CATCHING.set(was_catching);
        polled
    });
    quietly.await.unwrap_or_else(|payload| Err(last_panic(panic_message(&payload))))
}

/// The violation for a panic that has just been caught. `message` is used if the hook has not seen it.
pub(super) fn last_panic(message: &str) -> Violation {
    Rule::NoPanic.broken(match LAST_PANIC.take() {
        Some(place_and_message) => format!("It panics at {place_and_message}"),
        None => format!("It panics: {}", brief(message)),
    })
}

fn install_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if IS_CATCHING.get()
                && let Some(place) = info.location()
            {
                let message = info.payload_as_str().unwrap_or("no message").replace('\n', " ");
                LAST_PANIC.set(Some(format!("{place}: {}", brief(message))));
            } else {
                previous_hook(info);
            }
        }));
    });
}
