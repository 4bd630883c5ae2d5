//! Callers that each wait for their reply.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures_util::future::join_all;

pub(crate) const CALLERS: usize = 256;
pub(crate) const TASK_BYTES: usize = 100;

/// How often each case of a comparison runs.
pub(crate) fn rounds() -> usize {
    std::env::var("ROUNDS").map_or(5, |rounds| rounds.parse().expect("ROUNDS is a number"))
}

/// Makes this many calls.
pub(crate) async fn repeat(count: u64, call: impl AsyncFn()) {
    let begun = Cell::new(0);
    join_all((0..CALLERS).map(async |_| {
        while begun.replace(begun.get() + 1) < count {
            call().await;
        }
    }))
    .await;
}

/// Makes calls until some work is done, and returns their number in a second.
pub(crate) async fn rate_during(callers: usize, call: impl AsyncFn(), work: impl Future<Output = ()>) -> f64 {
    let count = Cell::new(0_u32);
    let began = Instant::now();
    let calls = join_all((0..callers).map(async |_| {
        loop {
            call().await;
            count.set(count.get() + 1);
        }
    }));
    tokio::select! {
        () = work => f64::from(count.get()) / began.elapsed().as_secs_f64(),
        _ = calls => unreachable!("callers do not end"),
    }
}

pub(crate) async fn rate(time: Duration, call: impl AsyncFn()) -> f64 {
    rate_during(CALLERS, call, tokio::time::sleep(time)).await
}

/// Prints the median of some runs, with the lowest and the highest.
pub(crate) fn print(what: &str, mut runs: Vec<f64>) {
    runs.sort_by(f64::total_cmp);
    let median = runs[runs.len() / 2];
    let decimals = usize::from(median < 100.0);
    println!("| {what} | {median:.decimals$} ({:.decimals$}–{:.decimals$}) |", runs[0], runs[runs.len() - 1]);
}
