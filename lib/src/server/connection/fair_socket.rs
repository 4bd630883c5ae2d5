//! Bounds the work that the frames of one connection of HTTP/2 cause, before h2 sees them.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::frame::{self, DATA, HEAD_BYTES, HEADERS, SETTINGS};
use super::malformed;

/// A connection that has read this much lets the others have their turn. Tiny frames cost much for their size.
const TURN_BYTES: usize = 16 << 10;

/// The flag of a frame that has the whole head of its request.
const END_HEADERS: u8 = 4;

/// A connection ends if it sends more frames of settings in a second. Each can change the windows of all its streams.
const SETTINGS_PER_SECOND: u32 = 50;

/// A socket that does not keep its thread, however much its caller sends.
pub(super) struct FairSocket<S> {
    socket: S,
    /// What was read since the last pause.
    turn_bytes: usize,
    pause: Option<Arc<Pause>>,
    reads: Arc<Reads>,
    /// How many requests have begun since h2 last had nothing to write. It keeps their streams at least until then.
    unflushed_requests: usize,
    /// Whether any request has been answered.
    has_answered: bool,
    /// How many bytes are still to come before the next frame: the rest of the preface, or of a payload.
    bytes_to_skip: usize,
    /// What has arrived of the head of the next frame.
    head: Vec<u8>,
    /// How many frames of settings have arrived since `settings_since`.
    settings_count: u32,
    settings_since: Instant,
}

/// What a socket has read, for the connection that has handed it to h2.
#[derive(Default)]
pub(super) struct Reads {
    has_read: AtomicBool,
    has_long_head: AtomicBool,
    most_unflushed_requests: AtomicUsize,
    data_frames: AtomicUsize,
}

impl Reads {
    /// Whether anything has been read since the last call.
    pub(super) fn take_has_read(&self) -> bool {
        self.has_read.swap(false, Ordering::Relaxed)
    }

    /// Whether the head of any request has spanned several frames.
    pub(super) fn has_long_head(&self) -> bool {
        self.has_long_head.load(Ordering::Relaxed)
    }

    /// The most requests that have begun between two flushes.
    pub(super) fn most_unflushed_requests(&self) -> usize {
        self.most_unflushed_requests.load(Ordering::Relaxed)
    }

    /// How many frames of data have been read since [`Reads::forget_data_frames`].
    pub(super) fn data_frames(&self) -> usize {
        self.data_frames.load(Ordering::Relaxed)
    }

    /// Notes that all frames of data have been taken from h2.
    pub(super) fn forget_data_frames(&self) {
        self.data_frames.store(0, Ordering::Relaxed);
    }
}

/// Lasts until the runtime has looked at the other sockets, however often the connection is polled meanwhile.
struct Pause {
    is_over: AtomicBool,
    connection: Waker,
}

impl Pause {
    /// Asks the runtime to end the pause when it would continue a task that has yielded. Returns `None` if there is
    /// nothing to wait for.
    fn begin(context: &Context<'_>) -> Option<Arc<Self>> {
        let pause = Arc::new(Self { is_over: AtomicBool::new(false), connection: context.waker().clone() });
        let waker = Waker::from(Arc::clone(&pause));
        // Polled once, `yield_now` hands the waker to the runtime, which wakes it after other tasks have run.
        let yielded = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker));
        yielded.is_pending().then_some(pause)
    }
}

impl Wake for Pause {
    fn wake(self: Arc<Self>) {
        self.is_over.store(true, Ordering::Release);
        self.connection.wake_by_ref();
    }
}

impl<S> FairSocket<S> {
    pub(super) fn new(socket: S, preface_bytes: usize) -> Self {
        Self {
            socket,
            turn_bytes: 0,
            pause: None,
            reads: Arc::default(),
            unflushed_requests: 0,
            has_answered: false,
            bytes_to_skip: preface_bytes,
            head: Vec::new(),
            settings_count: 0,
            settings_since: Instant::now(),
        }
    }

    pub(super) fn reads(&self) -> Arc<Reads> {
        Arc::clone(&self.reads)
    }

