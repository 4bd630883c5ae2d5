//! File descriptors: how many files and sockets the process may open.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Connections keep this part of their descriptors however many are held, so that peers and operators can connect.
const KEPT_PART: usize = 4;

/// The sum of all [`HeldDescriptors`]. Like the limit on descriptors, it belongs to the process.
static HELD: AtomicUsize = AtomicUsize::new(0);

/// Descriptors that the connections of all servers leave to files whose number varies, until this is dropped.
#[derive(Debug, Default)]
pub struct HeldDescriptors(AtomicUsize);

impl HeldDescriptors {
    /// Replaces the number that this holds.
    pub fn set(&self, count: usize) {
        HELD.fetch_add(count, Ordering::Relaxed);
        HELD.fetch_sub(self.0.swap(count, Ordering::Relaxed), Ordering::Relaxed);
    }
}

impl Drop for HeldDescriptors {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// What the held descriptors leave of `available` at this moment.
pub(in crate::server) fn without_held(available: usize) -> usize {
    available.saturating_sub(HELD.load(Ordering::Relaxed)).max(available.div_ceil(KEPT_PART))
}

/// Raises the number of files and sockets that this process may open to what the system allows, and returns it; `None`
/// if there is no limit.
///
/// An application that serves many connections should call this once when it starts. The usual limit of 1,024 only
/// exists for the sake of programs that use `select`.
pub fn raise_descriptor_limit() -> Option<u64> {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let limit = getrlimit(Resource::Nofile);
        if limit.current != limit.maximum {
            let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
            if let Err(error) = setrlimit(Resource::Nofile, raised) {
                tracing::debug!(%error, "cannot raise the limit on open files");
            }
        }
    }
    current()
}

/// How many connections may be open if the rest of the process keeps `reserved` descriptors.
pub(crate) fn for_connections(reserved: usize) -> usize {
    let Some(limit) = current() else { return usize::MAX };
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    // Connections keep at least half, so that a low limit does not leave them without any.
    limit.saturating_sub(reserved.min(limit / 2)).max(1)
}

/// Grows the table of descriptors of the process, so that it holds `count`.
///
/// Linux doubles that table when it is full, and then waits until every CPU has passed a quiescent state. This
/// would stop a server for tens of milliseconds, again and again, just when many callers arrive.
pub(in crate::server) fn preallocate(count: usize) {
    /// A larger table would take megabytes.
    const PREALLOCATED_MAX: usize = 65_536;
    // With nothing reserved, `for_connections` is the limit of the process.
    let highest = count.min(for_connections(0)).min(PREALLOCATED_MAX).saturating_sub(1);
    // A copy of any descriptor at a high number grows the table, which stays large when the copy is closed.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), highest as i32) {
        tracing::debug!(%error, highest, "cannot grow the table of descriptors");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = highest;
}

/// The current limit; `None` if there is none.
fn current() -> Option<u64> {
    #[cfg(unix)]
    return rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_descriptors_are_not_for_connections() {
        // Servers of other tests see these numbers too, so they are small.
        let one = HeldDescriptors::default();
        let other = HeldDescriptors::default();
        one.set(9);
        one.set(4);
        other.set(3);
        assert_eq!([1, 8, 100].map(without_held), [1, 2, 93]);
        drop((one, other));
        assert_eq!(without_held(100), 100);
    }
}
