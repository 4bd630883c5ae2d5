//! Keeps the signals that a test ignores from being ignored by the processes that it starts.
//!
//! `nohup` ignores SIGHUP, and a shell without job control ignores SIGINT and SIGQUIT for `command &`. A child inherits
//! an ignored signal, but gets the default action for one that its parent handles. So each ignored signal gets a
//! handler without effect: the test still survives the signal, and its children do not.

use std::sync::{Arc, Once};

use signal_hook::consts::{SIGALRM, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2};

/// The signals that tests send, and whose default action is not to ignore them.
const SENT: [i32; 8] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2, SIGALRM];

/// Gives all children that are started from now on the default action for each signal.
pub(crate) fn reset_for_children() {
    static HANDLED: Once = Once::new();
    HANDLED.call_once(|| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
        // Bit 0 is signal 1.
        for signal in SENT.into_iter().filter(|signal| mask.unwrap_or(0) & 1 << (signal - 1) != 0) {
            signal_hook::flag::register(signal, Arc::default()).expect("these signals can be handled");
        }
    });
}
