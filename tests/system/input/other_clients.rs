//! What the clients of other projects send, and rely on.

use reqwest::{Client, RequestBuilder};

use crate::common::machines::Machines;
use crate::common::process::ServerProcess;
use crate::common::wait::soon;

/// The status, a header and the body of a response.
async fn answer(request: RequestBuilder, header: &str) -> (u16, String, String) {
    let response = soon(request.send()).await.unwrap();
    let value = response.headers().get(header).map(|value| value.to_str().unwrap().to_owned()).unwrap_or_default();
    (response.status().as_u16(), value, soon(response.text()).await.unwrap())
}

#[tokio::test]
async fn an_event_source_tries_again_at_a_node_that_is_unavailable() {
    let mut machines = Machines::new(3).await;
    let peers = machines.peers(1..=3);
    machines.start_with_peers(1, &peers, &[]).await;
    let watch = || Client::new().get(format!("{}/watch?message=%7B%7D", machines.url(1)));
    let (status, connection, body) = answer(watch().header("accept", "text/event-stream"), "connection").await;
    assert_eq!((status, connection.as_str()), (200, "close"));
    assert!(body.starts_with("event:end\ndata:{\"error\":{\"code\":\"unavailable\""), "{body}");
    assert_eq!(answer(watch(), "connection").await.0, 503);
}

#[tokio::test]
async fn headers_mean_what_their_standards_say() {
    let server = ServerProcess::start(["--memory"]).await;
    let http = Client::new();
    let url = server.url();
    let call = r#"{"jsonrpc":"2.0","method":"get","params":{"key":"k"},"id":1}"#;
    let post = |kind: &str| http.post(url).header("content-type", kind).body(call);
    assert!(answer(post("application/json-rpc"), "").await.2.contains("NoKey"));
    let (status, connection, _) = answer(post("application/proto"), "connection").await;
    assert_eq!((status, connection.as_str()), (415, "close"));

    for (accepted, expected) in [
        ("application/openmetrics-text;q=0", "text/plain"),
        ("application/openmetrics-text;q=0.3, text/plain;q=0.5", "text/plain"),
        ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;q=0.2", "application/openmetrics-text"),
    ] {
        let kind = answer(http.get(format!("{url}/metrics")).header("accept", accepted), "content-type").await.1;
        assert!(kind.starts_with(expected), "{accepted}: {kind}");
    }
    for (connection, key) in [("upgrade", "short"), ("keep-alive", "AAAAAAAAAAAAAAAAAAAAAA==")] {
        let request = http.get(url).header("upgrade", "websocket").header("sec-websocket-version", "13");
        let request = request.header("connection", connection).header("sec-websocket-key", key);
        assert_eq!(answer(request, "").await.0, 400, "{connection} {key}");
    }
}
