//! The bounds of HTTP/2, for each stream and for each connection.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use traitwire::Limits;

use super::lab::{Answer, Running, delimited, envelope, number};
use crate::common::soon;

const SHORT: Duration = Duration::from_millis(300);

/// Takes the data of a response, but never opens its window again.
async fn expect_reset(mut unread: h2::RecvStream) {
    let reset = loop {
        if let Err(error) = soon(unread.data()).await.unwrap() {
            break error;
        }
    };
    assert!(reset.is_reset(), "{reset}");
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
    let (mut raw, mut open) = (server.connect().await, Vec::new());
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