    /// Looks at what the server writes until it has answered a request, so that a malformed first one is logged.
    fn note_write(&mut self, frames: &[u8]) {
        if !self.has_answered {
            self.has_answered = malformed::check_first_answer(frames);
        }
    }

    /// Follows the frames through the bytes of one read, which may begin and end anywhere in a frame. Fails if the
    /// caller sends too many settings.
    fn count_frames(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while bytes.len() > self.bytes_to_skip {
            bytes = &bytes[self.bytes_to_skip..];
            self.bytes_to_skip = 0;
            let missing = HEAD_BYTES - self.head.len();
            let (part, rest) = bytes.split_at(bytes.len().min(missing));
            self.head.extend_from_slice(part);
            bytes = rest;
            // The rest of the head may come with the next read.
            let Some((head, _)) = frame::split_head(&self.head) else { continue };
            self.head.clear();
            self.bytes_to_skip = head.payload_bytes;
            match head.kind {
                DATA => self.count_data(),
                HEADERS => self.count_request(head.flags),
                SETTINGS => self.count_settings()?,
                _ => {}
            }
        }
        self.bytes_to_skip -= bytes.len();
        Ok(())
    }

    fn count_data(&self) {
        self.reads.data_frames.fetch_add(1, Ordering::Relaxed);
    }

    fn count_request(&mut self, flags: u8) {
        self.unflushed_requests += 1;
        if self.unflushed_requests > self.reads.most_unflushed_requests() {
            self.reads.most_unflushed_requests.store(self.unflushed_requests, Ordering::Relaxed);
        }
        if flags & END_HEADERS == 0 {
            self.reads.has_long_head.store(true, Ordering::Relaxed);
        }
    }

    /// Counts a frame of settings. Fails if there have been too many within a second.
    fn count_settings(&mut self) -> io::Result<()> {
        if self.settings_since.elapsed() >= Duration::from_secs(1) {
            self.settings_count = 0;
            self.settings_since = Instant::now();
        }
        self.settings_count += 1;
        if self.settings_count > SETTINGS_PER_SECOND {
            return Err(io::Error::other("the caller sends too many settings"));
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FairSocket<S> {
    /// Reads from the socket, and fails if the caller sends too many settings. After `TURN_BYTES` without a wait, it
    /// pauses until the runtime has run other tasks, so that one fast caller cannot keep the thread.
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.turn_bytes >= TURN_BYTES {
            self.turn_bytes = 0;
            self.pause = Pause::begin(context);
        }
        // The pause wakes this task when it is over.
        if self.pause.as_ref().is_some_and(|pause| !pause.is_over.load(Ordering::Acquire)) {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.socket).poll_read(context, buffer)?;
        if read.is_pending() {
            // Others have their turn while this socket waits.
            self.turn_bytes = 0;
            return Poll::Pending;
        }
        let bytes = &buffer.filled()[before..];
        self.turn_bytes += bytes.len();
        self.reads.has_read.store(true, Ordering::Relaxed);
        Poll::Ready(self.count_frames(bytes))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FairSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.note_write(bytes);
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // This only logs a warning if the server's first answer refuses a malformed request.
        self.note_write(slices.first().map_or(&[], |first| first));
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // h2 flushes once it has written all that it can.
        ready!(Pin::new(&mut self.socket).poll_flush(context))?;
        self.unflushed_requests = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn settings_are_counted_wherever_the_reads_end() {
        let frame = frame::write;
        // Data that looks like settings does not count.
        let allowed = [frame(SETTINGS, &[0; 6]), frame(DATA, &frame(SETTINGS, &[]))].concat().repeat(50);
        for size in 1..40 {
            let mut socket = FairSocket::new((), 3);
            socket.count_frames(b"PRI").unwrap();
            for _ in 0..2 {
                tokio::time::advance(Duration::from_secs(1)).await;
                allowed.chunks(size).for_each(|read| socket.count_frames(read).unwrap());
            }
            assert!(socket.count_frames(&frame(SETTINGS, &[])).is_err());
        }
    }
}
