//! Tools at `/mcp`, and in the catalogue. `.ci/mcp` has the official clients and clusters.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use traitwire::{Bytes, Call, Code, HttpServer, Layer, Limits, Next, RpcError, RpcResult};
use traitwire_schema::diff::{History, Severity, compare};
use traitwire_schema::{Catalogue, Contract, check};

use crate::common::soon;

#[derive(Serialize, Deserialize, JsonSchema)]
struct Tree {
    size: Option<u64>,
    shape: Shape,
    children: Vec<Tree>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Shape {
    Flat,
    Round(u128),
}

#[traitwire::service(prefix = "lab")]
trait Lab: Send + Sync {
    /// Returns a tree.
    #[rpc(tool, read_only)]
    async fn tree(&self, tree: Tree) -> RpcResult<Tree> {
        Ok(tree)
    }

    /// Returns a shape.
    #[rpc(tool, read_only)]
    async fn shape(&self, shape: Shape) -> RpcResult<Shape> {
        Ok(shape)
    }

    /// Returns a long text.
    #[rpc(tool)]
    async fn fill(&self, bytes: usize) -> RpcResult<String> {
        Ok("x".repeat(bytes))
    }

    /// Does nothing.
    #[rpc(tool = "opt-in")]
    async fn spare(&self) -> RpcResult<()> {
        Ok(())
    }

    async fn unmarked(&self) -> RpcResult<()> {
        Ok(())
    }
}

impl Lab for () {}

/// The header `role` says who calls. A reader may only query.
struct Roles;

#[traitwire::async_trait]
impl Layer for Roles {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        if !self.lists_tool(&mut call)? {
            return Err(RpcError::new(Code::PermissionDenied, "readers only read").not_executed());
        }
        next.run(call).await
    }

    fn lists_tool(&self, call: &mut Call) -> RpcResult<bool> {
        match call.headers.get("role") {
            Some(role) if role != "reader" => Err(RpcError::new(Code::Unauthenticated, "who?")),
            role => Ok(role.is_none() || call.is_read_only()),
        }
    }
}

type Headers<'a> = &'a [(&'a str, &'a str)];

struct Client(String, reqwest::Client);

impl Client {
    async fn start(opts_in: bool) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/mcp", listener.local_addr().unwrap());
        let limits = Limits::default().body_bytes(10_000).reply_bytes(1_000_000);
        let server = HttpServer::new(LabServer::new(())).layer(Roles).limits(limits).opt_in_tools(opts_in);
        tokio::spawn(server.serve(listener, std::future::pending()));
        Self(url, reqwest::Client::new())
    }

    async fn post(&self, headers: Headers<'_>, body: &str) -> (u16, Value) {
        let request = headers.iter().fold(self.1.post(&self.0), |request, (name, value)| request.header(*name, *value));
        let response = soon(request.body(body.to_owned()).send()).await.unwrap();
        (response.status().as_u16(), soon(response.json()).await.unwrap_or_default())
    }

    async fn names(&self, headers: Headers<'_>) -> Vec<Value> {
        let (_, listed) = self.post(headers, &request("tools/list", "{}")).await;
        listed["result"]["tools"].as_array().unwrap().iter().map(|tool| tool["name"].clone()).collect()
    }
}

