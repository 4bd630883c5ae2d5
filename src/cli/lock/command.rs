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

use super::signals::{Signals, exit_code, is_ending};
use super::terminal::{Terminal, from_background, has_job_control};
use crate::cli::failure::Failure;
use crate::cli::output::note;

/// The time between TERM and KILL for a command that has lost its lock.
pub(super) const GRACE: Duration = Duration::from_secs(5);
/// How often to check whether a process group has ended. The system does not report that.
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
    /// The exit code of the first process and the time of its end, once it has ended.
    first_ended: Option<(u8, Instant)>,
    has_noted_others: bool,
    terminal: Option<Terminal>,
    /// Reports that a child has ended or stopped.
    children: unix::Signal,
}

/// What has become of a command.
pub(super) enum Event {
    /// All its processes have ended. The exit code is that of the first one.
    Ended(u8),
    /// The terminal has suspended it.
    Suspended,
}

impl Running {
    /// Starts the command.
    pub(super) fn start(command: &[OsString], token: u64, signals: &Signals) -> Result<Self, Failure> {
        let deaf = |error| own_failure(format!("cannot receive signals: {error}"));
        let children = unix::signal(unix::SignalKind::child()).map_err(deaf)?;
        signals.listen_for_suspension().map_err(deaf)?;
        // An orphan stays in its group until somebody has waited for it, and the first process of a container may
        // never.
        #[cfg(target_os = "linux")]
        let _adopts = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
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
        let mut running =
            Self { group, first_ended: None, has_noted_others: false, terminal: Terminal::open(), children };
        running.lend_terminal(false);
        Ok(running)
    }

    /// Waits until the command has ended, or the terminal has suspended it.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            while let Ok(Some((process, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                match status.stopping_signal() {
                    Some(signal) if getpgid(Some(process)) == Ok(self.group) && self.is_suspension(signal) => {
                        return Event::Suspended;
                    }
                    None if process == self.group => {
                        let code = status.exit_status().and_then(|code| u8::try_from(code).ok());
                        let code = code.or(status.terminating_signal().map(exit_code)).unwrap_or(OWN_FAILURE);
                        self.first_ended = Some((code, Instant::now()));
                    }
                    Some(_) | None => {}
                }
            }
            let Some((code, since)) = self.first_ended else {
                self.children.recv().await;
                continue;
            };
            if test_kill_process_group(self.group) == Err(Errno::SRCH) {
                self.take_terminal_back();
                return Event::Ended(code);
            }
            if since.elapsed() >= NOTE_AFTER && !std::mem::replace(&mut self.has_noted_others, true) {
                from_background(|| {
                    note("traitwire: the lock stays held until the command's other processes have exited");
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the signal that has stopped a process suspends the whole job. If the process only needs the terminal,
    /// it gets that and continues.
    fn is_suspension(&mut self, signal: i32) -> bool {
        if [SIGTTIN, SIGTTOU].contains(&signal) && self.lend_terminal(true) {
            self.send(Number::CONT);
            return false;
        }
        // Some editors answer Ctrl-Z with STOP. The terminal must not stay with them.
        let is_from_terminal = [SIGTSTP, SIGTTIN, SIGTTOU].contains(&signal);
        self.terminal.as_ref().is_some_and(|terminal| is_from_terminal || terminal.is_with(self.group))
    }

    /// Suspends the command and this process, and returns when this process has been continued. The command waits for
    /// [`Running::resume`], because the lock is not renewed meanwhile. With `whole_job`, the other processes in the
    /// group of `lock` are suspended too.
    pub(super) fn suspend(&mut self, whole_job: bool) {
        // Some processes ignore a request.
        self.send(Number::STOP);
        self.take_terminal_back();
        if has_job_control() {
            let _stopped =
                if whole_job { kill_current_process_group(Number::STOP) } else { kill_process(getpid(), Number::STOP) };
        }
    }

    /// Continues a suspended command.
    pub(super) fn resume(&mut self) {
        self.lend_terminal(false);
        self.send(Number::CONT);
    }

    /// Forwards a signal. Stores the first termination signal in `first`.
    pub(super) fn forward(&self, signal: i32, first: &mut Option<i32>) {
        let Some(number) = Number::from_named_raw(signal).filter(|_| signal != SIGTSTP) else { return };
        self.send(number);
        if is_ending(signal) {
            first.get_or_insert(signal);
        }
        if signal != SIGWINCH {
            // A stopped process handles the signal only once it continues.
            self.send(Number::CONT);
        }
    }

    /// Stops the command with TERM, and with KILL if that does not suffice.
    pub(super) async fn stop(&mut self, signals: &mut Signals, first: &mut Option<i32>) {
        for signal in [Number::TERM, Number::KILL] {
            let end = Instant::now() + GRACE;
            self.send(signal);
            self.send(Number::CONT);
            loop {
                tokio::select! {
                    signal = signals.next() => self.forward(signal, first),
                    event = timeout_at(end, self.next()) => match event {
                        Ok(Event::Ended(_)) => return,
                        Ok(Event::Suspended) => {}
                        Err(_) => break,
                    },
                }
            }
        }
        self.take_terminal_back();
        note("traitwire: a process of the command has survived KILL");
    }

    fn lend_terminal(&mut self, has_asked: bool) -> bool {
        self.terminal.as_mut().is_some_and(|terminal| terminal.lend(self.group, has_asked))
    }

    fn take_terminal_back(&self) {
        self.terminal.iter().for_each(|terminal| terminal.take_back(self.group));
    }

    fn send(&self, signal: Number) {
        // This fails if the command has just ended, which is fine.
        let _sent = kill_process_group(self.group, signal);
    }
}

/// A failure of `lock` itself.
pub(super) fn own_failure(message: impl std::fmt::Display) -> Failure {
    Failure::with_code(OWN_FAILURE, message)
}
