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
        let ignored = ignored_signals();
        for signal in SENT {
            // Bit 0 stands for signal 1.
            let bit = 1_u64 << (signal - 1);
            if ignored & bit != 0 {
                signal_hook::flag::register(signal, Arc::default()).expect("these signals can be handled");
            }
        }
    });
}

/// The mask of the signals that this process ignores. It is empty on a system without `/proc`.
fn ignored_signals() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let Some(mask) = status.lines().find_map(|line| line.strip_prefix("SigIgn:")) else {
        return 0;
    };
    u64::from_str_radix(mask.trim(), 16).unwrap_or(0)
}
