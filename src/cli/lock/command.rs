//! The command that runs under a lock: starts it, forwards signals, and suspends and stops it.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal as Number, WaitOptions, getpgid, getpid, kill_current_process_group, kill_process, kill_process_group,
    test_kill_process_group, wait,
};
use signal_hook::consts::{SIGTSTP, SIGTTIN, SIGTTOU, SIGWINCH};
use tokio::signal::unix;
use tokio::time::{Instant, timeout_at};
use traitwire::log::Excerpt;

use super::signals::{Signals, exit_code, is_termination};
use super::terminal::{Terminal, from_background, has_job_control};
use crate::cli::failure::Failure;
use crate::cli::output::note;

/// The time between TERM and KILL for a command that has lost its lock.
pub(super) const GRACE: Duration = Duration::from_secs(5);
/// How often to check whether a process group has exited. The system does not report that.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A note appears if processes outlive the first one by this much.
const NOTE_AFTER: Duration = Duration::from_secs(1);
/// The exit code for failures of `lock` itself, which differs from those that commands commonly use.
pub(super) const OWN_FAILURE: u8 = 125;
/// The exit code of shells for a command that does not exist.
const NOT_FOUND: u8 = 127;
/// The exit code of shells for a command that cannot be executed.
const NOT_EXECUTABLE: u8 = 126;

/// A running command: a process group, whose id is that of its first process.
pub(super) struct Running {
    group: Pid,
    /// The exit code of the first process and the time of its exit, once it has exited.
    first_exited: Option<(u8, Instant)>,
    has_noted_others: bool,
    terminal: Option<Terminal>,
    /// Reports that a child has exited or stopped.
    children: unix::Signal,
}

/// What has become of a command.
pub(super) enum Event {
    /// All its processes have exited. The exit code is that of the first one.
    Exited(u8),
    /// The terminal has suspended it.
    Suspended,
}

/// What is suspended together with the command.
pub(super) enum Suspension {
    /// Only `lock`, which has received the signal itself.
    OwnProcess,
    /// The whole process group of `lock`, such as a pipeline, because the terminal has signalled only the command.
    WholeJob,
}

impl Running {
    /// Starts the command in a process group of its own, with the fencing token in its environment, and lends it the
    /// terminal if it wants that. From now on, `signals` reports Ctrl-Z too.
    pub(super) fn start(command: &[OsString], token: u64, signals: &Signals) -> Result<Self, Failure> {
        let cannot_listen = |error| own_failure(format!("cannot receive signals: {error}"));
        let children = unix::signal(unix::SignalKind::child()).map_err(cannot_listen)?;
        signals.listen_for_suspension().map_err(cannot_listen)?;
        // This process adopts the command's orphans. An orphan stays in its group until somebody has waited for it, and
        // the first process of a container may never do that.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
        let mut process = Command::new(&command[0]);
        process.args(&command[1..]).env("TRAITWIRE_LOCK_TOKEN", token.to_string()).process_group(0);
        let group = process.spawn().map(|child| Pid::from_child(&child)).map_err(|error| {
            let code = match error.kind() {
                ErrorKind::NotFound => NOT_FOUND,
                // The system has too many processes: that is not the fault of the command.
                ErrorKind::WouldBlock | ErrorKind::OutOfMemory => OWN_FAILURE,
                _ => NOT_EXECUTABLE,
            };
            let program = command[0].to_string_lossy();
            Failure::with_code(code, format!("cannot run `{}`: {error}", Excerpt(&program)))
        })?;
        let running = Self { group, first_exited: None, has_noted_others: false, terminal: Terminal::open(), children };
        running.lend_terminal();
        Ok(running)
    }

