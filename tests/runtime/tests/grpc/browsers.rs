//! What web pages of other origins can do, and which calls cannot be theirs.

use traitwire::http::{HeaderMap, Method};
use traitwire::{Code, Limits, RpcError};

use super::calls::post;
use super::lab::{Running, envelope};

const PAGE: &str = "https://page.example";

#[tokio::test]
async fn an_allowed_page_sends_credentials_and_reads_headers_and_refusals() {
    let check = |headers: &HeaderMap| {
        headers.get("authorization").map(drop).ok_or_else(|| RpcError::new(Code::Unauthenticated, "no token"))
    };
    let [page, null] = [PAGE, "null"].map(|origin| origin.parse().unwrap());
    let server = Running::start_with(|it| it.allow_origin(page).allow_origin(null).check_requests(check)).await;
    let names = "authorization,idempotency-key,idempotency-lifetime";
    for (origin, status) in [(PAGE, 204), ("null", 204), ("https://other.example", 403)] {
        let request = reqwest::Client::new().request(Method::OPTIONS, &server.url).header("origin", origin);
        let request = request.header("access-control-request-method", "POST");
        let response = request.header("access-control-request-headers", names).send().await.unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(response.headers().get("access-control-allow-headers").is_some_and(|it| it == names), status == 204);
        assert_eq!(response.headers().contains_key("access-control-allow-credentials"), origin == PAGE);
    }
    for (path, token, status, exposed) in [
        ("echo", "authorization", 200, "x-note"),
        ("lab.v1.Lab/Echo", "authorization", 200, "trailer-x-last"),
        ("echo", "x-none", 401, "content-type"),
        ("lab.v1.Lab/Echo", "x-none", 401, "content-type"),
    ] {
        let response = post(&server, path, &[("origin", PAGE), (token, "t"), ("x-note", "7")], r#"{"text":""}"#).await;
        let value = |name: &str| response.headers()[format!("access-control-{name}")].to_str().unwrap();
        assert_eq!(
            (response.status().as_u16(), value("allow-origin"), value("allow-credentials")),
            (status, PAGE, "true")
        );
        assert!(value("expose-headers").split(", ").any(|name| name == exposed), "{path}");
    }
}

#[tokio::test]
async fn only_native_calls_without_a_trace_of_a_browser_have_any_host_and_origin() {
    let server = Running::start(Limits::default()).await;
    let mut raw = server.connect().await;
    let host = ("host", "upstream");
    let cases: [(&[_], _); 8] = [
        (&[host], "0"),
        (&[("origin", "billing")], "0"),
        (&[host, ("origin", "http://upstream")], "7"),
        (&[host, ("referer", "http://upstream/")], "7"),
        (&[host, ("sec-fetch-site", "same-origin")], "7"),
        (&[("origin", "null")], "7"),
        (&[("origin", "billing"), ("origin", PAGE)], "7"),
        (&[("origin", PAGE), ("te", "trailers")], "7"),
    ];
    for (headers, status) in cases {
        assert_eq!(raw.call("Echo", headers, envelope(0, b"")).await.fields["grpc-status"], status, "{headers:?}");
    }
    let web =
        post(&server, "lab.v1.Lab/Echo", &[host, ("content-type", "application/grpc-web")], envelope(0, b"")).await;
    assert!(web.text().await.unwrap().contains("grpc-status:7"));
}
