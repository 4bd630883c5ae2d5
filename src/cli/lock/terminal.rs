//! The terminal, which `lock` lends to the process group of its command as a shell would (POSIX, "Job Control").

use std::fs::File;
use std::io::{IsTerminal, stdin, stdout};

use nix::sys::signal::{SigSet, Signal};
use rustix::process::{Pid, getpgrp, getpid, getsid, test_kill_process_group};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

/// The controlling terminal of this process.
pub(super) struct Terminal {
    file: File,
    /// Whether the command gets it whenever `lock` has it.
    is_wanted: bool,
}

impl Terminal {
    /// The terminal, if there is one.
    pub(super) fn open() -> Option<Self> {
        let file = File::options().read(true).open("/dev/tty").ok()?;
        // The other processes of a pipeline or a script share the group of `lock`, and may need the terminal as well.
        // There, the command gets it only once it asks.
        let is_wanted = getpgrp() == getpid() && stdin().is_terminal() && stdout().is_terminal();
        Some(Self { file, is_wanted })
    }

    /// Notes that the command has tried to use the terminal, and so wants it from now on.
    pub(super) fn note_request(&mut self) {
        self.is_wanted = true;
    }

    /// Lends the terminal to the command's group if that wants it, and if `lock` has it.
    pub(super) fn lend(&self, group: Pid) {
        if self.is_wanted && self.is_with(getpgrp()) {
            self.give(group);
        }
    }

    /// Whether a group has the terminal.
    pub(super) fn is_with(&self, group: Pid) -> bool {
        self.foreground() == Some(group)
    }

    /// Takes the terminal back if `group` has it, or if the group that has it no longer exists. That happens when the
    /// command passes the terminal on, as a shell does.
    pub(super) fn take_back(&self, group: Pid) {
        let Some(owner) = self.foreground() else { return };
        if owner == group || test_kill_process_group(owner).is_err() {
            self.give(getpgrp());
        }
    }

    fn foreground(&self) -> Option<Pid> {
        tcgetpgrp(&self.file).ok()
    }

    fn give(&self, group: Pid) {
        // This fails if the group has just ended or the terminal has hung up, and nobody needs it then.
        let _ = from_background(|| tcsetpgrp(&self.file, group));
    }
}

/// Runs `action`, which uses the terminal, with SIGTTOU blocked. That signal would suspend this process if another
/// group has the terminal.
pub(super) fn from_background<T>(action: impl FnOnce() -> T) -> T {
    let output = SigSet::from(Signal::SIGTTOU);
    let _ = output.thread_block();
    let result = action();
    let _ = output.thread_unblock();
    result
}

/// Whether there can be a shell that continues this process after a suspension. Such a shell gives each job a process
/// group other than that of the session's leader.
pub(super) fn has_job_control() -> bool {
    getsid(None).is_ok_and(|session| session != getpgrp())
}
