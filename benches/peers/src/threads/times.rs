//! The CPU time that each thread of a server spends on a load.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Serialize;
use traitwire_testkit::load::{CpuTime, run_after};

use crate::harness::sample::median;
use crate::harness::workload::{Load, Store, workers};

/// The figures of one run, or the medians of several. Times are CPU time per call, in microseconds.
#[derive(Clone, Copy, Serialize)]
pub struct Times {
    pub calls_per_second: f64,
    pub errors: u64,
    /// Of the whole process.
    pub process_us: f64,
    /// Of its first thread, which has consensus and commands in our nodes.
    pub main_thread_us: f64,
    pub busiest_thread_us: f64,
}

impl Times {
    /// Loads the server with this process id.
    pub async fn measure<S: Store>(load: &Load, clients: &[S], pid: u32) -> Result<Self> {
        let workers = workers(clients, load.op, load.concurrency, &load.size).await?;
        let readings = RefCell::new(Vec::new());
        let read = || -> Result<CpuTime> {
            readings.borrow_mut().push(thread_times_ns(pid)?);
            Ok(CpuTime { client: Duration::ZERO, servers: traitwire_testkit::usage::cpu_time(&[pid])? })
        };
        let figures = run_after(load.time.warm_up, workers, load.time.measured, read, |_| {}).await?;
        let readings = readings.into_inner();
        let (before, after) = readings.first().zip(readings.last()).context("the times were not read")?;
        let calls = figures.calls_per_second * load.time.measured.as_secs_f64();
        let us = |thread: &u32| (after[thread] - before.get(thread).unwrap_or(&0.0)) / 1e3 / calls;
        Ok(Self {
            calls_per_second: figures.calls_per_second,
            errors: figures.errors,
            process_us: figures.servers_cpu_us,
            main_thread_us: us(&pid),
            busiest_thread_us: after.keys().map(us).fold(0.0, f64::max),
        })
    }

    /// The median of each figure, and all errors.
    pub fn medians(runs: &[Self]) -> Self {
        let of = |figure: fn(&Self) -> f64| median(runs.iter().map(figure));
        Self {
            calls_per_second: of(|it| it.calls_per_second),
            errors: runs.iter().map(|it| it.errors).sum(),
            process_us: of(|it| it.process_us),
            main_thread_us: of(|it| it.main_thread_us),
            busiest_thread_us: of(|it| it.busiest_thread_us),
        }
    }
}

fn thread_times_ns(pid: u32) -> Result<BTreeMap<u32, f64>> {
    let mut times = BTreeMap::new();
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let thread = thread?;
        // A thread may end meanwhile.
        if let Ok(text) = std::fs::read_to_string(thread.path().join("schedstat")) {
            times.insert(thread.file_name().to_string_lossy().parse()?, text.split(' ').next().unwrap_or("").parse()?);
        }
    }
    anyhow::ensure!(times.contains_key(&pid), "this kernel has no /proc/PID/schedstat");
    Ok(times)
}
