//! Calls that block their thread let its other tasks run between them, however they arrive.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use traitwire::{HttpServer, RpcResult, Services};

use crate::common::soon;

#[traitwire::service]
trait Mill: Send + Sync {
    /// Blocks the thread for longer than a turn, and says whether another task has run since the call before.
    #[rpc(tool, read_only)]
    async fn grind(&self) -> RpcResult<String>;
}

struct Stone {
    has_other_task_run: Arc<AtomicBool>,
}

#[traitwire::async_trait]
impl Mill for Stone {
    async fn grind(&self) -> RpcResult<String> {
        let has_run = self.has_other_task_run.swap(false, Ordering::SeqCst);
        let flag = self.has_other_task_run.clone();
        tokio::spawn(async move { flag.store(true, Ordering::SeqCst) });
        std::thread::sleep(Duration::from_millis(45));
        Ok(if has_run { "after others" } else { "at once" }.into())
    }
}

async fn start() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stone = Stone { has_other_task_run: Arc::new(AtomicBool::new(true)) };
    let server = HttpServer::new(Services::new().mount(MillServer::new(stone)));
    tokio::spawn(server.serve(listener, std::future::pending()));
    address
}

fn post(path: &str, connection: &str, body: &Value) -> String {
    let length = body.to_string().len();
    let headers = format!("host: localhost\r\nconnection: {connection}\r\ncontent-type: application/json");
    format!("POST {path} HTTP/1.1\r\n{headers}\r\ncontent-length: {length}\r\n\r\n{body}")
}

#[tokio::test]
async fn other_tasks_run_between_the_calls_of_one_connection() {
    let batch = |method: &str, params: Value| {
        Value::from_iter((0..3).map(|id| json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params })))
    };
    let pipelined = ["keep-alive", "keep-alive", "close"].map(|connection| post("/grind", connection, &json!({})));
    for (way, requests) in [
        ("pipelining", pipelined.concat()),
        ("JSON-RPC", post("/", "close", &batch("grind", json!({})))),
        ("MCP", post("/mcp", "close", &batch("tools/call", json!({ "name": "grind", "arguments": {} })))),
    ] {
        let mut socket = TcpStream::connect(start().await).await.unwrap();
        socket.write_all(requests.as_bytes()).await.unwrap();
        let mut responses = String::new();
        soon(socket.read_to_string(&mut responses)).await.unwrap();
        assert!(responses.matches("after others").count() >= 3 && !responses.contains("at once"), "{way}: {responses}");
    }
}
