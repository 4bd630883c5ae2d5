//! Calls in each protocol, and what bad ones get.

use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use expect_test::expect;
use futures_util::StreamExt;
use tokio::net::TcpListener;
use traitwire::grpc::ReplyMetadata;
use traitwire::{CallOptions, Code, Executed, GrpcTransport, Limits, RpcClient, RpcResult};

use super::lab::{DivisionError, LAB_SERVICE, Lab, LabStub, Running, delimited, envelope, number};
use crate::common::soon;

pub(super) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).unwrap()
}

pub(super) fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(bytes).read_to_end(&mut plain).unwrap();
    plain
}

pub(super) async fn post(
    server: &Running,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Vec<u8>>,
) -> reqwest::Response {
    let request = reqwest::Client::new().post(format!("{}/{path}", server.url)).body(body.into());
    soon(headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).send()).await.unwrap()
}

#[tokio::test]
async fn a_stub_gets_replies_streams_metadata_and_errors() {
    let server = Running::start(Limits::default()).await;
    let transport = GrpcTransport::new(&server.url, &[&LAB_SERVICE]);
    for transport in [transport.clone(), transport.compress_requests()] {
        let metadata = ReplyMetadata::default();
        let options = CallOptions::new().header("x-note".parse().unwrap(), 7.into()).extension(metadata.clone());
        let lab = LabStub::new(RpcClient::with_transport(Arc::new(transport)).build().with(options));
        let text = "\"é\n".repeat(100_000);
        assert_eq!(lab.echo(text.clone()).await, Ok(text));
        assert_eq!([&metadata.headers()["x-note"], &metadata.trailers()["x-last"]], ["7", "7"]);
        assert_eq!(lab.divide(-7, 2).await, Err(DivisionError::Remainder { remainder: -1 }));

        let items: Vec<_> = lab.count(2).await.unwrap().map(|it| it.map_err(|error| error.code())).collect().await;
        assert_eq!(items, [Ok(1), Ok(2), Err(Code::Internal)]);
        let error = lab.fail(" 100% é\r\n".to_owned()).await.unwrap_err();
        assert_eq!((error.code(), error.message()), (Code::Unavailable, " 100% é\r\n"));
        assert_eq!(error.executed(), Executed::Unknown);
    }
}

#[tokio::test]
async fn a_stub_knows_when_a_call_was_not_executed() {
    let server = Running::start(Limits::default().body_bytes(100)).await;
    let error = LabStub::connect_grpc(&server.url).fail("x".repeat(200)).await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Code::ResourceExhausted, Executed::No));
    let small = GrpcTransport::new(&server.url, &[&LAB_SERVICE]).max_reply_bytes(100);
    let error = LabStub::new(RpcClient::with_transport(Arc::new(small)).build()).fill(200).await.unwrap_err();
    assert!(error.message().contains("max_reply_bytes"), "{error}");
    let error = LabStub::connect_grpc("localhost:1").fail(String::new()).await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Code::InvalidArgument, Executed::No));
}

#[tokio::test]
async fn a_call_that_may_have_run_forbids_retries_and_has_small_trailers() {
    let server = Running::start(Limits::default()).await;
    let mut raw = server.connect().await;
    let answer = raw.call("Fail", &[], envelope(0, &delimited("é".repeat(5_000).as_bytes()))).await;
    assert_eq!(answer.fields["grpc-retry-pushback-ms"], "-1");
    assert!(answer.fields.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum::<usize>() < 8 << 10);
    assert!(!raw.call("Fail", &[], vec![0]).await.fields.contains_key("grpc-retry-pushback-ms"));
}

