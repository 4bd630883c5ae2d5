//! The time limits of a client's connections.

use std::time::Duration;

/// How long it may take to open a connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long an idle connection is kept. It is shorter than a server's idle timeout, so that no request is sent on a
/// connection that the server is just closing.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A server that does not even acknowledge packets for this long, and then for a few probes, is gone.
pub(super) const KEEPALIVE: Duration = Duration::from_secs(10);
pub(super) const KEEPALIVE_PROBES: u32 = 2;

/// So is one that leaves sent bytes unacknowledged for this long. That is the default of reqwest.
#[cfg(target_os = "linux")]
pub(super) const UNACKNOWLEDGED_TIME_MAX: Duration = Duration::from_secs(30);
