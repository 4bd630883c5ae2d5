//! The log of refused connections.

use std::time::Duration;

use crate::log::LogThrottle;

/// How often refused connections are logged. A flood of connections must not become a flood of log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Why a full server refuses a connection, in its log.
pub(in crate::server) const ALL_IN_USE: &str = "all connections are in use";

pub(in crate::server) fn log_refused(why: &str) {
    static THROTTLE: LogThrottle = LogThrottle::new(LOG_INTERVAL);
    if let Some(suppressed) = THROTTLE.permit() {
        tracing::warn!(suppressed, "cannot accept a connection: {why}");
    }
}
