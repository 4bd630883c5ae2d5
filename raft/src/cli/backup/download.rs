//! Receives one backup file, and checks it on its way to the output.

use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use tokio::runtime::Handle;
use traitwire::{Bytes, Code, RpcClient, RpcError, RpcResult};

use crate::backup::receive::Incoming;
use crate::backup::{Reader, Summary};
use crate::cli::failure::Failure;
use crate::cli::output::write_failure;
use crate::cli::progress::progress;
use crate::cli::timeout::Deadline;
use crate::services::backup::BackupReply;
use crate::storage::is_disk_full;

/// After a pause of the output that is this long, the node may have given up.
const LONG_PAUSE: Duration = Duration::from_secs(25);

/// A backup that has begun.
pub(in crate::cli) struct Download {
    incoming: Incoming,
    bytes_estimate: Option<u64>,
    deadline: Deadline,
}

/// Why a backup was not finished.
pub(in crate::cli) enum Interrupted {
    /// The node has failed. Another one may succeed.
    Node(RpcError),
    /// The output cannot be written.
    Output(Unsaved),
}

/// A failure that no further node would prevent.
pub(in crate::cli) struct Unsaved {
    pub(in crate::cli) failure: Failure,
    /// Whether deleting an older backup may help.
    pub(super) is_disk_full: bool,
    /// How much of the backup its file had taken.
    pub(super) fitting_bytes: u64,
}

impl Unsaved {
    pub(super) fn caused_by(error: &io::Error, failure: Failure) -> Self {
        Self { failure, is_disk_full: is_disk_full(error), fitting_bytes: 0 }
    }
}

impl From<Failure> for Unsaved {
    fn from(failure: Failure) -> Self {
        Self { failure, is_disk_full: false, fitting_bytes: 0 }
    }
}

impl Download {
    /// Asks a node for a backup, and waits for the description in its first chunk.
    pub(super) async fn begin(client: RpcClient, deadline: Deadline) -> RpcResult<(BackupReply, Self)> {
        let (head, incoming) = Incoming::begin(client).await?;
        let bytes_estimate = head.state_bytes_estimate;
        Ok((head, Self { incoming, bytes_estimate, deadline }))
    }

    /// Writes the rest of the backup to `out`, and checks it on the way.
    pub(super) async fn copy_to(self, out: impl Write + Send + 'static) -> Result<Summary, Interrupted> {
        let progress = progress(self.bytes_estimate);
        let checked = self.read(out, progress, |file| Reader::open(file).and_then(Reader::finish)).await?;
        checked.map_err(|error| {
            Interrupted::Node(RpcError::new(Code::DataLoss, format!("the backup was damaged in transit: {error}")))
        })
    }

    /// Lets `read` read the rest of the backup file on another thread, and writes what it reads to `out`. If the stream
    /// or the output fails, that is returned in place of what `read` has made of it.
    pub(in crate::cli) async fn read<T: Send + 'static>(
        self,
        out: impl Write + Send + 'static,
        progress: ProgressBar,
        read: impl FnOnce(&mut dyn Read) -> T + Send + 'static,
    ) -> Result<T, Interrupted> {
        let Self { incoming, deadline, .. } = self;
        let mut copy = Tee {
            incoming,
            deadline,
            out,
            unread: Bytes::new(),
            progress,
            received_at: Instant::now(),
            longest_pause: Duration::ZERO,
            interrupted: None,
        };
        let copied = tokio::task::spawn_blocking(move || {
            let result = read(&mut copy);
            copy.progress.finish_and_clear();
            (result, copy.incoming, copy.interrupted)
        });
        // This fails if the task has panicked.
        let (result, incoming, interrupted) =
            copied.await.map_err(|error| Interrupted::Output(Failure::new(error).into()))?;
        let _ = deadline.limit_call(incoming.end()).await;
        interrupted.map_or(Ok(result), Err)
    }
}

/// Reads the file from its stream, and writes each chunk to the output. It blocks.
struct Tee<W> {
    incoming: Incoming,
    deadline: Deadline,
    out: W,
    /// The rest of the last chunk. The output has it already, and the reader that checks the file has not.
    unread: Bytes,
    progress: ProgressBar,
    /// When the last chunk has arrived.
    received_at: Instant,
    /// The longest time from the arrival of a chunk until the next one was wanted.
    longest_pause: Duration,
    /// Why a read has failed. [`Read`] can only return an `io::Error`, so the real reason waits here.
    interrupted: Option<Interrupted>,
}

impl<W: Write> Tee<W> {
    /// If `unread` is empty, blocks until the next chunk arrives, writes that to the output, and puts it into `unread`.
    /// At the end of the stream, `unread` stays empty.
    fn receive(&mut self) -> Result<(), Interrupted> {
        while self.unread.is_empty() {
            self.longest_pause = self.longest_pause.max(self.received_at.elapsed());
            let chunk = Handle::current().block_on(self.deadline.limit_call(self.incoming.next())).flatten();
            self.received_at = Instant::now();
            // A node gives up if it is not read for long. So after a long pause, the error counts against the output.
            let Some(chunk) = chunk.map_err(|error| blame(error, self.longest_pause))? else { break };
            self.unread = chunk;
            self.progress.inc(self.unread.len() as u64);
            self.out.write_all(&self.unread).map_err(output_failed)?;
            self.out.flush().map_err(output_failed)?;
        }
        Ok(())
    }
}

fn output_failed(error: io::Error) -> Interrupted {
    let failure = match error.kind() {
        io::ErrorKind::BrokenPipe => write_failure(&error),
        _ => Failure::new(format!("cannot write the backup: {error}")),
    };
    Interrupted::Output(Unsaved::caused_by(&error, failure))
}

/// Decides whether a broken stream is the fault of the node or of a slow output.
fn blame(error: RpcError, longest_pause: Duration) -> Interrupted {
    if longest_pause < LONG_PAUSE {
        return Interrupted::Node(error);
    }
    let seconds = longest_pause.as_secs();
    let failure = Failure::new(format!(
        "the output has paused for {seconds} s, and the node has closed the backup: write it to a file first ({error})"
    ));
    Interrupted::Output(failure.into())
}

impl<W: Write> Read for Tee<W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Err(interrupted) = self.receive() {
            self.interrupted = Some(interrupted);
            return Err(io::ErrorKind::Other.into());
        }
        let bytes = self.unread.split_to(buffer.len().min(self.unread.len()));
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_that_breaks_after_a_long_pause_is_the_fault_of_the_output() {
        let blamed = |seconds| blame(RpcError::unavailable("closed"), Duration::from_secs(seconds));
        assert!(matches!(blamed(1), Interrupted::Node(_)));
        assert!(matches!(blamed(30), Interrupted::Output(it) if it.failure.to_string().contains("paused for 30 s")));
    }
}
