//! The metrics of the process, with the names that all clients of Prometheus use.

use std::fmt;

use procfs::ProcResult;
use procfs::process::{LimitValue, Process as Proc};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

/// Reads the metrics whenever they are asked for.
#[derive(Debug)]
pub(super) struct Process;

struct Usage {
    cpu_seconds: f64,
    start_time_seconds: f64,
    resident_bytes: u64,
    virtual_bytes: u64,
    threads: i64,
    open_descriptors: usize,
    max_descriptors: u64,
}

impl Usage {
    fn now() -> ProcResult<Self> {
        let process = Proc::myself()?;
        let stat = process.stat()?;
        #[expect(clippy::cast_precision_loss, reason = "these are fewer than 2^53")]
        let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
        #[expect(clippy::cast_precision_loss, reason = "these are fewer than 2^53")]
        let boot_time = procfs::boot_time_secs()? as f64;
        Ok(Self {
            cpu_seconds: seconds(stat.utime + stat.stime),
            start_time_seconds: boot_time + seconds(stat.starttime),
            resident_bytes: stat.rss * procfs::page_size(),
            virtual_bytes: stat.vsize,
            threads: stat.num_threads,
            open_descriptors: process.fd_count()?,
            max_descriptors: match process.limits()?.max_open_files.soft_limit {
                LimitValue::Value(limit) => limit,
                LimitValue::Unlimited => u64::MAX,
            },
        })
    }
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // Without `/proc` there is nothing to report.
        let Ok(usage) = Usage::now() else { return Ok(()) };
        let mut metric = |name: &str, help: &str, unit: Option<Unit>, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, unit.as_ref(), metric.metric_type())?)
        };
        let cpu = "User and system time that the process has used";
        metric("process_cpu", cpu, Some(Unit::Seconds), &ConstCounter::new(usage.cpu_seconds))?;
        let start = "When the process started, in seconds since 1970";
        metric("process_start_time", start, Some(Unit::Seconds), &ConstGauge::new(usage.start_time_seconds))?;
        metric("process_resident_memory", "Memory in use", Some(Unit::Bytes), &ConstGauge::new(usage.resident_bytes))?;
        let virtual_memory = "Address space in use";
        metric("process_virtual_memory", virtual_memory, Some(Unit::Bytes), &ConstGauge::new(usage.virtual_bytes))?;
        metric("process_threads", "Threads", None, &ConstGauge::new(usage.threads))?;
        let open = u64::try_from(usage.open_descriptors).unwrap_or(u64::MAX);
        metric("process_open_fds", "Open file descriptors", None, &ConstGauge::new(open))?;
        metric("process_max_fds", "The limit on open file descriptors", None, &ConstGauge::new(usage.max_descriptors))
    }
}
