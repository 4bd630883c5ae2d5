//! A live stream passes the layers under the name of its query.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::net::TcpListener;
use traitwire::http::{HeaderValue, header};
use traitwire::{Bytes, Call, Code, HttpServer, Layer, Next, RpcClient, RpcError, RpcResult};
use traitwire_raft::Caller;
use traitwire_raft::rsm::{ApplyContext, NodeConfig};
use traitwire_testkit::wait::soon;

#[traitwire::service(prefix = "staff", replicated)]
trait Staff {
    fn pay(&mut self, name: String, cents: u64);
    /// Tells who asks about whom, and the wage.
    #[rpc(live, aliases("staff.salary"))]
    fn wage(&self, cx: &ApplyContext, name: String) -> String;
}

#[derive(Default, Serialize, Deserialize)]
struct Wages(BTreeMap<String, u64>);

impl Staff for Wages {
    fn pay(&mut self, name: String, cents: u64) {
        self.0.insert(name, cents);
    }

    fn wage(&self, cx: &ApplyContext, name: String) -> String {
        format!("{} {name} {}", cx.caller().unwrap_or("nobody"), self.0.get(&name).unwrap_or(&0))
    }
}

/// Does to `staff.wage` what the caller's token says.
struct Guard;

#[traitwire::async_trait]
impl Layer for Guard {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        let name = call.descriptor.map_or("", |method| method.name);
        let token = call.headers.get(header::AUTHORIZATION).map_or("", |token| token.to_str().unwrap()).to_owned();
        let is_query = name == "staff.wage";
        match &*token {
            "" if is_query => return Err(RpcError::new(Code::Unauthenticated, "no token")),
            "name" if is_query => call.set_extension(Caller::Client("grace".to_owned())),
            "confine" if is_query => call.arguments = r#"{"name":"bob"}"#.into(),
            "prefix both" => call.arguments = String::from_utf8_lossy(&call.arguments).replace("ada", "x/ada").into(),
            "answer" if is_query => return Ok(r#""cached""#.into()),
            "redact" if is_query => return next.run(call).await.map(|_| r#""hidden""#.into()),
            _ => {}
        }
        next.run(call).await
    }
}

async fn check(server: HttpServer) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(server.layer(Guard).serve(listener, std::future::pending()));
    let client =
        |token| RpcClient::builder(&url).header(header::AUTHORIZATION, HeaderValue::from_static(token)).build();
    let staff = StaffStub::new(client("any"));
    soon(staff.pay("ada".to_owned(), 5)).await.unwrap();
    let ada = json!({ "name": "ada" });
    for (token, expected) in [
        ("any", Ok("nobody ada 5")),
        ("", Err(Code::Unauthenticated)),
        ("name", Ok("grace ada 5")),
        ("confine", Ok("nobody bob 0")),
        ("prefix both", Ok("nobody x/ada 0")),
        ("answer", Err(Code::PermissionDenied)),
        ("redact", Err(Code::PermissionDenied)),
    ] {
        for method in ["staff.wage.live", "staff.salary.live"] {
            let first = async { client(token).stream::<_, String>(method, &ada).await?.next().await.unwrap() };
            let first = soon(first).await;
            assert_eq!(first.as_deref().map_err(RpcError::code), expected, "{method} with `{token}`");
        }
    }

    // What the layers have decided also holds for later answers.
    let mut answers = soon(StaffStub::new(client("name")).wage_live("ada".to_owned())).await.unwrap();
    assert_eq!(soon(answers.next()).await.unwrap().unwrap(), "grace ada 5");
    soon(staff.pay("ada".to_owned(), 6)).await.unwrap();
    assert_eq!(soon(answers.next()).await.unwrap().unwrap(), "grace ada 6");
}

#[tokio::test]
async fn the_guard_of_a_query_holds_for_its_live_stream_at_a_node() {
    let data = tempfile::tempdir().unwrap();
    let node = StaffReplica::open(&NodeConfig::new("staff", 1, data.path()), Wages::default()).unwrap();
    check(node.server()).await;
    node.stop().await;
}

#[tokio::test]
async fn the_guard_of_a_query_holds_for_its_live_stream_in_memory() {
    check(HttpServer::new(StaffServer::local(Wages::default()))).await;
}
