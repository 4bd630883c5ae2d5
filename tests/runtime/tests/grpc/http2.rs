//! The bounds of HTTP/2, for each stream and for each connection.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use traitwire::Limits;

use super::lab::{Answer, Lab, LabStub, PREFACE, Running, delimited, envelope, frame, head_frame, number};
use crate::common::soon;

const SHORT: Duration = Duration::from_millis(300);

/// Takes the data of a response, but never opens its window again.
async fn expect_reset(mut unread: h2::RecvStream) {
    let reset = loop {
        if let Err(error) = soon(unread.data()).await.unwrap() {
            break error;
        }
    };
    assert!(reset.is_reset() && reset.reason() == Some(h2::Reason::ENHANCE_YOUR_CALM), "{reset}");
}

#[tokio::test]
async fn a_stream_that_is_not_read_is_reset_and_its_connection_goes_on() {
    let mut server = Running::start(Limits::default().write_timeout(4 * SHORT)).await;
    let mut raw = server.connect().await;
    let waiting = raw.send("Wait", &[], envelope(0, b""));
    server.seen().await;
    expect_reset(soon(raw.send("Fill", &[], number(1 << 20))).await.unwrap().into_body()).await;
    server.go.notify_one();
    assert_eq!(Answer::read(waiting).await.unwrap().status(), "0");
}

#[tokio::test]
async fn a_body_that_stalls_fails_alone() {
    let server = Running::start(Limits::default().body_timeout(SHORT)).await;
    let mut raw = server.connect().await;
    let (response, mut body) = raw.open("Record", &[]);
    body.send_data(vec![0, 0].into(), false).unwrap();
    assert!(Answer::read(response).await.unwrap().status().starts_with("4 "));
    assert_eq!(raw.call("Echo", &[], envelope(0, &delimited(b"hi"))).await.status(), "0");
}

#[tokio::test]
async fn connections_without_requests_are_closed() {
    let server = Running::start(Limits::default().header_timeout(SHORT)).await;
    for beginning in ["PRI * HT", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
        let mut socket = TcpStream::connect(server.address).await.unwrap();
        socket.write_all(beginning.as_bytes()).await.unwrap();
        soon(socket.read_to_end(&mut Vec::new())).await.unwrap();
    }
    let raw = server.connect().await;
    soon(raw.connection).await.unwrap().unwrap();
}

#[tokio::test]
async fn requests_beyond_the_memory_for_them_are_refused_unexecuted() {
    let mut server = Running::start(Limits::default().http2_request_bytes(1)).await;
    let mut raw = server.connect().await;
    let mut open = Vec::new();
    let refusal = loop {
        let mut response = raw.send("Wait", &[], envelope(0, b""));
        tokio::select! {
            _ = server.seen() => open.push(response),
            refused = &mut response => break refused.unwrap_err(),
        }
    };
    assert_eq!((open.len(), refusal.reason()), (4, Some(h2::Reason::REFUSED_STREAM)));
    assert_eq!(server.connect().await.call("Fill", &[], number(1)).await.status(), "0");
}

