//! Requests whose bodies never end. The server's own limit for a body is an hour, so only the tested rule can answer.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use traitwire::{Bytes, Limits};

use super::lab::{Answer, Running};
use crate::common::soon;

async fn patient_server() -> Running {
    Running::start(Limits::default().body_timeout(Duration::from_secs(3_600))).await
}

/// The response to a POST in HTTP/1.1 whose body has only its first chunk.
async fn answer_to(server: &Running, path: &str, headers: &str, chunk: &str) -> String {
    let mut socket = TcpStream::connect(server.address).await.unwrap();
    let head = format!("POST /{path} HTTP/1.1\r\nhost: 127.0.0.1\r\ntransfer-encoding: chunked\r\n{headers}\r\n");
    socket.write_all(format!("{head}\r\n{:x}\r\n{chunk}\r\n", chunk.len()).as_bytes()).await.unwrap();
    let mut response = Vec::new();
    soon(socket.read_to_end(&mut response)).await.unwrap();
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn grpc_answers_at_the_deadline_and_refuses_an_announced_excess() {
    let server = patient_server().await;
    let mut raw = server.connect().await;
    for (method, timeout, beginning, expected) in [
        ("Echo", "20m", &b"\0\0\0\0\x09half"[..], "4 "),
        ("Count", "20m", b"\0\0", "4 "),
        ("Sum", "20m", b"\0\0\0\0\x09half", "4 "),
        ("Echo", "1H", b"\0\x06\x40\0\0", "8 "),
        ("Count", "1H", b"\0\x06\x40\0\0", "8 "),
        ("Sum", "1H", b"\0\x06\x40\0\0", "8 "),
    ] {
        let (response, mut request) = raw.open(method, &[("grpc-timeout", timeout)]);
        request.send_data(Bytes::from_static(beginning), false).unwrap();
        let status = Answer::read(response).await.unwrap().status();
        assert!(status.starts_with(expected), "{method} {timeout}: {status}");
    }
}

#[tokio::test]
async fn the_other_protocols_answer_at_the_deadline() {
    let server = patient_server().await;
    for (path, media_type, timeout) in [
        ("echo", "json", "connect-timeout-ms: 20"),
        ("", "json", "connect-timeout-ms: 20"),
        ("count", "connect+json", "connect-timeout-ms: 20"),
        ("lab.v1.Lab/Echo", "proto", "connect-timeout-ms: 20"),
        ("lab.v1.Lab/Echo", "grpc-web", "grpc-timeout: 20m"),
    ] {
        let response =
            answer_to(&server, path, &format!("content-type: application/{media_type}\r\n{timeout}"), "\0").await;
        assert!(response.contains("deadline passed before the body"), "{path} {media_type}: {response}");
    }
}

#[tokio::test]
async fn the_other_protocols_refuse_an_announced_excess() {
    let server = patient_server().await;
    // Each announces 100 MiB.
    for (path, media_type, beginning) in [
        ("count", "connect+json", "\0\x06\x40\0\0"),
        ("lab.v1.Lab/Count", "connect+proto", "\0\x06\x40\0\0"),
        ("lab.v1.Lab/Echo", "grpc-web", "\0\x06\x40\0\0"),
        ("lab.v1.Lab/Echo", "grpc-web-text", "AAZAAAAA"),
    ] {
        let response = answer_to(&server, path, &format!("content-type: application/{media_type}"), beginning).await;
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        let body = if media_type == "grpc-web-text" { STANDARD.decode(body).unwrap() } else { body.into() };
        assert!(String::from_utf8_lossy(&body).contains("the limit of this server"), "{path} {media_type}: {response}");
    }
}
