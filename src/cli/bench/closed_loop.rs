//! A closed loop of workers: each calls, waits for the reply, and calls again.
//!
//! The benches run this loop too: `tests/testkit/src/lib.rs` compiles this file. So it uses nothing of the command
//! line.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::histogram::Histogram;

/// How long workers call before anything is counted.
const WARM_UP: Duration = Duration::from_millis(300);

/// Something that can be called repeatedly.
pub trait Worker: Send + 'static {
    /// Calls once, and returns whether the right reply came.
    fn call(&mut self) -> impl Future<Output = bool> + Send;
}

/// A call that succeeded.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// When it began.
    pub begin: Instant,
    /// When it ended.
    pub end: Instant,
}

impl Call {
    /// How long it took.
    pub fn latency(&self) -> Duration {
        self.end - self.begin
    }
}

/// The CPU time that the processes of a measurement have used.
#[derive(Clone, Copy, Debug)]
pub struct CpuTime {
    /// Of the process that calls.
    pub client: Duration,
    /// Of all servers together.
    pub servers: Duration,
}

/// What one run has measured.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// Calls per second that succeeded.
    pub calls_per_second: f64,
    /// The median latency of the calls that succeeded; NaN if there are none.
    pub p50_us: f64,
    /// The 99th percentile of the same.
    pub p99_us: f64,
    /// How many calls failed.
    pub errors: u64,
    /// CPU time of this process per call.
    pub client_cpu_us: f64,
    /// CPU time of all servers together per call.
    pub servers_cpu_us: f64,
}

/// What the workers have done since the warm-up.
#[derive(Default)]
struct Counts {
    calls: Histogram,
    errors: u64,
}

/// When calls count.
#[derive(Clone, Copy)]
struct Period {
    begin: Instant,
    end: Instant,
}

/// Lets the workers call for a short warm-up, which is not measured, and then measures them for `time`. `on_success`
/// gets each successful call that ends during the measurement. `cpu_time` reads the CPU time used so far.
///
/// # Errors
/// If `cpu_time` fails.
pub async fn run<W: Worker, E>(
    workers: Vec<W>,
    time: Duration,
    cpu_time: impl Fn() -> Result<CpuTime, E>,
    on_success: impl Fn(Call) + Clone + Send + 'static,
) -> Result<Figures, E> {
    run_after(WARM_UP, workers, time, cpu_time, on_success).await
}

/// Lets the workers call for `warm_up`, which is not measured, and then measures them for `time`. `on_success` gets
/// each successful call that ends during the measurement. `cpu_time` reads the CPU time used so far.
///
/// # Errors
/// If `cpu_time` fails.
pub async fn run_after<W: Worker, E>(
    warm_up: Duration,
    workers: Vec<W>,
    time: Duration,
    cpu_time: impl Fn() -> Result<CpuTime, E>,
    on_success: impl Fn(Call) + Clone + Send + 'static,
) -> Result<Figures, E> {
    let counts = Arc::new(Mutex::new(Counts::default()));
    let begin = Instant::now() + warm_up;
    let period = Period { begin, end: begin + time };
    let work = |worker| work(worker, period, Arc::clone(&counts), on_success.clone());
    let workers: JoinSet<()> = workers.into_iter().map(work).collect();
    tokio::time::sleep_until(period.begin.into()).await;
    let measured_from = Instant::now();
    let before = cpu_time()?;
    tokio::time::sleep_until(period.end.into()).await;
    let seconds = measured_from.elapsed().as_secs_f64();
    let after = cpu_time()?;
    // The clocks are read first, so that the wait for the last calls is not measured.
    workers.join_all().await;
    let counts = counts.lock().unwrap_or_else(PoisonError::into_inner);
    let calls = counts.calls.total() as f64;
    let us_per_call = |cpu: Duration| cpu.as_secs_f64() * 1e6 / calls.max(1.0);
    Ok(Figures {
        calls_per_second: calls / seconds,
        p50_us: counts.calls.quantile_us(0.5),
        p99_us: counts.calls.quantile_us(0.99),
        errors: counts.errors,
        client_cpu_us: us_per_call(after.client.saturating_sub(before.client)),
        servers_cpu_us: us_per_call(after.servers.saturating_sub(before.servers)),
    })
}

/// Calls until the end. A success counts if it ends within the period. A failure also counts after it: a call that
/// hangs until its deadline must not go unnoticed.
async fn work<W: Worker>(mut worker: W, period: Period, counts: Arc<Mutex<Counts>>, on_success: impl Fn(Call)) {
    loop {
        let begin = Instant::now();
        let is_good = worker.call().await;
        let call = Call { begin, end: Instant::now() };
        // Calls that end during the warm-up do not count.
        if call.end >= period.begin {
            let mut counts = counts.lock().unwrap_or_else(PoisonError::into_inner);
            if !is_good {
                counts.errors += 1;
            } else if call.end < period.end {
                counts.calls.add(call.latency(), 1);
                on_success(call);
            }
        }
        if call.end >= period.end {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every fourth call fails.
    struct Sleeper(u64);

    impl Worker for Sleeper {
        async fn call(&mut self) -> bool {
            tokio::time::sleep(Duration::from_millis(5)).await;
            self.0 += 1;
            !self.0.is_multiple_of(4)
        }
    }

    #[tokio::test]
    async fn failures_are_counted_apart() {
        let workers = (0..8).map(Sleeper).collect();
        let no_cpu_time = || Ok::<_, ()>(CpuTime { client: Duration::ZERO, servers: Duration::ZERO });
        let figures = run(workers, Duration::from_millis(400), no_cpu_time, |_| {}).await.unwrap();
        assert!(figures.p50_us >= 5_000.0 && figures.p99_us >= figures.p50_us, "{figures:?}");
        let good = figures.calls_per_second * 0.4;
        assert!((8.0..=8.0 * 400.0 / 5.0).contains(&good), "{figures:?}");
        assert!(figures.errors >= 1, "{figures:?}");
    }
}
