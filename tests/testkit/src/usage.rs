//! How much processor time and memory processes use, as Linux reports it (proc(5)).

use std::io;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The unit of the times in `/proc/PID/stat` (`USER_HZ`), whatever the kernel's own tick is.
const TICK: Duration = Duration::from_millis(10);

/// The processor time of this process, in all of its threads.
#[must_use]
pub fn own_cpu_time() -> Duration {
    cpu_clock(ClockId::ProcessCPUTime)
}

/// The processor time of the calling thread.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    cpu_clock(ClockId::ThreadCPUTime)
}

fn cpu_clock(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// The processor time that these processes have used together, in user and kernel mode.
///
/// # Errors
/// If a process has ended.
pub fn cpu_time(pids: &[u32]) -> io::Result<Duration> {
    pids.iter().map(|pid| ticks(&read(*pid, "stat")?).map(|ticks| TICK * ticks)).sum()
}

/// Fields 14 and 15 are the times. The second field is a name in parentheses that may contain anything.
fn ticks(stat: &str) -> io::Result<u32> {
    let after_name = stat.rsplit_once(')').map_or("", |(_, after)| after);
    // A process keeps its times until its parent waits for it.
    if after_name.starts_with(" Z ") {
        return Err(io::Error::other("the process has ended"));
    }
    let mut times = after_name.split_whitespace().skip(11).map_while(|field| field.parse::<u32>().ok());
    match (times.next(), times.next()) {
        (Some(user), Some(system)) => Ok(user + system),
        _ => Err(malformed("stat")),
    }
}

/// The memory of a process that is in RAM, in bytes.
///
/// # Errors
/// If the process has ended.
pub fn resident_bytes(pid: u32) -> io::Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// The memory of a process that is in RAM, in bytes, without what it shares with files (its program, its libraries).
///
/// # Errors
/// If the process has ended.
pub fn private_bytes(pid: u32) -> io::Result<u64> {
    status_bytes(pid, "RssAnon:")
}

/// How many files, sockets and the like a process has open.
///
/// # Errors
/// If the process has ended.
pub fn descriptors(pid: u32) -> io::Result<usize> {
    Ok(std::fs::read_dir(format!("/proc/{pid}/fd"))?.count())
}

/// A process that has ended has a status without these lines until its parent waits for it.
fn status_bytes(pid: u32, field: &str) -> io::Result<u64> {
    let status = read(pid, "status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kib.map(|kib| kib * 1024).ok_or_else(|| malformed(field))
}

fn read(pid: u32, file: &str) -> io::Result<String> {
    let path = format!("/proc/{pid}/{file}");
    std::fs::read_to_string(&path).map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))
}

fn malformed(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the process has no {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_are_found_after_any_name() {
        let stat = "7 (a) 1 b) S 1 2 3 4 5 6 7 8 9 10 140 3 15 16";
        assert_eq!(ticks(stat).unwrap(), 143);
        assert!(ticks(&stat.replace('S', "Z")).is_err());
        assert!(ticks("7 (a) S 1").is_err());
    }

    #[test]
    fn a_busy_process_uses_time_and_memory() {
        let before = own_cpu_time();
        while own_cpu_time() - before < 3 * TICK {}
        let pid = std::process::id();
        assert!(cpu_time(&[pid]).unwrap() >= TICK);
        assert!(resident_bytes(pid).unwrap() > private_bytes(pid).unwrap());
        assert!(private_bytes(pid).unwrap() > 100_000);
        assert!(descriptors(pid).unwrap() >= 3);
    }
}
