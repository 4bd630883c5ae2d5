//! Timers on a node with a real folder: how late they are, what they take of memory, and what a burst of them does to
//! other calls. `cargo bench --bench timers`
#![allow(clippy::unwrap_used)]

use std::alloc::System;
use std::time::{Duration, Instant};

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use traitwire::RpcClient;
use traitwire::stream::StreamExt;
use traitwire_raft::rsm::NodeConfig;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const PENDING: u64 = 1_000_000;
const BURST: u64 = 100_000;
const PER_COMMAND: u64 = 1_000;
const SAMPLES: usize = 300;
const WAIT: Duration = Duration::from_millis(30);

#[traitwire::service(prefix = "alarms", replicated, events = u64)]
trait Alarms {
    /// Sets timers for some numbers, a while from now or at a time of the log. Returns that time.
    fn set(&mut self, cx: &AlarmsContext, first: u64, count: u64, after: Duration, at: Option<Duration>) -> Duration;

    /// The number 0 is an event.
    #[rpc(timer)]
    fn ring(&mut self, cx: &AlarmsContext, number: u64);

    /// Returns how many have rung, as a command.
    fn count(&mut self) -> u64;
}

impl Alarms for u64 {
    fn set(&mut self, cx: &AlarmsContext, first: u64, count: u64, after: Duration, at: Option<Duration>) -> Duration {
        let at = at.unwrap_or(cx.time() + after);
        (first..first + count).for_each(|number| cx.timer(format_args!("job/{number}")).at(at).ring(number));
        at
    }

    fn ring(&mut self, cx: &AlarmsContext, number: u64) {
        *self += 1;
        if number == 0 {
            cx.emit(number);
        }
    }

    fn count(&mut self) -> u64 {
        *self
    }
}

fn allocated() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

fn summary(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let [median, p99] = [50, 99].map(|percent| times[(times.len() - 1) * percent / 100]);
    format!("median {median:.1?}, p99 {p99:.1?}, of {}", times.len())
}

/// From the time at which a timer is due to its event.
async fn lateness(alarms: &AlarmsStub) -> String {
    let mut events = alarms.events(None).await.unwrap().skip(1);
    let mut late = Vec::new();
    for _ in 0..SAMPLES {
        let began = Instant::now();
        alarms.set(0, 1, WAIT, None).await.unwrap();
        events.next().await.unwrap().unwrap();
        late.push(began.elapsed().saturating_sub(WAIT));
    }
    summary(late)
}

async fn set_many(alarms: &AlarmsStub, first: u64, count: u64, after: Duration) {
    let mut at = None;
    for first in (first..first + count).step_by(PER_COMMAND as usize) {
        at = Some(alarms.set(first, PER_COMMAND, after, at).await.unwrap());
    }
}

async fn burst(alarms: &AlarmsStub) {
    set_many(alarms, PENDING + 1, BURST, Duration::from_secs(5)).await;
    let before = alarms.count().await.unwrap();
    let mut times = Vec::new();
    let mut began = Instant::now();
    loop {
        let called = Instant::now();
        match alarms.count().await.unwrap() - before {
            0 => began = Instant::now(),
            BURST => break,
            _ => times.push(called.elapsed()),
        }
    }
    println!("{BURST} timers at once take {:.1?}; other commands meanwhile: {}", began.elapsed(), summary(times));
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let folder = tempfile::tempdir().unwrap();
    let node = AlarmsReplica::open(&NodeConfig::new("alarms", 1, folder.path()), 0_u64).unwrap();
    let alarms = AlarmsStub::new(RpcClient::in_process(node.services()));
    alarms.count().await.unwrap();
    println!("late with no other timer: {}", lateness(&alarms).await);
    let before = allocated();
    set_many(&alarms, 1, PENDING, Duration::from_secs(3_600)).await;
    println!("bytes for each pending timer: {}", (allocated() - before) as u64 / PENDING);
    println!("late with {PENDING} pending: {}", lateness(&alarms).await);
    burst(&alarms).await;
    node.stop().await;
}
