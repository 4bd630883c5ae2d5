//! Details that the specifications of gRPC, gRPC-Web and Connect prescribe.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use h2::Reason;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use traitwire::grpc::{decode_binary, decode_binary_values};
use traitwire::{Bytes, Code, Executed, Limits, RpcResult};

use super::calls::{gunzip, gzip, post};
use super::lab::{Lab, LabStub, Raw, Running, envelope, number};
use crate::way::{Arrival, WayServer};

async fn read(response: reqwest::Response) -> (u16, Value) {
    (response.status().as_u16(), serde_json::from_slice(&response.bytes().await.unwrap()).unwrap())
}

#[tokio::test]
async fn refusals_in_connect_have_their_status_and_an_error_info() {
    let server = Running::start(Limits::default().body_bytes(100)).await;
    for (method, media_type, body, status) in [
        ("Missing", "application/proto", "", 404),
        ("Missing", "application/connect+json", "", 404),
        ("Record", "application/proto", &"x".repeat(101), 413),
        ("Record", "application/proto", "\n", 400),
        ("Record", "application/connect+proto", "", 415),
        ("Record", "image/png", "", 415),
        ("Record", "application/json", r#"{"children":[{"children":[]}],"children":[]}"#, 400),
    ] {
        let (found, error) =
            read(post(&server, &format!("lab.v1.Lab/{method}"), &[("content-type", media_type)], body).await).await;
        assert_eq!((found, &error["details"][0]["debug"]["reason"]), (status, &json!("NOT_EXECUTED")), "{error}");
    }
    let (status, error) = read(reqwest::get(format!("{}/lab.v1.Lab/Record", server.url)).await.unwrap()).await;
    assert_eq!((status, &error["details"][0]["type"]), (405, &json!("google.rpc.ErrorInfo")));
    for (path, status) in [("lab.v1.Lab/Missing", 404), ("lab.missing", 501)] {
        let (found, error) = read(post(&server, path, &[], "{}").await).await;
        assert_eq!((found, &error["code"]), (status, &json!("unimplemented")));
    }
}

#[tokio::test]
async fn an_empty_message_is_not_decompressed() {
    let server = Running::start(Limits::default()).await;
    let headers = [("content-type", "application/proto"), ("content-encoding", "gzip")];
    assert_eq!(post(&server, "lab.v1.Lab/Echo", &headers, "").await.status(), 200);
    let url = format!("{}/lab.v1.Lab/Echo?encoding=proto&compression=gzip&message=", server.url);
    assert_eq!(reqwest::get(url).await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_reply_has_the_encoding_that_its_caller_accepts() {
    let server = Running::start(Limits::default()).await;
    let mut raw = server.connect().await;
    for (accepted, flags) in [("identity", 0), ("identity,gzip", 1)] {
        let headers = [("grpc-encoding", "gzip"), ("grpc-accept-encoding", accepted)];
        assert_eq!(raw.call("Fill", &headers, envelope(1, &gzip(&number(50_000)[5..]))).await.body[0], flags);
    }
    let web = async |header| {
        let headers = [("content-type", "application/grpc-web"), header];
        post(&server, "lab.v1.Lab/Fill", &headers, number(50_001)).await.bytes().await.unwrap()
    };
    let plain = web(("accept", "*/*")).await;
    assert_eq!(gunzip(&web(("accept-encoding", "gzip")).await), plain);
    assert_eq!(STANDARD.decode(web(("accept", "application/grpc-web-text")).await).unwrap(), plain);
}

#[tokio::test]
async fn too_much_metadata_exhausts_a_resource() {
    let server = Running::start(Limits::default()).await;
    let mut raw = server.connect().await;
    for (bytes, status) in [(33_000, "8"), (32_000, "0")] {
        let answer = raw.call("Echo", &[("x-large", &"x".repeat(bytes))], envelope(0, b"")).await;
        assert_eq!(answer.fields["grpc-status"], status);
    }
}

#[tokio::test]
async fn health_lists_the_services() {
    let server = Running::start(Limits::default()).await;
    let (_, list) = read(post(&server, "grpc.health.v1.Health/List", &[], "{}").await).await;
    for service in ["", "lab.v1.Lab"] {
        assert_eq!(list["statuses"][service], json!({ "status": "SERVING" }), "{list}");
    }
}

#[tokio::test]
async fn a_service_without_the_option_says_so() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(traitwire::serve(listener, WayServer::new(Arrival), std::future::pending()));
    let path = "traitwire.way.Way/Of";
    let hint = "no service of this server has the option `grpc`";
    let status = Raw::connect(address).await.call(path, &[], envelope(0, b"")).await.status();
    assert!(status.starts_with("12 ") && status.contains(hint), "{status}");
    let request = reqwest::Client::new().post(format!("http://{address}/{path}"));
    let (status, error) = read(request.header("content-type", "application/proto").send().await.unwrap()).await;
    assert!(status == 404 && error.to_string().contains(hint), "{error}");

    let server = Running::start(Limits::default()).await;
    let status = server.connect().await.call("shop.v1.Shop/Record", &[], envelope(0, b"")).await.status();
    assert!(!status.contains("did you mean"), "{status}");
}

#[test]
fn binary_metadata_is_split_at_commas() {
    let joined = "AQ==, Ag,".parse().unwrap();
    assert_eq!(decode_binary_values(&joined), Some(vec![vec![1], vec![2], vec![]]));
    assert_eq!(decode_binary(&joined), Some(vec![1]));
}

/// The URL of a foreign server that resets each call, or answers it with this message.
async fn foreign(answer: Result<&'static [u8], Reason>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut connection = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok((_, mut sender))) = connection.accept().await {
            let Ok(message) = answer.map_err(|reason| sender.send_reset(reason)) else { continue };
            let head = http::Response::builder().header("content-type", "application/grpc").body(()).unwrap();
            let mut body = sender.send_response(head, false).unwrap();
            body.send_data(Bytes::from(envelope(0, message)), false).unwrap();
            body.send_trailers([("grpc-status".parse().unwrap(), 0.into())].into_iter().collect()).unwrap();
        }
    });
    url
}

#[tokio::test]
async fn a_stub_maps_the_reasons_of_resets_to_codes() {
    for (reason, code) in [
        (Reason::ENHANCE_YOUR_CALM, Code::ResourceExhausted),
        (Reason::INADEQUATE_SECURITY, Code::PermissionDenied),
        (Reason::PROTOCOL_ERROR, Code::Internal),
    ] {
        let error = LabStub::connect_grpc(&foreign(Err(reason)).await).wait().await.unwrap_err();
        assert_eq!((error.code(), error.executed()), (code, Executed::Unknown));
    }
}

#[traitwire::service(grpc = "sensor.v1")]
trait Sensor: Send + Sync {
    async fn measure(&self) -> RpcResult<Reading>;
}

#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct Reading {
    unit: Unit,
    #[schemars(extend("x-field-type" = "fixed64"))]
    bits: u64,
}

#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[schemars(extend("x-open-enum" = true))]
enum Unit {
    Kelvin,
    #[serde(other)]
    Other,
}

#[tokio::test]
async fn a_stub_can_be_declared_to_read_unknown_enum_values_and_nan() {
    let url = foreign(Ok(b"\x08\x09\x11\0\0\0\0\0\0\xf8\x7f")).await;
    let reading = SensorStub::connect_grpc(&url).measure().await.unwrap();
    assert!(matches!(reading.unit, Unit::Other) && f64::from_bits(reading.bits).is_nan());
}
