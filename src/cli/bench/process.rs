//! The server processes under measurement, and the CPU time of a process.

use std::time::Duration;

use super::closed_loop::CpuTime;
use crate::cli::child::{Child, Nodes};
use crate::cli::failure::Failure;

/// The unit of the times in `/proc/PID/stat`: a hundredth of a second (`USER_HZ`, proc(5)).
const TICK: Duration = Duration::from_millis(10);

/// Server processes, which are killed when this is dropped.
pub(super) enum Server {
    One(Child),
    /// With its data directory, which is removed when this is dropped.
    Cluster(Nodes, #[expect(dead_code, reason = "held until the end")] tempfile::TempDir),
}

impl Server {
    pub(super) async fn start(arguments: &[&str]) -> Result<Self, Failure> {
        Child::start(arguments.iter().copied(), None).await.map(Self::One)
    }

    /// Starts a cluster with temporary data.
    pub(super) async fn start_cluster(nodes: usize) -> Result<Self, Failure> {
        // Not under /tmp, which may be in memory, where syncing costs nothing.
        let directory = tempfile::tempdir_in(".").map_err(Failure::new)?;
        Ok(Self::Cluster(Nodes::start_anywhere(nodes, directory.path()).await?, directory))
    }

    pub(super) fn urls(&self) -> Vec<String> {
        match self {
            Self::One(child) => vec![child.url().to_owned()],
            Self::Cluster(nodes, _) => nodes.urls().collect(),
        }
    }

    fn cpu_time(&self) -> Result<Duration, Failure> {
        match self {
            Self::One(child) => cpu_time(&child.pid().to_string()),
            Self::Cluster(nodes, _) => nodes.running().map(|(_, child)| cpu_time(&child.pid().to_string())).sum(),
        }
    }
}

/// The CPU time of this process and of the server. A server that was not started here counts as 0.
pub(super) fn cpu_times(server: Option<&Server>) -> Result<CpuTime, Failure> {
    let servers = match server {
        Some(server) => server.cpu_time()?,
        None => Duration::ZERO,
    };
    Ok(CpuTime { client: cpu_time("self")?, servers })
}

/// The CPU time of a process, in user and kernel mode. `process` is an id or `self`.
fn cpu_time(process: &str) -> Result<Duration, Failure> {
    let path = format!("/proc/{process}/stat");
    let stat = std::fs::read_to_string(&path).map_err(|error| Failure::new(format!("{path}: {error}")))?;
    // The second field is a name in parentheses that may contain anything. Fields 14 and 15 are the times.
    let after_name = stat.rsplit_once(')').map_or("", |(_, after)| after);
    // A process that has exited is a zombie (state `Z`), and keeps its times until its parent waits for it.
    if after_name.starts_with(" Z ") {
        return Err(Failure::new(format!("the server with the process id {process} has exited")));
    }
    // `after_name` begins with field 3, so 11 fields come before field 14.
    let ticks = after_name.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u32>().ok());
    Ok(TICK * ticks.sum::<u32>())
}
