//! Long links between nodes: TCP proxies on this machine that delay all bytes and do not limit their rate.
//!
//! Threads carry the bytes, unlike in the links of the tests. Timers of tokio round up to milliseconds, which would
//! more than double a short round trip, and tasks would wait behind the clients that make the load.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// The most bytes of one read.
const CHUNK_BYTES: usize = 256 << 10;

/// How many reads may be on their way in one direction of a connection.
const CHUNKS_MAX: usize = 4_096;

/// The links of a cluster. They accept connections until this is dropped; a connection ends with its nodes.
pub struct Links {
    round_trip: Duration,
    accepting: JoinSet<()>,
}

impl Links {
    /// Links that add this time to a round trip. With zero, nodes connect directly.
    pub fn new(round_trip: Duration) -> Self {
        Self { round_trip, accepting: JoinSet::new() }
    }

    /// Opens a link to the node that listens at `url`, and returns the URL for its peers.
    pub async fn open(&mut self, url: &str) -> Result<String> {
        if self.round_trip.is_zero() {
            return Ok(url.to_owned());
        }
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let delayed = format!("http://{}", listener.local_addr()?);
        let target = url.trim_start_matches("http://").to_owned();
        let delay = self.round_trip / 2;
        self.accepting.spawn(async move {
            loop {
                // The node may not listen yet. Its peer then sees a closed connection and tries again.
                let _ = accept(&listener, &target, delay).await;
            }
        });
        Ok(delayed)
    }
}

async fn accept(listener: &TcpListener, target: &str, delay: Duration) -> io::Result<()> {
    let (peer, _) = listener.accept().await?;
    let node = tokio::net::TcpStream::connect(target).await?;
    let peer = peer.into_std()?;
    let node = node.into_std()?;
    for stream in [&peer, &node] {
        stream.set_nonblocking(false)?;
        stream.set_nodelay(true)?;
    }
    carry(peer.try_clone()?, node.try_clone()?, delay);
    carry(node, peer, delay);
    Ok(())
}

/// Starts the threads for one direction of a connection.
fn carry(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0_u8; CHUNK_BYTES];
        while let Ok(count) = from.read(&mut buffer) {
            if count == 0 || sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, chunk) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        // This fails if the other side has already closed the connection.
        let _ = to.shutdown(Shutdown::Write);
    });
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::Links;

    #[tokio::test]
    async fn a_reply_takes_a_round_trip() {
        let round_trip = Duration::from_millis(40);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut links = Links::new(round_trip);
        let url = links.open(&format!("http://{}", listener.local_addr().unwrap())).await.unwrap();
        let mut peer = TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
        let (mut node, _) = listener.accept().await.unwrap();
        let begin = Instant::now();
        peer.write_u8(1).await.unwrap();
        assert_eq!(node.read_u8().await.unwrap(), 1);
        node.write_u8(2).await.unwrap();
        drop(node);
        assert_eq!(peer.read_u8().await.unwrap(), 2);
        assert!(begin.elapsed() >= round_trip);
        assert!(peer.read_u8().await.is_err());
    }
}
