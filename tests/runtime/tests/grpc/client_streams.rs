//! Streams from callers, by every way that a call can take.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt, TryStreamExt};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_websockets::{ClientBuilder, Message};
use traitwire::{Code, Limits, RpcClient, RpcError, RpcResult, RpcStream, stream};

use super::lab::{Answer, Lab, LabMock, LabServer, LabStub, Running, envelope, number};
use crate::common::soon;

fn channel() -> (mpsc::UnboundedSender<RpcResult<u64>>, RpcStream<u64>) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    (sender, futures_util::stream::poll_fn(move |context| receiver.poll_recv(context)).boxed())
}

fn stubs(server: &Running) -> [LabStub; 2] {
    [LabStub::connect_grpc(&server.url), LabStub::connect(&server.url)]
}

#[tokio::test]
async fn stubs_send_streams_and_get_each_reply_before_the_next_item() {
    let server = Running::start(Limits::default()).await;
    for lab in stubs(&server) {
        assert_eq!(soon(lab.sum(stream::iter(1..=10_000))).await, Ok(50_005_000));
        assert_eq!(soon(lab.sum(stream::iter([]))).await, Ok(0));
    }
    let mock = LabMock::new().on_double(|numbers| Ok(numbers.map_ok(|number| 2 * number).boxed()));
    for lab in stubs(&server).into_iter().chain([LabStub::new(RpcClient::in_process(LabServer::new(mock)))]) {
        let (sender, numbers) = channel();
        let mut doubled = soon(lab.double(numbers)).await.unwrap();
        for number in 0..3 {
            sender.send(Ok(number)).unwrap();
            assert_eq!(soon(doubled.next()).await, Some(Ok(2 * number)));
        }
        drop(sender);
        assert_eq!(soon(doubled.next()).await, None);
    }
}

#[tokio::test]
async fn a_stream_that_is_given_up_never_ends_cleanly() {
    let mut server = Running::start(Limits::default()).await;
    for (lab, fails) in stubs(&server).into_iter().flat_map(|lab| [(lab.clone(), true), (lab, false)]) {
        let (sender, numbers) = channel();
        let call = tokio::spawn(async move { lab.sum(numbers).await });
        sender.send(Ok(1)).unwrap();
        assert_eq!(server.seen().await, "Ok(Some(1))");
        if fails {
            sender.send(Err(RpcError::new(Code::DataLoss, "the source has failed"))).unwrap();
            assert_eq!(soon(call).await.unwrap().unwrap_err().code(), Code::DataLoss);
        } else {
            call.abort();
        }
        assert_eq!(server.seen().await, "Err(Canceled)");
    }
    let mut raw = server.connect().await;
    for reason in [h2::Reason::CANCEL, h2::Reason::NO_ERROR] {
        let (_response, mut items) = raw.open("Sum", &[]);
        items.send_data(number(1).into(), false).unwrap();
        assert_eq!(server.seen().await, "Ok(Some(1))");
        items.send_reset(reason);
        assert_eq!(server.seen().await, "Err(Canceled)");
    }
}

#[tokio::test]
async fn each_item_and_the_number_of_streams_are_bounded() {
    let limits = Limits::default().body_bytes(100).client_streams(1).client_stream_timeout(Duration::from_secs(2));
    let mut server = Running::start(limits).await;
    let mut raw = server.connect().await;
    let (silent, mut items) = raw.open("Sum", &[]);
    items.send_data(number(1).into(), false).unwrap();
    server.seen().await;
    assert!(raw.call("Sum", &[], number(1)).await.status().starts_with("8 "));
    assert_eq!(Answer::read(silent).await.unwrap().status(), "4 no item came for 2s, the limit of this server");

    assert_eq!(raw.call("Sum", &[], number(1).repeat(100)).await.body, number(100));
    assert!(raw.call("Sum", &[], envelope(0, &[0; 101])).await.status().starts_with("8 "));
    assert_eq!(raw.call("Sum", &[], number(1)[..6].to_vec()).await.status(), "13 the stream ends inside a message");
}

#[tokio::test]
async fn json_callers_send_lines_or_use_the_websocket() {
    let mut server = Running::start(Limits::default()).await;
    let uri = format!("ws://{}", server.address);
    let socket = TcpStream::connect(server.address).await.unwrap();
    let (mut socket, _) = ClientBuilder::from_uri(uri.parse().unwrap()).connect_on(socket).await.unwrap();
    let mut exchange = async |requests: Value| {
        for mut request in requests.as_array().unwrap().clone() {
            request["jsonrpc"] = json!("2.0");
            socket.send(Message::text(request.to_string())).await.unwrap();
        }
        serde_json::from_str::<Value>(soon(socket.next()).await.unwrap().unwrap().as_text().unwrap()).unwrap()
    };
    let open = json!({ "id": 1, "method": "sum" });
    let item = json!({ "method": "rpc.item", "params": { "call": 1, "item": 20 } });
    let end = |cancel: bool| json!({ "method": "rpc.end", "params": { "call": 1, "cancel": cancel } });
    assert_eq!(exchange(json!([open, item, end(true)])).await["error"]["data"]["code"], "canceled");
    assert_eq!([server.seen().await, server.seen().await], ["Ok(Some(20))", "Err(Canceled)"]);
    let many: Value = [open.clone()].into_iter().chain(vec![item.clone(); 100]).chain([end(false)]).collect();
    assert_eq!(exchange(many).await["result"], 2_000);
    assert!(exchange(json!([{ "id": 1, "method": "double" }])).await["result"].is_number());
    assert_eq!(exchange(json!([item])).await["params"]["result"], 40);

    let request = || reqwest::Client::new().post(format!("{}/sum", server.url));
    let post = |body| request().header("content-type", "application/jsonl").body(body).send();
    assert_eq!(post("1\r\n\n2\n3").await.unwrap().text().await.unwrap(), "6");
    assert_eq!(post("1\n\"two\"\n").await.unwrap().status(), 400);
}
