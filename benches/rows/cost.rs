//! The rate of a call, and the CPU time and memory that processes spend on it, over several runs.

use std::convert::Infallible;
use std::time::Duration;

use traitwire_testkit::load::{CpuTime, Worker, run_after};
use traitwire_testkit::usage::own_cpu_time;

use crate::callers::print;
use crate::common::wait::PATIENCE;

pub(crate) const WARM_UP: Duration = Duration::from_millis(500);

/// The figures of one run.
pub(crate) struct Cost {
    pub(crate) per_second: f64,
    pub(crate) cpu_us: f64,
}

/// Lets each caller make one call after another, for some time. `used` reads the CPU time of the servers.
pub(crate) async fn measure(callers: Vec<impl Worker>, time: Duration, used: impl Fn() -> Duration) -> Cost {
    let cpu_time = || Ok::<_, Infallible>(CpuTime { client: own_cpu_time(), servers: used() });
    let run = run_after(WARM_UP, callers, time, cpu_time, drop);
    let Ok(figures) = tokio::time::timeout(time + PATIENCE, run).await.expect("a call has no reply");
    assert_eq!(figures.errors, 0, "calls had wrong replies");
    Cost { per_second: figures.calls_per_second, cpu_us: figures.servers_cpu_us }
}

/// The most memory that a process has had in RAM so far. `None` once it has exited.
pub(crate) fn peak_memory_mib(pid: u32) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1)?;
    Some(kib.parse::<f64>().unwrap() / 1_024.0)
}

/// The runs of several cases, in the order of their first run.
#[derive(Default)]
pub(crate) struct Runs(Vec<(String, Vec<f64>)>);

impl Runs {
    pub(crate) fn add(&mut self, case: String, figure: f64) {
        match self.0.iter_mut().find(|(known, _)| *known == case) {
            Some((_, figures)) => figures.push(figure),
            None => self.0.push((case, vec![figure])),
        }
    }

    pub(crate) fn add_cost(&mut self, case: &str, cost: &Cost) {
        self.add(format!("{case}, calls a second"), cost.per_second);
        self.add(format!("{case}, CPU time in µs"), cost.cpu_us);
    }

    pub(crate) fn print(self) {
        for (case, figures) in self.0 {
            print(&case, figures);
        }
    }
}
