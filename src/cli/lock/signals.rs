//! The signals that `lock` forwards.

use std::io;

use signal_hook::consts::{SIGALRM, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2, SIGWINCH};
use signal_hook::iterator::Handle;
use tokio::sync::mpsc;

use crate::cli::signals::ignores_hangups;

/// The signals that ask a process to exit.
const TERMINATION: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];
/// The signals that are only for the command. Without a handler, most would end `lock` and leave the lock held.
const FORWARDED_ONLY: [i32; 4] = [SIGUSR1, SIGUSR2, SIGALRM, SIGWINCH];
/// The number of signals that can wait to be forwarded. Further ones are dropped, as the kernel drops a signal that is
/// pending.
const QUEUE_LEN: usize = 64;

/// The signals that this process receives.
pub(super) struct Signals {
    queue: mpsc::Receiver<i32>,
    handle: Handle,
}

/// Whether a signal asks the process to exit.
pub(super) fn is_termination(signal: i32) -> bool {
    TERMINATION.contains(&signal)
}

impl Signals {
    /// Catches the signals from now on, until the process exits: a thread queues them for `next`. HUP stays ignored if
    /// it already is, as under `nohup`.
    pub(super) fn listen() -> io::Result<Self> {
        // A shell makes background processes of a script ignore INT and QUIT. They are handled all the same: somebody
        // who sends one to `lock` wants it to end.
        let is_handled = |number: &i32| *number != SIGHUP || !ignores_hangups();
        let numbers = TERMINATION.into_iter().chain(FORWARDED_ONLY).filter(is_handled);
        let mut signals = signal_hook::iterator::Signals::new(numbers)?;
        let handle = signals.handle();
        let (sender, queue) = mpsc::channel(QUEUE_LEN);
        std::thread::Builder::new().name("signals".into()).spawn(move || {
            for signal in signals.forever() {
                // A full queue drops the signal.
                let _ = sender.try_send(signal);
            }
        })?;
        Ok(Self { queue, handle })
    }

    /// Handles Ctrl-Z too. Before there is a command, it suspends this process as any other.
    pub(super) fn listen_for_suspension(&self) -> io::Result<()> {
        self.handle.add_signal(SIGTSTP)
    }

    /// Waits for the next signal.
    pub(super) async fn next(&mut self) -> i32 {
        match self.queue.recv().await {
            Some(signal) => signal,
            // Cannot happen: the thread that sends them lives as long as the process.
            None => std::future::pending().await,
        }
    }

    /// Waits for the next termination signal, and returns its number. Other signals that come before it are discarded.
    pub(super) async fn termination(&mut self) -> i32 {
        loop {
            let signal = self.next().await;
            if is_termination(signal) {
                return signal;
            }
        }
    }
}

/// The exit code of a process that a signal has ended.
pub(super) fn exit_code(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}