fn request(method: &str, params: &str) -> String {
    format!(r#"{{"jsonrpc":"2.0","id":7,"method":"{method}","params":{params}}}"#)
}

fn call(name: &str, arguments: &str) -> String {
    request("tools/call", &format!(r#"{{"name":"{name}","arguments":{arguments}}}"#))
}

#[tokio::test]
async fn arguments_and_replies_fit_plain_schemas() {
    let client = Client::start(true).await;
    let list = Catalogue::new(&[&LAB_SERVICE]).unwrap().tool_list().unwrap();
    assert_eq!(client.post(&[], &request("tools/list", "{}")).await.1["result"], list);
    for unwanted in ["uint", r#""type":["#, "$defs/Shape"] {
        assert!(!list.to_string().contains(unwanted), "{unwanted} in {list}");
    }
    let tree = r#"{"size":null,"shape":"Flat","children":[{"size":1,"shape":{"Round":2},"children":[]}]}"#;
    let cases = [
        (tree, tree),
        (r#"{"value":{"Round":18446744073709551617}}"#, r#"{"result":{"Round":18446744073709551617}}"#),
        (r#"{"bytes":2}"#, r#"{"result":"xx"}"#),
        ("{}", r#"{"result":null}"#),
    ];
    for (place, (arguments, expected)) in cases.into_iter().enumerate() {
        let tool = &list["tools"][place];
        let parsed = |text| serde_json::from_str::<Value>(text).unwrap();
        let (_, reply) = client.post(&[], &call(tool["name"].as_str().unwrap(), arguments)).await;
        let content = json!([{ "type": "text", "text": expected }]);
        assert_eq!(reply["result"], json!({ "structuredContent": parsed(expected), "content": content }));
        assert_eq!(check(&tool["inputSchema"], &parsed(arguments)).unwrap(), []);
        assert_eq!(check(&tool["outputSchema"], &parsed(expected)).unwrap(), []);
        assert_eq!(tool["annotations"]["readOnlyHint"], place < 2);
    }
    let wrong = serde_json::from_str(&tree.replace(":1,", ":-1,")).unwrap();
    assert_ne!(check(&list["tools"][0]["inputSchema"], &wrong).unwrap(), []);
}

#[tokio::test]
async fn callers_see_what_they_may_call_and_learn_whether_it_ran() {
    let client = Client::start(false).await;
    let reader = &[("role", "reader")][..];
    assert_eq!(client.names(&[]).await, ["lab_tree", "lab_shape", "lab_fill"]);
    assert_eq!(client.names(reader).await, ["lab_tree", "lab_shape"]);
    for (headers, body, begin, outcome) in [
        (reader, call("lab_fill", r#"{"bytes":1}"#), "permission_denied: readers only read", "had no effect"),
        (&[], call("lab_fill", "{}"), "invalid_argument", "had no effect"),
        (&[], call("lab_shape", r#"{"shape":"Flat"}"#), "invalid_argument", "expected one `value`"),
        (&[], call("lab_fill", r#"{"bytes":600000}"#), "resource_exhausted", "may have run"),
    ] {
        let (status, reply) = client.post(headers, &body).await;
        let text = reply["result"]["content"][0]["text"].as_str().unwrap();
        assert!(status == 200 && reply["result"]["isError"] == true, "{reply}");
        assert!(text.starts_with(begin) && text.contains(outcome), "{text}");
    }
}

#[tokio::test]
async fn requests_get_the_errors_of_the_protocol() {
    let meta = json!({
        "io.modelcontextprotocol/protocolVersion": "2026-07-28",
        "io.modelcontextprotocol/clientCapabilities": {},
    });
    let stateless = |method| request(method, &json!({ "name": "lab_tree", "_meta": meta }).to_string());
    let revision = ("mcp-protocol-version", "2026-07-28");
    let method = ("mcp-method", "tools/call");
    let cases: &[(Headers<'_>, &str, u16, i64)] = &[
        (&[revision, method, ("mcp-name", "=?base64?bGFiX3RyZWU=?=")], &stateless("tools/call"), 200, 0),
        (&[revision, method], &stateless("tools/call"), 400, -32020),
        (&[revision, ("mcp-method", "ping")], &stateless("ping"), 404, -32601),
        (&[revision], &request("tools/list", "{}"), 400, -32602),
        (&[("mcp-name", "lab_fill"), ("mcp-name", "lab_tree")], &call("lab_fill", "{}"), 400, -32020),
        (&[("mcp-protocol-version", "1999")], &request("ping", "{}"), 400, -32022),
        (&[("origin", "https://example.com")], &request("ping", "{}"), 403, -32600),
        (&[("role", "stranger")], &request("tools/list", "{}"), 401, -32600),
        (&[("role", "stranger")], &call("lab_tree", "{}"), 401, -32600),
        (&[], &request("ping", "null"), 200, 0),
        (&[], r#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#, 202, 0),
        (&[], r#"[{"jsonrpc":"2.0","method":"notifications/initialized"}]"#, 202, 0),
        (&[], "[]", 400, -32600),
        (&[], "[{", 400, -32700),
        (&[], &format!("[{}]", vec![request("ping", "{}"); 65].join(",")), 400, -32600),
        (&[("mcp-protocol-version", "2025-06-18")], &format!("[{}]", request("ping", "{}")), 400, -32600),
        (&[("role", "stranger")], &format!("[{}]", request("tools/list", "{}")), 401, -32600),
        (&[], "{", 400, -32700),
        (&[], r#"["2.0",1,"ping"]"#, 400, -32600),
        (&[], r#"{"jsonrpc":"2.0","id":null,"method":"ping"}"#, 400, -32600),
        (&[], &request("tools/call", "[]"), 400, -32602),
        (&[], &request("lab.unmarked", "{}"), 200, -32601),
        (&[], &call("lab_unmarked", "{}"), 200, -32602),
        (&[], &call("lab_spare", "{}"), 200, -32602),
        (&[], &call("lab_fill", "1"), 200, -32602),
        (&[], &" ".repeat(20_000), 413, -32600),
    ];
    let client = Client::start(false).await;
    for (headers, body, status, code) in cases {
        let (found, reply) = client.post(headers, body).await;
        assert_eq!((found, reply["error"]["code"].as_i64().unwrap_or(0)), (*status, *code), "{body}: {reply}");
    }
}

#[tokio::test]
async fn a_malformed_timeout_fails_each_request_under_its_id_and_no_notification() {
    let client = Client::start(false).await;
    let headers = [("connect-timeout-ms", "soon")];
    let ping = request("ping", "{}");
    let (_, single) = client.post(&headers, &ping).await;
    assert_eq!(single["id"], 7);
    assert!(single["error"]["message"].as_str().unwrap().contains("connect-timeout-ms"), "{single}");
    let (_, batch) = client.post(&headers, &format!("[{ping}]")).await;
    assert_eq!(batch, json!([single]));
    let (status, _) = client.post(&headers, r#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#).await;
    assert_eq!(status, 202);
}

#[tokio::test]
async fn a_client_of_the_oldest_revision_connects_and_sends_a_batch() {
    let client = Client::start(false).await;
    let (_, reply) = client.post(&[], &request("initialize", r#"{"protocolVersion":"2025-03-26"}"#)).await;
    assert_eq!(reply["result"]["protocolVersion"], "2025-03-26");
    let notification = r#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#;
    let batch = format!("[{notification},{},{}]", call("lab_fill", r#"{"bytes":"2"}"#), call("lab_none", "{}"));
    let (status, replies) = client.post(&[("mcp-protocol-version", "2025-03-26")], &batch).await;
    assert_eq!((status, replies.as_array().unwrap().len()), (200, 2));
    assert_eq!(replies[0]["result"]["structuredContent"]["result"], "xx");
    assert_eq!(replies[1]["error"]["code"], -32602);
}

mod marked {
    #[traitwire::service]
    pub(super) trait Plain: Send + Sync {
        /// Does nothing.
        #[rpc(tool)]
        async fn lab_fill(&self) -> traitwire::RpcResult<()>;
    }
}

#[traitwire::service]
trait Plain: Send + Sync {
    async fn lab_fill(&self) -> RpcResult<()>;
}

#[test]
fn names_cannot_clash_and_removing_a_tool_is_a_break() {
    let clash = Catalogue::new(&[&LAB_SERVICE, &marked::PLAIN_SERVICE]).unwrap_err().to_string();
    assert!(clash.contains("would both be the tool `lab_fill`"), "{clash}");
    let [with, without] = [&marked::PLAIN_SERVICE, &PLAIN_SERVICE].map(|it| Catalogue::new(&[it]).unwrap());
    assert_eq!([&with, &without].map(|it| it.html().contains(">tool lab_fill<")), [true, false]);
    assert_eq!([&with, &without].map(|it| it.files().iter().any(|(path, _)| path == "tools.json")), [true, false]);
    let [with, without] = [with, without].map(|it| Contract::from_json(&it.contract()).unwrap());
    let found = |old, new| compare(old, new, &History::default()).iter().map(|it| it.severity).collect::<Vec<_>>();
    assert_eq!([found(&with, &without), found(&without, &with)], [[Severity::Error], [Severity::Note]]);
}
