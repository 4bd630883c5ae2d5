//! Requests to end a command: signals, and the end of its standard input.
#![allow(missing_debug_implementations)]

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use tokio::signal::unix::{self, SignalKind};
use tokio::sync::oneshot;

use super::failure::Failure;

/// A signal that asks a process to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signal {
    /// Its name, such as `SIGTERM`.
    pub name: &'static str,
    number: u8,
}

const HANGUP: Signal = Signal { name: "SIGHUP", number: 1 };
const INTERRUPT: Signal = Signal { name: "SIGINT", number: 2 };
const QUIT: Signal = Signal { name: "SIGQUIT", number: 3 };
pub(super) const TERMINATE: Signal = Signal { name: "SIGTERM", number: 15 };

impl Signal {
    /// The exit code that shells report for a process that this signal has ended.
    pub fn exit_code(self) -> u8 {
        128 + self.number
    }
}

/// Receives SIGTERM, SIGINT, SIGQUIT and SIGHUP until the process ends.
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Starts to receive signals. A process that was started with `nohup` keeps ignoring SIGHUP.
    pub fn new() -> io::Result<Self> {
        let mut streams = Vec::new();
        for signal in [TERMINATE, INTERRUPT, QUIT, HANGUP] {
            if signal == HANGUP && ignores_hangups() {
                continue;
            }
            let stream = unix::signal(SignalKind::from_raw(signal.number.into()))?;
            streams.push((signal, stream));
        }
        Ok(Self(streams))
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, stream) in &mut self.0 {
                if stream.poll_recv(context) == Poll::Ready(Some(())) {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Runs a command until it ends or a signal arrives. A signal drops the command, and with it the processes that it has
/// started.
/// The result is then `Ok`, with the exit code of that signal.
pub async fn or_signal(command: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    let mut signals = Signals::new().map_err(Failure::new)?;
    tokio::select! {
        result = command => result,
        signal = signals.next() => Ok(signal.exit_code()),
    }
}

/// Waits until standard input is closed, which also happens when the process at its other end is killed. Never
/// completes if `watch` is false.
pub fn stdin_closed(watch: bool) -> io::Result<impl Future<Output = ()>> {
    let (closed, wait) = oneshot::channel();
    let unused_sender = if watch {
        // Nothing can interrupt a blocking read, so it gets a thread that ends with the process.
        let read = move || {
            // An error counts as the end of the input.
            let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
            // This fails only if nobody waits any more.
            let _ = closed.send(());
        };
        std::thread::Builder::new().name("stdin".to_owned()).spawn(read)?;
        None
    } else {
        Some(closed)
    };
    Ok(async move {
        // Dropping the sender would end the wait, so the future keeps it if no thread has it.
        let _sender = unused_sender;
        let _ = wait.await;
    })
}

/// Whether this process was started with SIGHUP ignored, as `nohup` does.
pub fn ignores_hangups() -> bool {
    is_ignored(HANGUP)
}

/// Whether this process was started with the signal ignored, as far as the system reveals that.
fn is_ignored(signal: Signal) -> bool {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| ignores(&status, signal))
}

/// Whether the mask of ignored signals in the text of `/proc/self/status` has this one.
fn ignores(status: &str, signal: Signal) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // Bit 0 is signal 1.
    let bit = 1 << (signal.number - 1);
    mask.is_some_and(|mask| mask & bit != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_mask() {
        let status = "Name:\tx\nSigBlk:\t0000000000000003\nSigIgn:\t0000000000001005\n";
        assert!(ignores(status, HANGUP) && ignores(status, QUIT));
        assert!(!ignores(status, INTERRUPT) && !ignores(status, TERMINATE));
        assert!(!ignores("", HANGUP) && !ignores("SigIgn:\tx\n", HANGUP));
    }
}
