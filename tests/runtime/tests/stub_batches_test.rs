//! What a stub's batch gets from a server that has no room for it.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio_websockets::{ClientBuilder, Message, WebSocketStream};
use traitwire::{Bytes, Call, HttpServer, Layer, Limits, Next, RpcClient, RpcResult};

use crate::common::soon;

/// Three bodies of this size fit into the server, and a fourth does not.
const BODY_BYTES: usize = 60_000;

#[traitwire::service]
trait Porter: Send + Sync {
    async fn carry(&self, text: String) -> RpcResult<()>;
}

struct Idle;

#[traitwire::service]
impl Porter for Idle {
    async fn carry(&self, _: String) -> RpcResult<()> {
        Ok(())
    }
}

/// Keeps each call with its body, and tells when it has one.
struct Keep(Arc<Notify>);

#[traitwire::async_trait]
impl Layer for Keep {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        self.0.notify_one();
        std::future::pending::<()>().await;
        next.run(call).await
    }
}

/// A server whose room for bodies is taken for good.
async fn start_full_server() -> SocketAddr {
    let limits = Limits::default().body_bytes(100_000).total_body_bytes(200_000).unread_reply_bytes(100_000);
    let kept = Arc::new(Notify::new());
    let server = HttpServer::new(PorterServer::new(Idle)).limits(limits).layer(Keep(kept.clone()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(server.serve(listener, std::future::pending()));
    for _ in 0..3 {
        let porter = PorterStub::new(RpcClient::new(format!("http://{address}"), 1));
        tokio::spawn(async move { porter.carry("x".repeat(BODY_BYTES)).await });
        soon(kept.notified()).await;
    }
    address
}

async fn connect_as_stub(address: SocketAddr) -> WebSocketStream<TcpStream> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4 << 10).unwrap();
    let socket = socket.connect(address).await.unwrap();
    let builder = ClientBuilder::from_uri(format!("ws://{address}").parse().unwrap());
    let builder = builder.add_header("sec-websocket-protocol".parse().unwrap(), "traitwire.stub".parse().unwrap());
    builder.unwrap().connect_on(socket).await.unwrap().0
}

#[tokio::test]
async fn each_request_of_a_batch_without_room_is_refused_under_its_id() {
    let mut stub = connect_as_stub(start_full_server().await).await;
    let batch = json!([
        { "jsonrpc": "2.0", "id": 1, "method": "carry", "params": ["x".repeat(BODY_BYTES)] },
        { "jsonrpc": "2.0", "id": 2, "method": "rpc.cancel", "params": { "calls": [7] } },
    ]);
    soon(stub.send(Message::text(batch.to_string()))).await.unwrap();
    let message = soon(stub.next()).await.unwrap().unwrap();
    let replies: Vec<Value> = serde_json::from_str(message.as_text().unwrap()).unwrap();
    assert_eq!(Vec::from_iter(replies.iter().map(|reply| &reply["id"])), [1, 2]);
    for reply in replies {
        assert!(reply["error"]["message"].as_str().unwrap().contains("200000 bytes"), "{reply}");
    }
}

#[tokio::test]
async fn one_error_refuses_the_message_while_errors_pile_up_unread() {
    let address = start_full_server().await;
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "carry", "params": [""] });
    let batch = json!(vec![call; 1_000]).to_string();
    let mut deaf = Vec::new();
    for _ in 0..20 {
        let mut stub = connect_as_stub(address).await;
        soon(stub.send(Message::text(batch.clone()))).await.unwrap();
        let mut beginning = [0; 100];
        let length = soon(stub.get_ref().peek(&mut beginning)).await.unwrap();
        if String::from_utf8_lossy(&beginning[..length]).contains(r#""id":null"#) {
            return;
        }
        deaf.push(stub);
    }
    panic!("the server holds the errors of {} batches", deaf.len());
}
