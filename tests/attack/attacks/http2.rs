//! Abuse of HTTP/2 and gRPC, in frames that are written by hand.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use super::{FORBIDDEN_KEY, MEDIUM_KEY};
use crate::wire::{Targets, authorization, post_with, repeat};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The types of frames, and their flags.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The greatest size of a frame.
const FRAME_BYTES: usize = 16 << 10;
/// The time between two rounds of frames on a connection.
const EVERY: Duration = Duration::from_millis(100);

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A header without compression. Its name and its value are shorter than 127 bytes.
fn header(name: &str, value: &str) -> Vec<u8> {
    [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
}

/// The headers of a call of the store. Every other stream uses gzip, and so does its reply.
fn head(stream: u32, method: &str, flags: u8) -> Vec<u8> {
    let path = format!("/traitwire.kv.v1.{method}");
    let pseudo = [(":method", "POST"), (":scheme", "http"), (":authority", "127.0.0.1"), (":path", &path)];
    let others =
        [("content-type", "application/grpc"), ("grpc-encoding", if stream % 4 == 1 { "gzip" } else { "identity" })];
    let all = pseudo.into_iter().chain(others).chain(authorization().trim_end().split_once(": "));
    frame(HEADERS, flags, stream, &all.flat_map(|(name, value)| header(name, value)).collect::<Vec<_>>())
}

fn call(stream: u32, method: &str, is_compressed: bool, message: &[u8]) -> Vec<u8> {
    let body = [&[is_compressed.into()], &(message.len() as u32).to_be_bytes()[..], message].concat();
    let data = body.chunks(FRAME_BYTES).flat_map(|chunk| frame(DATA, 0, stream, chunk));
    head(stream, method, END_HEADERS).into_iter().chain(data).chain(frame(DATA, END_STREAM, stream, b"")).collect()
}

/// A message whose field 1 is a short key.
fn key(key: &str) -> Vec<u8> {
    [&[0x0a, key.len() as u8], key.as_bytes()].concat()
}

/// The frames for `count` new streams in this round.
fn streams(round: u32, count: u32, frames: impl Fn(u32) -> Vec<u8>) -> Vec<u8> {
    (round * count..(round + 1) * count).flat_map(|number| frames(2 * number + 1)).collect()
}

/// Sends rounds of frames on each connection, and opens it again when it has ended. Every other one is never read.
async fn flood(targets: Arc<Targets>, connections: u64, rounds: impl Fn(u32) -> Vec<u8> + Send + Sync + 'static) {
    let rounds = Arc::new(rounds);
    repeat(connections, 2 * EVERY, move |number| {
        let targets = Arc::clone(&targets);
        let rounds = Arc::clone(&rounds);
        async move {
            let Ok(mut connection) = targets.connect_unread(targets.node(number).1).await else { return };
            let mut next = [PREFACE, &frame(SETTINGS, 0, 0, b""), &rounds(0)].concat();
            for round in 1.. {
                if connection.send(&next).await.is_err() || (number % 2 == 0 && connection.drain_ready().is_err()) {
                    return;
                }
                tokio::time::sleep(EVERY).await;
                next = rounds(round);
            }
        }
    })
    .await;
}

pub(super) async fn reset_flood(targets: Arc<Targets>) {
    let cancelled =
        |stream| [call(stream, "Kv/Get", false, &key("a")), frame(RESET, 0, stream, &[0, 0, 0, 8])].concat();
    flood(targets, 3, move |round| streams(round, 100, cancelled)).await;
}

pub(super) async fn ping_flood(targets: Arc<Targets>) {
    flood(targets, 6, |_| frame(PING, 0, 0, &[7; 8]).repeat(1_000)).await;
}

pub(super) async fn settings_flood(targets: Arc<Targets>) {
    // Each frame changes the window of every open stream.
    let windows = [1, 2].map(|size| frame(SETTINGS, 0, 0, &[0, 4, 0, size, 0, 0])).concat();
    flood(targets, 6, move |round| match round {
        0 => streams(0, 200, |stream| head(stream, "Kv/Get", END_HEADERS)),
        _ => windows.repeat(250),
    })
    .await;
}

pub(super) async fn header_fragments(targets: Arc<Targets>) {
    let fragments = |connections, payload: Vec<u8>, count| {
        let more = frame(CONTINUATION, 0, 1, &payload).repeat(count);
        flood(
            Arc::clone(&targets),
            connections,
            move |round| if round == 0 { head(1, "Kv/Get", 0) } else { more.clone() },
        )
    };
    let filler = header("x-filler", &"v".repeat(100));
    tokio::join!(fragments(3, Vec::new(), 5_000), fragments(3, filler.repeat(100), 20), fragments(30, filler, 1));
}

pub(super) async fn closed_windows(targets: Arc<Targets>) {
    let closed = frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]);
    let gets = move |round| streams(round, 5, |stream| call(stream, "Kv/Get", false, &key(MEDIUM_KEY)));
    flood(targets, 12, move |round| [closed.clone(), gets(round)].concat()).await;
}

pub(super) async fn held_streams(targets: Arc<Targets>) {
    let begun = |stream| head(stream, "Kv/Put", END_HEADERS);
    flood(targets, 90, move |round| if round < 200 { streams(round, 5, begun) } else { Vec::new() }).await;
}

pub(super) async fn gzip_bombs(targets: Arc<Targets>) {
    let gzip = |first: &[u8], repeated: &[u8], megabytes: usize| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(&[first, &repeated.repeat((megabytes << 20) / repeated.len())].concat()).unwrap();
        encoder.finish().unwrap()
    };
    // The first is too large itself. The second fits, but not as JSON, which names the key of each empty condition.
    let put = gzip(&key(FORBIDDEN_KEY), &[0], 5);
    let txn = gzip(b"", &[0x0a, 0], 1);
    let json = Arc::new(post_with("/put", "content-encoding: gzip\r\n", &put));
    let by_grpc = flood(Arc::clone(&targets), 3, move |round| match round {
        0 => call(1, "Kv/Put", true, &put),
        _ if round % 5 == 0 => call(4 * round + 1, "Kv/Txn", true, &txn),
        _ => Vec::new(),
    });
    let by_json = repeat(2, 2 * EVERY, move |number| {
        let targets = Arc::clone(&targets);
        let json = Arc::clone(&json);
        async move { targets.exchange(targets.node(number).1, &json).await }
    });
    tokio::join!(by_grpc, by_json);
}