#[tokio::test]
async fn a_shutdown_finishes_calls_and_ends_streams_with_a_status() {
    let mut server = Running::start(Limits::default().shutdown_timeout(Duration::from_secs(60))).await;
    let mut raw = server.connect().await;
    let waiting = raw.send("Wait", &[], envelope(0, b""));
    server.seen().await;
    let (summing, mut items) = raw.open("Sum", &[]);
    items.send_data(number(1).into(), false).unwrap();
    server.seen().await;
    server.stop.notify_one();
    assert!(Answer::read(summing).await.unwrap().status().starts_with("14 "));
    server.go.notify_one();
    assert_eq!(Answer::read(waiting).await.unwrap().status(), "0");
    soon(server.serving).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_shutdown_resets_an_unread_stream_and_answers_the_calls_beside_it() {
    let long = Duration::from_secs(600);
    let mut server = Running::start(Limits::default().shutdown_timeout(long).write_timeout(long)).await;
    let mut raw = server.connect().await;
    let waiting = raw.send("Wait", &[], envelope(0, b""));
    server.seen().await;
    let unread = soon(raw.send("Fill", &[], number(1 << 20))).await.unwrap().into_body();
    server.stop.notify_one();
    expect_reset(unread).await;
    server.go.notify_one();
    assert_eq!(Answer::read(waiting).await.unwrap().status(), "0");
    soon(server.serving).await.unwrap().unwrap();
}

#[tokio::test]
async fn items_in_tiny_frames_all_arrive() {
    let server = Running::start(Limits::default()).await;
    let mut raw = server.connect().await;
    let (response, mut items) = raw.open("Sum", &[]);
    for piece in number(1).repeat(3_000).chunks(3) {
        items.send_data(piece.to_vec().into(), false).unwrap();
    }
    items.send_data(Vec::new().into(), true).unwrap();
    assert_eq!(Answer::read(response).await.unwrap().body, number(3_000));
}

/// Types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

/// A peer that decides when each frame is sent.
struct Frames {
    socket: TcpStream,
    /// The types and streams of the frames that have arrived.
    seen: Vec<(u8, u32)>,
}

impl Frames {
    async fn connect(server: &Running) -> Self {
        let mut frames = Self { socket: TcpStream::connect(server.address).await.unwrap(), seen: Vec::new() };
        frames.socket.set_nodelay(true).unwrap();
        frames.send(&[PREFACE, &frame(SETTINGS, 0, 0, b""), &frame(SETTINGS, 1, 0, b"")].concat()).await;
        frames
    }

    async fn send(&mut self, frames: &[u8]) {
        soon(self.socket.write_all(frames)).await.unwrap();
    }

    /// The payload of the next frame of this type on a stream.
    async fn expect(&mut self, kind: u8, stream: u32) -> Vec<u8> {
        loop {
            let mut head = [0; 9];
            soon(self.socket.read_exact(&mut head)).await.unwrap();
            let [_, high, low, found, _, id @ ..] = head;
            let mut payload = vec![0; u16::from_be_bytes([high, low]).into()];
            soon(self.socket.read_exact(&mut payload)).await.unwrap();
            assert_ne!(found, GO_AWAY, "{}", payload.escape_ascii());
            self.seen.push((found, u32::from_be_bytes(id)));
            if self.seen.last() == Some(&(kind, stream)) {
                return payload;
            }
        }
    }

    /// Sends an item to `Double` on stream 1, and waits for its reply.
    async fn expect_alive(&mut self) {
        self.send(&frame(DATA, 0, 1, &number(2))).await;
        assert_eq!(self.expect(DATA, 1).await, number(4));
    }
}

#[tokio::test]
async fn a_connection_without_room_is_told_the_limit() {
    let server = Running::start(Limits::default().connection_bytes(40_000)).await;
    let mut admitted = Frames::connect(&server).await;
    admitted.send(&head_frame(1, "lab.v1.Lab/Double")).await;
    admitted.expect_alive().await;
    let mut refused = Frames::connect(&server).await;
    refused.expect(SETTINGS, 0).await;
    let mut go_away = Vec::new();
    soon(refused.socket.read_to_end(&mut go_away)).await.unwrap();
    assert_eq!((go_away[3], &go_away[9..13]), (GO_AWAY, &[0; 4][..]), "no stream was executed");
    assert!(String::from_utf8_lossy(&go_away).contains("40000 bytes"));
    admitted.expect_alive().await;
}

#[tokio::test]
async fn a_burst_without_room_is_refused_unexecuted_and_frees_its_connection() {
    let server = Running::start(Limits::default().connection_bytes(100_000)).await;
    let mut frames = Frames::connect(&server).await;
    let streams = (1..).step_by(2).take(64);
    frames.send(&streams.clone().flat_map(|stream| head_frame(stream, "lab.v1.Lab/Double")).collect::<Vec<_>>()).await;
    for stream in streams {
        assert_eq!(frames.expect(RESET, stream).await, u32::from(h2::Reason::REFUSED_STREAM).to_be_bytes());
    }
    soon(frames.socket.read_to_end(&mut Vec::new())).await.unwrap();
    assert_eq!(server.connect().await.call("Fill", &[], number(1)).await.status(), "0");
}

#[tokio::test]
async fn bodies_that_follow_their_refusals_leave_the_connection_alive() {
    let server = Running::start(Limits::default().http2_streams(16)).await;
    let mut frames = Frames::connect(&server).await;
    frames.send(&head_frame(1, "lab.v1.Lab/Double")).await;
    for stream in (3..).step_by(2).take(5_000) {
        frames.send(&head_frame(stream, "other.Service/Missing")).await;
        frames.expect(HEADERS, stream).await;
        frames.send(&[frame(DATA, 0, stream, &[0; 12_500]).repeat(8), frame(DATA, 1, stream, b"")].concat()).await;
    }
    frames.expect_alive().await;
}

#[tokio::test]
async fn a_refused_body_that_never_ends_is_reset_without_an_error() {
    let server = Running::start(Limits::default()).await;
    let mut frames = Frames::connect(&server).await;
    frames.send(&head_frame(1, "other.Service/Missing")).await;
    assert_eq!(frames.expect(RESET, 1).await, [0; 4]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn windows_full_of_tiny_items_stop_their_callers_and_nothing_else() {
    let server = Running::start(Limits::default()).await;
    let mut frames = Frames::connect(&server).await;
    let streams = [3, 5, 7, 9];
    let items = Limits::default().http2_stream_window_bytes / number(1).len();
    frames.send(&head_frame(1, "lab.v1.Lab/Double")).await;
    for stream in streams {
        frames.send(&head_frame(stream, "lab.v1.Lab/SumLater")).await;
        frames.send(&frame(DATA, 0, stream, &number(1)).repeat(items)).await;
    }
    frames.expect_alive().await;
    assert!(streams.iter().all(|stream| !frames.seen.contains(&(WINDOW_UPDATE, *stream))));
    let mut signals = tokio::time::interval(SHORT / 30);
    tokio::spawn(async move {
        loop {
            signals.tick().await;
            server.go.notify_one();
        }
    });
    for stream in streams {
        frames.send(&frame(DATA, 1, stream, b"")).await;
        assert_eq!(frames.expect(DATA, stream).await, number(items as u64));
    }
}

#[tokio::test]
async fn a_silent_caller_gets_pings_until_it_misses_one() {
    let limits = Limits::default().http2_ping_interval(4 * SHORT).header_timeout(Duration::from_secs(600));
    let server = Running::start(limits).await;
    let mut frames = Frames::connect(&server).await;
    let ping = frames.expect(PING, 0).await;
    frames.send(&frame(PING, 1, 0, &ping)).await;
    frames.expect(PING, 0).await;
    soon(frames.socket.read_to_end(&mut Vec::new())).await.unwrap();
}

#[tokio::test]
async fn a_handler_learns_that_the_connection_of_its_stream_has_ended() {
    let mut server = Running::start(Limits::default()).await;
    let mut frames = Frames::connect(&server).await;
    frames.send(&[head_frame(1, "lab.v1.Lab/Sum"), frame(DATA, 0, 1, &number(1))].concat()).await;
    assert_eq!(server.seen().await, "Ok(Some(1))");
    drop(frames);
    assert_eq!(server.seen().await, "Err(Canceled)");
}

#[tokio::test]
async fn items_for_dropped_streams_leave_the_connection_of_a_stub_alive() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let lab = LabStub::connect_grpc(&format!("http://{}", listener.local_addr().unwrap()));
    let _kept = lab.count(1).await.unwrap();
    let mut frames = Frames { socket: listener.accept().await.unwrap().0, seen: Vec::new() };
    frames.socket.set_nodelay(true).unwrap();
    frames.socket.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
    frames.send(&frame(SETTINGS, 0, 0, b"")).await;
    for stream in (3..).step_by(2).take(2_000) {
        let dropped = lab.count(1).await.unwrap();
        frames.expect(DATA, stream).await;
        drop(dropped);
        frames.expect(RESET, stream).await;
        frames.send(&frame(DATA, 0, stream, &number(1))).await;
    }
    frames.send(&frame(PING, 0, 0, &[0; 8])).await;
    frames.expect(PING, 0).await;
}