#[tokio::test]
async fn a_deadline_reaches_the_handler_and_ends_the_call() {
    let mut server = Running::start(Limits::default()).await;
    let mut raw = server.connect().await;
    let response = raw.send("Wait", &[("grpc-timeout", "1H")], envelope(0, b""));
    assert_eq!(server.seen().await, "deadline: true");
    drop(response);
    assert!(raw.call("Wait", &[("grpc-timeout", "50m")], envelope(0, b"")).await.status().starts_with("4 "));
    let hasty = LabStub::connect_grpc(&server.url).with(CallOptions::new().timeout(Duration::from_millis(50)));
    assert_eq!(hasty.wait().await.unwrap_err().code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn bad_requests_get_a_clear_status_and_nothing_is_executed() {
    let server = Running::start(Limits::default().body_bytes(10_000)).await;
    let mut raw = server.connect().await;
    let zipped = [("grpc-encoding", "gzip")];
    let deep = (0..100).fold(Vec::new(), |inner, _| delimited(&inner));
    let cases: [(_, &[_], _); 15] = [
        ("Record", &[], Vec::new()),
        ("Record", &[], envelope(0, b"\x0a\x00")[..6].to_vec()),
        ("Record", &[], envelope(0, b"").repeat(2)),
        ("Record", &[], envelope(0, b"\x0a\x05\x0a")),
        ("Record", &[], envelope(0, &deep)),
        ("Record", &[], envelope(0, &[0; 10_001])),
        ("Record", &[], envelope(0, &b"\x0a\x00".repeat(1_000))),
        ("Record", &zipped, envelope(1, &gzip(&[0; 1 << 20]))),
        ("Record", &zipped, envelope(1, b"not gzip at all")),
        ("Record", &[], envelope(1, &gzip(b""))),
        ("Record", &[("grpc-encoding", "snappy")], envelope(1, b"")),
        ("Record", &[("grpc-timeout", "5")], envelope(0, b"")),
        ("Recrod", &[], envelope(0, b"")),
        ("lab.v2.Lab/Record", &[], envelope(0, b"")),
        ("Record", &[("origin", "http://elsewhere.example")], envelope(0, b"")),
    ];
    let mut statuses = String::new();
    for (method, headers, body) in cases {
        statuses += &(raw.call(method, headers, body).await.status() + "\n");
    }
    expect![[r#"
        12 this method takes one message, but got none
        13 the body ends inside a message
        12 this method takes one message, but got more
        13 the message is invalid: field 1 is cut off
        3 the message is invalid: `...children.children.children.children.children.children.children`: messages are nested more than 100 deep
        8 the body is larger than 10000 bytes, the limit of this server
        8 the message expands to more than 10000 bytes, the limit of this server
        8 the message expands to more than 10000 bytes, the limit of this server
        13 the message is invalid: it is not valid gzip: invalid gzip header
        13 a message is compressed, but no header says how
        12 the compression `snappy` is not supported: use `gzip`, or none
        3 `grpc-timeout` must be a number and a unit, such as `500m`
        12 there is no gRPC method `/lab.v1.Lab/Recrod`; did you mean `/lab.v1.Lab/Record`?
        12 there is no gRPC method `/lab.v2.Lab/Record`; did you mean `/lab.v1.Lab/Record`?
        7 pages of the origin `http://elsewhere.example` may not use this server unless the origin is allowed (`HttpServer::allow_origin`, or --allow-origin)
    "#]].assert_eq(&statuses);
    assert_eq!(server.records.load(Ordering::SeqCst), 0);
    assert_eq!(raw.call("Record", &zipped, envelope(1, &gzip(b"\x0a\x00"))).await.status(), "0");
}

#[tokio::test]
async fn connect_and_grpc_web_work_over_http_1() {
    let server = Running::start(Limits::default()).await;
    let call = async |method: &str, media_type: &str, body: Vec<u8>| {
        let headers = [("content-type", &*format!("application/{media_type}")), ("x-note", "7")];
        let response = post(&server, &format!("lab.v1.Lab/{method}"), &headers, body).await;
        (response.status().as_u16(), response.bytes().await.unwrap().to_vec())
    };
    let hi = delimited(b"hi");
    let trailers = envelope(0x80, b"x-last:7\r\ngrpc-status:0\r\n");
    assert_eq!(call("Echo", "proto", hi.clone()).await, (200, hi.clone()));
    assert_eq!(call("Repeat", "json", r#"{"text":"hi"}"#.into()).await, (200, r#"{"value":"hi"}"#.into()));
    assert_eq!(call("Divide", "json", r#"{"dividend":"6","divisor":3}"#.into()).await.1, br#"{"value":"2"}"#);
    assert_eq!(call("Echo", "grpc-web", envelope(0, &hi)).await.1, [envelope(0, &hi), trailers.clone()].concat());
    let text = STANDARD.encode(envelope(0, &hi));
    assert_eq!(
        call("Echo", "grpc-web-text", text.clone().into()).await.1,
        (text + &STANDARD.encode(trailers)).as_bytes()
    );
    let end = envelope(2, br#"{"error":{"code":"internal","message":"no more","details":[]}}"#);
    assert_eq!(call("Count", "connect+proto", number(1)).await.1, [number(1), end].concat());
    let sum = call("Sum", "connect+proto", [number(1), number(2)].concat()).await;
    assert_eq!(sum.1, [number(3), envelope(2, b"{}")].concat());
    assert_eq!((call("Count", "proto", Vec::new()).await.0, call("Fail", "proto", hi.clone()).await.0), (415, 503));

    let get = |method: &str| {
        reqwest::get(format!("{}/lab.v1.Lab/{method}?encoding=proto&base64=1&message=CgJoaQ", server.url))
    };
    assert_eq!(get("Echo").await.unwrap().bytes().await.unwrap(), hi);
    assert_eq!(get("Fail").await.unwrap().status(), 405);
}

#[traitwire::service(grpc = "notes.v1", unknown_fields = "typos")]
trait Notes: Send + Sync {
    #[rpc(read_only)]
    async fn count(&self, page_title: String, lines: Vec<Line>) -> RpcResult<u32>;
}

#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct Line {
    text: String,
    indent: u32,
}

struct Pad;

#[traitwire::service]
impl Notes for Pad {
    async fn count(&self, _: String, lines: Vec<Line>) -> RpcResult<u32> {
        Ok(lines.len() as u32)
    }
}

/// Protobuf has no required fields, so a misspelt one would otherwise run the call with a zero in its place.
#[tokio::test]
async fn typos_in_the_json_of_protobuf_are_refused_with_their_place() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/notes.v1.Notes/Count", listener.local_addr().unwrap());
    tokio::spawn(traitwire::serve(listener, NotesServer::new(Pad), std::future::pending()));
    for (body, expected) in [
        (r#"{"pageTitel":"a","lines":[]}"#, "invalid: `pageTitel` is an unknown field; did you mean `pageTitle`?"),
        (r#"{"lines":[{"text":"a","indnet":1}]}"#, "`lines`: `indnet` is an unknown field; did you mean `indent`?"),
        (r#"{"pageTitle":"a","text":"b"}"#, "it belongs into an item of `lines`"),
        (r#"{"page_title":"a","pageTitles":1,"lines":[{"text":"a","colour":1}]}"#, r#"{"value":1}"#),
    ] {
        let answer = soon(reqwest::Client::new().post(&url).body(body).send()).await.unwrap().text().await.unwrap();
        assert!(answer.contains(expected), "{body}: {answer}");
    }
    let answer = soon(reqwest::get(&url)).await.unwrap().text().await.unwrap();
    assert!(answer.contains("a GET needs the query"), "{answer}");
}

#[tokio::test]
async fn json_calls_are_compressed_in_both_directions() {
    let server = Running::start(Limits::default().body_bytes(100_000)).await;
    let headers = [("content-encoding", "gzip"), ("accept-encoding", "br, gzip")];
    let text = format!("{:?}", "x".repeat(50_000));
    let response = post(&server, "echo", &headers, gzip(text.as_bytes())).await;
    assert_eq!(response.headers()["content-encoding"], "gzip");
    assert_eq!(gunzip(&response.bytes().await.unwrap()), text.as_bytes());
    assert_eq!(post(&server, "echo", &headers, gzip(b"\"small\"")).await.text().await.unwrap(), "\"small\"");
    assert_eq!(
        post(&server, "echo", &[("accept-encoding", "gzip;q=0")], text.clone()).await.text().await.unwrap(),
        text
    );
    let refused = post(&server, "echo", &headers, gzip(text.repeat(3).as_bytes())).await.text().await.unwrap();
    assert!(refused.contains("expands to more than 100000 bytes"), "{refused}");
}

#[tokio::test]
async fn health_knows_the_services() {
    let server = Running::start(Limits::default()).await;
    let mut raw = server.connect().await;
    let path = "grpc.health.v1.Health/Check";
    for service in ["", "lab.v1.Lab"] {
        assert_eq!(raw.call(path, &[], envelope(0, &delimited(service.as_bytes()))).await.body, number(1));
    }
    assert_eq!(raw.call(path, &[], envelope(0, &delimited(b"other"))).await.status(), "5 there is no service `other`");
}
