//! What the caller of a handler sees of the error of another service.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use traitwire::{CallOptions, Code, Executed, RpcClient, RpcError, RpcResult, RpcStream, Server, ServiceError};

use super::DOWN;
use crate::common::soon;

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
enum MailError {
    /// The mailbox is full.
    #[rpc(code = "resource_exhausted", not_executed)]
    Full,
    #[rpc(transparent)]
    Call(RpcError),
}

#[traitwire::service(prefix = "mail")]
trait Mail: Send + Sync {
    async fn send(&self) -> RpcResult<()>;
    async fn send_typed(&self) -> Result<(), MailError>;
    async fn drain(&self) -> RpcResult<RpcStream<u8>>;
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
enum ShopError {
    /// The shop is full.
    #[rpc(code = "resource_exhausted", not_executed)]
    Full,
    #[rpc(transparent)]
    #[serde(skip)]
    Call(RpcError),
}

#[traitwire::service(prefix = "shop")]
trait Shop: Send + Sync {
    async fn checkout(&self) -> RpcResult<()>;
    async fn checkout_nested(&self) -> Result<(), MailError>;
    async fn checkout_by_name(&self) -> Result<(), ShopError>;
}

struct Till(MailStub);

#[traitwire::service]
impl Shop for Till {
    async fn checkout(&self) -> RpcResult<()> {
        self.0.send().await
    }

    async fn checkout_nested(&self) -> Result<(), MailError> {
        self.0.send_typed().await
    }

    async fn checkout_by_name(&self) -> Result<(), ShopError> {
        Ok(self.0.client().try_call("mail.send_typed", &json!({})).await?)
    }
}

fn shop(mail: MailStub) -> ShopStub {
    ShopStub::new(RpcClient::in_process(ShopServer::new(Till(mail))))
}

fn served(mail: MailMock) -> MailStub {
    MailStub::new(RpcClient::in_process(MailServer::new(mail)))
}

#[tokio::test]
async fn the_address_of_another_service_stays_on_the_server() {
    let inner = soon(MailStub::connect(DOWN).send()).await.unwrap_err();
    assert_eq!(inner.executed(), Executed::No);
    assert!(inner.message().contains("127.0.0.1:9"), "{inner}");

    let server = ShopServer::new(Till(MailStub::connect(DOWN)));
    for method in ["shop.checkout", "shop.checkout_nested", "shop.checkout_by_name"] {
        let json = soon(server.dispatch(method, "{}".to_owned())).await;
        let error: Value = serde_json::from_str(&json).unwrap();
        assert_eq!((&error["code"], &error["details"][0]["executed"]), (&json!("unavailable"), &json!("unknown")));
        assert!(!json.contains("127.0.0.1") && !json.contains(r#""executed":"no""#), "{json}");
    }
}

#[tokio::test]
async fn the_answer_of_another_service_keeps_its_code_and_its_message() {
    let mail = MailMock::new().on_send(|| Err(RpcError::invalid_argument("no such mailbox")));
    let error = shop(served(mail)).checkout().await.unwrap_err();
    assert_eq!(error, RpcError::invalid_argument("no such mailbox").maybe_executed());
}

#[tokio::test]
async fn the_typed_error_of_another_method_is_not_taken_for_ones_own() {
    let mail = MailMock::new().on_send_typed(|| Err(MailError::Full));
    let expected = RpcError::new(Code::ResourceExhausted, "The mailbox is full.").maybe_executed();
    assert_eq!(shop(served(mail)).checkout_by_name().await, Err(ShopError::Call(expected)));
}

#[tokio::test]
async fn a_variant_that_is_passed_on_arrives_without_its_promise() {
    let mail = served(MailMock::new().on_send_typed(|| Err(MailError::Full)));
    let promise_of =
        async |client: &RpcClient, method| client.try_call::<_, ()>(method, &json!({})).await.unwrap_err().executed();
    assert_eq!(promise_of(mail.client(), "mail.send_typed").await, Executed::No);
    let shop = shop(mail);
    assert_eq!(promise_of(shop.client(), "shop.checkout_nested").await, Executed::Unknown);
    assert_eq!(shop.checkout_nested().await, Err(MailError::Full));
}

/// The variant may have come from a stub before the stream began.
#[tokio::test]
async fn a_variant_in_a_stream_arrives_without_its_promise() {
    let full = || Err(RpcError::from(MailError::Full));
    let mail = served(MailMock::new().on_drain(move || Ok(Box::pin(futures_util::stream::iter([full()])))));
    let mut items = soon(mail.drain()).await.unwrap();
    let error = soon(futures_util::StreamExt::next(&mut items)).await.unwrap().unwrap_err();
    assert_eq!(error.executed(), Executed::Unknown);
}

#[tokio::test]
async fn a_gateway_keeps_the_promise_if_it_says_so() {
    let mail = MailStub::connect(DOWN).with(CallOptions::new().forwarding());
    // Further options do not undo it.
    let mail = mail.with(CallOptions::new().timeout(std::time::Duration::from_secs(60)));
    assert_eq!(soon(shop(mail).checkout()).await.unwrap_err().executed(), Executed::No);
}

#[tokio::test]
async fn a_reply_of_the_wrong_kind_comes_from_a_method_that_has_run() {
    let mail = MailMock::new().on_send(|| Ok(())).on_drain(|| Ok(Box::pin(futures_util::stream::empty())));
    let server = std::sync::Arc::new(MailServer::new(mail));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let http = RpcClient::new(format!("http://{}", listener.local_addr().unwrap()), 0);
    tokio::spawn(traitwire::serve(listener, server.clone(), std::future::pending()));
    for client in [&http, &RpcClient::in_process(server)] {
        let error = soon(client.stream::<_, u8>("mail.send", &json!({}))).await.err().unwrap();
        assert_eq!(error.executed(), Executed::Unknown, "{error}");
    }
    let error = soon(http.try_call::<_, u8>("mail.drain", &json!({}))).await.unwrap_err();
    assert_eq!(error.executed(), Executed::Unknown, "{error}");
}

#[test]
fn an_error_shows_only_what_a_caller_can_ask_for() {
    let shown = format!("{:?}", RpcError::not_found("no such order"));
    assert_eq!(shown, r#"RpcError { code: NotFound, message: "no such order", executed: Unknown }"#);
}
