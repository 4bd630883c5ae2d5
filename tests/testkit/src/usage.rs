//! How much CPU time and memory processes use, as Linux reports it (proc(5)).

use std::io;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The unit of the times in `/proc/PID/stat` (`USER_HZ`), whatever the kernel's own tick is.
const TICK: Duration = Duration::from_millis(10);

/// The CPU time of this process, in all of its threads.
#[must_use]
pub fn own_cpu_time() -> Duration {
    cpu_clock(ClockId::ProcessCPUTime)
}

/// The CPU time of the calling thread.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    cpu_clock(ClockId::ThreadCPUTime)
}

fn cpu_clock(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// The CPU time that these processes have used together, in user and kernel mode.
///
/// # Errors
/// If a process has exited.
pub fn cpu_time(pids: &[u32]) -> io::Result<Duration> {
    let mut total = Duration::ZERO;
    for pid in pids {
        let stat = read(*pid, "stat")?;
        total += TICK * ticks(&stat)?;
    }
    Ok(total)
}

/// The sum of the user time and the system time in `/proc/PID/stat`, which are its fields 14 and 15.
fn ticks(stat: &str) -> io::Result<u32> {
    // Field 2 is a name in parentheses that may contain anything, so we count from the last `)`.
    let after_name = stat.rsplit_once(')').map_or("", |(_, after)| after);
    // A process that has exited is a zombie, and keeps its times, until its parent waits for it.
    if after_name.starts_with(" Z ") {
        return Err(io::Error::other("the process has exited"));
    }
    // Fields 3 to 13 lie between the name and the times.
    let fields = after_name.split_whitespace().skip(11);
    let mut times = fields.map_while(|field| field.parse::<u32>().ok());
    let user = times.next().ok_or_else(|| malformed("stat"))?;
    let system = times.next().ok_or_else(|| malformed("stat"))?;
    Ok(user + system)
}

/// The memory of a process that is in RAM, in bytes.
///
/// # Errors
/// If the process has exited.
pub fn resident_bytes(pid: u32) -> io::Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// The memory of a process that is in RAM, in bytes, without what it shares with files (its binary, its libraries).
///
/// # Errors
/// If the process has exited.
pub fn private_bytes(pid: u32) -> io::Result<u64> {
    status_bytes(pid, "RssAnon:")
}

/// How many files, sockets and the like a process has open.
///
/// # Errors
/// If the process has exited.
pub fn descriptors(pid: u32) -> io::Result<usize> {
    Ok(std::fs::read_dir(format!("/proc/{pid}/fd"))?.count())
}

/// A size from a line of `/proc/PID/status`, such as `VmRSS:  1234 kB`. A process that has exited has a status without
/// these lines until its parent waits for it.
fn status_bytes(pid: u32, field: &str) -> io::Result<u64> {
    let status = read(pid, "status")?;
    let value = status.lines().find_map(|line| line.strip_prefix(field));
    let number = value.and_then(|value| value.trim().strip_suffix("kB"));
    let kib = number.and_then(|number| number.trim().parse::<u64>().ok()).ok_or_else(|| malformed(field))?;
    Ok(kib * 1024)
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
        assert_eq!(ticks(stat).unwrap(), 143, "140 ticks in user mode and 3 in the kernel");
        assert!(ticks(&stat.replace('S', "Z")).is_err(), "a zombie must count as exited");
        assert!(ticks("7 (a) S 1").is_err(), "a line without times must be an error");
    }

    #[test]
    fn a_busy_process_uses_time_and_memory() {
        let before = own_cpu_time();
        while own_cpu_time() - before < 3 * TICK {}
        let pid = std::process::id();
        assert!(cpu_time(&[pid]).unwrap() >= TICK, "three busy ticks must show as at least one");
        assert!(resident_bytes(pid).unwrap() > private_bytes(pid).unwrap(), "the binary must be resident too");
        assert!(private_bytes(pid).unwrap() > 100_000, "a test needs more than 100 kB");
        assert!(descriptors(pid).unwrap() >= 3, "the three standard streams must be open");
    }
}