    /// Waits until all processes of the command have exited, or the terminal has suspended it. After an exit, `lock`
    /// takes the terminal back.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            // This collects the children that have exited or stopped, including adopted orphans, without blocking.
            while let Ok(Some((process, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                if let Some(signal) = status.stopping_signal() {
                    let is_of_command = getpgid(Some(process)) == Ok(self.group);
                    if is_of_command && self.handle_stop(signal) {
                        return Event::Suspended;
                    }
                } else if process == self.group {
                    // The first process has exited: its id is that of the group.
                    let own_code = status.exit_status().and_then(|code| u8::try_from(code).ok());
                    let signal_code = status.terminating_signal().map(exit_code);
                    let code = own_code.or(signal_code).unwrap_or(OWN_FAILURE);
                    self.first_exited = Some((code, Instant::now()));
                }
            }
            let Some((code, since)) = self.first_exited else {
                self.children.recv().await;
                continue;
            };
            // Other processes may outlive the first one. This only probes the group, and sends no signal.
            let is_group_gone = test_kill_process_group(self.group) == Err(Errno::SRCH);
            if is_group_gone {
                self.take_terminal_back();
                return Event::Exited(code);
            }
            if since.elapsed() >= NOTE_AFTER && !self.has_noted_others {
                self.has_noted_others = true;
                // The command may have the terminal. `from_background` keeps this output from suspending `lock`.
                from_background(|| {
                    note("traitwire: the lock stays held until the command's other processes have exited");
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Handles a signal that has stopped a process of the command, and returns whether the whole job must be suspended.
    ///
    /// A process that only needs the terminal gets it and continues, if `lock` can lend it. Otherwise the job is
    /// suspended if the signal is one of the terminal's, such as Ctrl-Z, or if the command has the terminal. Without a
    /// terminal, the job is never suspended.
    fn handle_stop(&mut self, signal: i32) -> bool {
        let needs_terminal = [SIGTTIN, SIGTTOU].contains(&signal);
        if needs_terminal && let Some(terminal) = &mut self.terminal {
            // The command wants the terminal from now on, but gets it only if `lock` is in the foreground.
            terminal.note_request();
            terminal.lend(self.group);
            if terminal.is_with(self.group) {
                self.send(Number::CONT);
                return false;
            }
        }
        // Some editors answer Ctrl-Z with STOP. The terminal must not stay with them.
        let is_from_terminal = [SIGTSTP, SIGTTIN, SIGTTOU].contains(&signal);
        self.terminal.as_ref().is_some_and(|terminal| is_from_terminal || terminal.is_with(self.group))
    }

    /// Suspends the command, and then this process or its whole group, as `suspension` says. Returns when the shell has
    /// continued this process, as with `fg`. Without job control nobody would, so only the command is suspended.
    ///
    /// The command stays suspended until `resume`, because the lock may have been lost while nobody renewed it.
    pub(super) fn suspend(&mut self, suspension: Suspension) {
        // Some processes ignore TSTP, but none can ignore STOP.
        self.send(Number::STOP);
        self.take_terminal_back();
        if has_job_control() {
            let _ = match suspension {
                Suspension::OwnProcess => kill_process(getpid(), Number::STOP),
                Suspension::WholeJob => kill_current_process_group(Number::STOP),
            };
        }
    }

    /// Continues a suspended command.
    pub(super) fn resume(&mut self) {
        self.lend_terminal();
        self.send(Number::CONT);
    }

    /// Forwards a signal. Stores the first termination signal in `first`.
    pub(super) fn forward(&self, signal: i32, first: &mut Option<i32>) {
        // A suspension is the job of `suspend`.
        if signal == SIGTSTP {
            return;
        }
        let Some(number) = Number::from_named_raw(signal) else { return };
        self.send(number);
        if is_termination(signal) {
            first.get_or_insert(signal);
        }
        // A new window size is no reason to continue a stopped command.
        if signal != SIGWINCH {
            // A stopped process handles the signal only once it continues.
            self.send(Number::CONT);
        }
    }

    /// Stops the command with TERM, and with KILL if that does not suffice. Waits up to `GRACE` after each, and then
    /// gives up with a note. Meanwhile it forwards signals, and stores the first termination signal in `first`.
    pub(super) async fn stop(&mut self, signals: &mut Signals, first: &mut Option<i32>) {
        for signal in [Number::TERM, Number::KILL] {
            let end = Instant::now() + GRACE;
            // CONT follows, because a suspended process handles TERM only once it continues.
            self.send(signal);
            self.send(Number::CONT);
            loop {
                tokio::select! {
                    signal = signals.next() => self.forward(signal, first),
                    event = timeout_at(end, self.next()) => match event {
                        Ok(Event::Exited(_)) => return,
                        Ok(Event::Suspended) => {}
                        Err(_) => break,
                    },
                }
            }
        }
        self.take_terminal_back();
        note("traitwire: a process of the command has survived KILL");
    }

    fn lend_terminal(&self) {
        if let Some(terminal) = &self.terminal {
            terminal.lend(self.group);
        }
    }

    fn take_terminal_back(&self) {
        if let Some(terminal) = &self.terminal {
            terminal.take_back(self.group);
        }
    }

    fn send(&self, signal: Number) {
        // This fails if the command has just exited, which is fine.
        let _ = kill_process_group(self.group, signal);
    }
}

/// A failure of `lock` itself.
pub(super) fn own_failure(message: impl std::fmt::Display) -> Failure {
    Failure::with_code(OWN_FAILURE, message)
}
