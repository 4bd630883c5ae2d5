//! The load loop of the test kit, with the processor time of the servers that it loads.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
pub use traitwire_testkit::load::Worker;
use traitwire_testkit::load::{Call, CpuTime, run_after};
use traitwire_testkit::usage;

use super::sample::Sample;

/// The default warm-up.
pub const WARM_UP: Duration = Duration::from_millis(300);

/// Idle servers use less than this part of a core. A snapshot takes a quarter.
const IDLE_SHARE: f64 = 0.09;

/// How long a run takes.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How long the load runs before anything is counted.
    pub warm_up: Duration,
    /// How long it is measured.
    pub measured: Duration,
}

/// Lets the workers call for `time`, to servers whose processes have these ids.
pub async fn run<W: Worker>(workers: Vec<W>, servers: &[u32], time: Timing) -> Result<Sample> {
    run_with(workers, servers, time, |_| {}).await
}

/// The same. Each call that is counted is passed to `on_success`.
pub async fn run_with<W: Worker>(
    workers: Vec<W>,
    servers: &[u32],
    time: Timing,
    on_success: impl Fn(Call) + Clone + Send + 'static,
) -> Result<Sample> {
    let cpu_time = || -> Result<CpuTime> {
        let servers = usage::cpu_time(servers).context("a server has ended")?;
        Ok(CpuTime { client: usage::own_cpu_time(), servers })
    };
    Ok(run_after(time.warm_up, workers, time.measured, cpu_time, on_success).await?.into())
}

/// Waits until the servers have been idle for `time`, or until `limit` has passed.
pub async fn until_idle(servers: &[u32], time: Duration, limit: Duration) -> Result<()> {
    let cpu_time = || usage::cpu_time(servers).context("a server has ended");
    let end = Instant::now() + limit;
    loop {
        let before = cpu_time()?;
        tokio::time::sleep(time).await;
        if cpu_time()? - before < time.mul_f64(IDLE_SHARE) || Instant::now() >= end {
            return Ok(());
        }
    }
}
