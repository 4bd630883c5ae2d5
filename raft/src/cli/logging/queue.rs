//! Writes the log of a node from a thread of its own, so that a reader that stalls does not stall the node.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, PoisonError};
use std::time::Duration;

use traitwire::sync::Mutex;

/// The most bytes that wait to be written. Further lines are dropped and counted.
const QUEUED_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct LineQueue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    queued: Vec<u8>,
    /// Whether the thread has taken lines that it has yet to write.
    is_writing: bool,
    dropped: u64,
}

impl LineQueue {
    pub(super) fn start(out: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let shared = queue.clone();
        std::thread::Builder::new().name("log".to_owned()).spawn(move || shared.write_to(out))?;
        Ok(queue)
    }

    pub(super) fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.queued.len() + line.len() > QUEUED_BYTES_MAX {
            state.dropped += 1;
        } else {
            state.queued.extend(line);
            self.changed.notify_all();
        }
    }

    pub(super) fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }

    /// Returns whether all lines were written in time.
    pub(super) fn flush(&self, wait_max: Duration) -> bool {
        let is_busy = |state: &mut State| state.is_writing || !state.queued.is_empty();
        let waited = self.changed.wait_timeout_while(self.state.lock(), wait_max, is_busy);
        waited.is_ok_and(|(_, wait)| !wait.timed_out())
    }

    /// The loop of the thread, which never ends: writes the queued lines, and reports those that were dropped.
    fn write_to(&self, mut out: impl Write) {
        let mut reported = 0;
        loop {
            // Several nodes may share a pipe, which keeps only short writes in one piece.
            for line in self.take().split_inclusive(|byte| *byte == b'\n') {
                // There is nowhere to report a failure.
                let _ = out.write_all(line);
            }
            let state = self.state.lock();
            let dropped = state.dropped;
            let has_room = state.queued.len() < QUEUED_BYTES_MAX / 2;
            // The warning goes through this queue too, so it needs the lock and room for itself.
            drop(state);
            if dropped > reported && has_room {
                tracing::warn!(lines = dropped - reported, "dropped log lines, because standard error was not read");
                reported = dropped;
            }
        }
    }

    /// Waits until there are lines, and takes them all. Those of the last call count as written.
    fn take(&self) -> Vec<u8> {
        let mut state = self.state.lock();
        state.is_writing = false;
        self.changed.notify_all();
        state = self.changed.wait_while(state, |state| state.queued.is_empty()).unwrap_or_else(PoisonError::into_inner);
        state.is_writing = true;
        std::mem::take(&mut state.queued)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn each_line_is_written_or_counted_and_none_waits_for_the_reader() {
        let (mut reader, writer) = io::pipe().unwrap();
        let queue = LineQueue::start(writer).unwrap();
        let line = "x".repeat(1_023) + "\n";
        (0..5_000).for_each(|_| queue.push(line.as_bytes()));
        assert!(queue.dropped() > 0 && !queue.flush(Duration::ZERO));
        let expected = line.repeat(5_000 - queue.dropped() as usize);
        let mut written = vec![0; expected.len()];
        reader.read_exact(&mut written).unwrap();
        assert!(written == expected.as_bytes() && queue.flush(Duration::from_secs(60)));
    }
}
