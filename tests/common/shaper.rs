//! A link between real sockets with a limited rate and a delay. It forwards bytes without looking at them.
//!
//! All connections through one link share its rate, in each direction. A connection takes a round trip to open, as with
//! TCP.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// The bytes that a connection sends before another one has its turn.
const CHUNK_BYTES: usize = 8 << 10;

/// How many chunks of a connection may queue in addition to those that the delay keeps in flight. A router applies
/// backpressure by dropping packets, and this link by not reading.
const QUEUED_CHUNKS_MAX: usize = 16;

/// How many chunks of a connection may be in flight if the rate is unlimited: up to 32 MiB.
const UNLIMITED_CHUNKS_MAX: usize = 4_096;

/// A link to one server. Dropping it closes all connections.
pub(crate) struct Link {
    url: String,
    accepting: AbortHandle,
}

/// The delay and the rate of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkConfig {
    /// How long a byte takes, in each direction.
    pub(crate) delay: Duration,
    /// The bytes that pass in a second, in each direction; 0 for no limit.
    pub(crate) bytes_per_s: u64,
}

/// One direction of a link.
struct Direction {
    config: LinkConfig,
    /// When the bytes that were accepted so far have passed.
    busy_until: Mutex<Instant>,
}

/// Bytes in flight.
struct Chunk {
    arrives_at: Instant,
    bytes: Vec<u8>,
}

impl Link {
    /// A link to the server at `target`.
    pub(crate) async fn start(target: &str, config: LinkConfig) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("a bound socket has an address"));
        let target = target.strip_prefix("http://").expect("the URL of a server begins with http://").to_owned();
        let accepting = tokio::spawn(accept(listener, target, config)).abort_handle();
        Self { url, accepting }
    }

    /// Where clients find the server.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, target: String, config: LinkConfig) {
    let upstream = Arc::new(Direction::new(config));
    let downstream = Arc::new(Direction::new(config));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let Ok((client, _)) = accepted else { continue };
        let upstream = Arc::clone(&upstream);
        let downstream = Arc::clone(&downstream);
        let target = target.clone();
        connections.spawn(async move {
            // The handshake takes a round trip.
            tokio::time::sleep(2 * config.delay).await;
            let Ok(server) = TcpStream::connect(&target).await else { return };
            for stream in [&client, &server] {
                // If this fails, the connection is only slower.
                let _ = stream.set_nodelay(true);
            }
            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = server.into_split();
            tokio::join!(upstream.carry(from_client, to_server), downstream.carry(from_server, to_client));
        });
    }
}

impl Direction {
    fn new(config: LinkConfig) -> Self {
        Self { config, busy_until: Mutex::new(Instant::now()) }
    }

    /// Carries what one side sends to the other, until the connection closes.
    async fn carry(&self, mut from: impl AsyncReadExt + Unpin, mut to: impl AsyncWriteExt + Unpin) {
        let (in_flight, mut arriving) = mpsc::channel::<Chunk>(self.chunks_max());
        let sending = async move {
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(count) = from.read(&mut buffer).await
                && count > 0
            {
                let passed_at = self.reserve(count);
                let chunk = Chunk { arrives_at: passed_at + self.config.delay, bytes: buffer[..count].to_vec() };
                // The next chunk waits until this one has passed, so that other connections have their turns.
                sleep_until(passed_at).await;
                if in_flight.send(chunk).await.is_err() {
                    return;
                }
            }
        };
        let receiving = async move {
            while let Some(chunk) = arriving.recv().await {
                sleep_until(chunk.arrives_at).await;
                if to.write_all(&chunk.bytes).await.is_err() {
                    return;
                }
            }
            // This fails if the other side has already closed the connection.
            let _ = to.shutdown().await;
        };
        tokio::join!(sending, receiving);
    }

    /// How many chunks of a connection may be on the link. It grows with the delay, or a long link could not reach its
    /// rate: at 4 MB/s, a delay of 50 ms keeps 200 kB in flight, which is 24 chunks.
    fn chunks_max(&self) -> usize {
        if self.config.bytes_per_s == 0 {
            return UNLIMITED_CHUNKS_MAX;
        }
        let bytes_in_flight = self.config.delay.as_secs_f64() * self.config.bytes_per_s as f64;
        QUEUED_CHUNKS_MAX + bytes_in_flight as usize / CHUNK_BYTES
    }

    /// Reserves the link for this many bytes, after those of earlier calls. Returns when they will have passed.
    fn reserve(&self, bytes: usize) -> Instant {
        let now = Instant::now();
        if self.config.bytes_per_s == 0 {
            return now;
        }
        let duration = Duration::from_secs_f64(bytes as f64 / self.config.bytes_per_s as f64);
        let mut busy_until = self.busy_until.lock().expect("nothing panics under this lock");
        *busy_until = now.max(*busy_until) + duration;
        *busy_until
    }
}
