//! The command that runs under a lock: starts it, forwards signals and stops it.

use std::ffi::OsString;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use rustix::process::{Pid, Signal as Number};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout_at};
use traitwire::log::Excerpt;

use super::signals::{Signal, Signals, exit_code};
use crate::cli::failure::Failure;

/// The time between TERM and KILL for a command that has lost its lock.
pub(super) const GRACE: Duration = Duration::from_secs(5);
/// How often to check whether a process group has ended. The system does not report that.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The exit code for failures of `lock` itself, which differs from those that commands commonly use.
pub(super) const OWN_FAILURE: u8 = 125;
/// The exit code of shells for a command that does not exist.
const NOT_FOUND: u8 = 127;
/// The exit code of shells for a command that cannot be executed.
const NOT_EXECUTABLE: u8 = 126;

/// A running command.
pub(super) struct Running {
    child: Child,
    pid: Pid,
    /// Whether it runs in its own process group.
    has_group: bool,
}

impl Running {
    /// Starts the command.
    pub(super) fn start(command: &[OsString], token: u64) -> Result<Self, Failure> {
        let has_group = !is_in_foreground();
        let mut process = Command::new(&command[0]);
        process.args(&command[1..]).env("TRAITWIRE_LOCK_TOKEN", token.to_string());
        if has_group {
            process.process_group(0);
        }
        let child = process.spawn().map_err(|error| {
            let code = match error.kind() {
                ErrorKind::NotFound => NOT_FOUND,
                // The system has too many processes: that is not the fault of the command.
                ErrorKind::WouldBlock | ErrorKind::OutOfMemory => OWN_FAILURE,
                _ => NOT_EXECUTABLE,
            };
            let program = command[0].to_string_lossy();
            Failure::with_code(code, format!("cannot run `{}`: {error}", Excerpt(&program)))
        })?;
        let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| own_failure("the command has no process id"))?;
        Ok(Self { child, pid, has_group })
    }

    /// Waits until the command has ended, and returns its exit code.
    pub(super) async fn ended(&mut self) -> Result<u8, Failure> {
        let status = self.child.wait().await;
        let status = status.map_err(|error| own_failure(format!("cannot wait for the command: {error}")))?;
        let code = status.code().and_then(|code| u8::try_from(code).ok());
        Ok(code.unwrap_or_else(|| status.signal().map_or(OWN_FAILURE, exit_code)))
    }

    /// Forwards a signal. Stores the first termination signal in `first`.
    pub(super) fn forward(&self, signal: Signal, first: &mut Option<i32>) {
        if signal.is_ending() && first.is_none() {
            *first = Some(signal.number);
        }
        // The terminal sends its signals to the whole foreground group, and so has reached a command in that group
        // already.
        let has_it = signal.is_terminals && !self.has_group;
        if !has_it && let Some(number) = Number::from_named_raw(signal.number) {
            self.send(number);
            // A suspended process handles the signal only once it continues.
            self.send(Number::CONT);
        }
    }

    /// Stops the command with TERM, and with KILL if that does not suffice.
    pub(super) async fn stop(&mut self, signals: &mut Signals, first: &mut Option<i32>) {
        let end = Instant::now() + GRACE;
        self.send(Number::TERM);
        self.send(Number::CONT);
        while self.is_alive() && Instant::now() < end {
            tokio::select! {
                signal = signals.next() => self.forward(signal, first),
                // A command exists until somebody has waited for it.
                _ = timeout_at(end.min(Instant::now() + POLL_INTERVAL), self.child.wait()) => {
                    if self.child.id().is_none() {
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                }
            }
        }
        if self.is_alive() {
            self.send(Number::KILL);
        }
        let _reaped = self.child.wait().await;
    }

    /// Whether the command or another process of its group is running.
    fn is_alive(&self) -> bool {
        if self.has_group {
            rustix::process::test_kill_process_group(self.pid).is_ok()
        } else {
            self.child.id().is_some()
        }
    }

    fn send(&self, signal: Number) {
        // This fails if the command has just ended, which is fine.
        let _sent = if self.has_group {
            rustix::process::kill_process_group(self.pid, signal)
        } else if self.child.id().is_some() {
            rustix::process::kill_process(self.pid, signal)
        } else {
            Ok(())
        };
    }
}

/// A failure of `lock` itself.
pub(super) fn own_failure(message: impl std::fmt::Display) -> Failure {
    Failure::with_code(OWN_FAILURE, message)
}

/// Whether this process runs in the foreground of a terminal. A command in another group could not read from the
/// terminal, and Ctrl-Z would not suspend it.
fn is_in_foreground() -> bool {
    let terminal = File::options().read(true).open("/dev/tty");
    terminal.is_ok_and(|terminal| {
        rustix::termios::tcgetpgrp(&terminal).is_ok_and(|group| group == rustix::process::getpgrp())
    })
}
