//! A JSON-RPC client written by others calls a server.
use jsonrpsee_core::client::{ClientT, SubscriptionClientT};
use jsonrpsee_core::params::{ArrayParams, BatchRequestBuilder, ObjectParams};
use jsonrpsee_http_client::HttpClient;
use jsonrpsee_ws_client::WsClientBuilder;
use traitwire::stream::{self, RpcStream, StreamExt};
use traitwire::{HttpServer, RpcResult, Services};
use traitwire_kv::kv_single::server::SingleKvServer;
use traitwire_kv::services::kv::{GetReply, PutReply};

#[tokio::test(flavor = "multi_thread")]
async fn jsonrpsee_calls_by_name_by_position_and_in_batches() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(traitwire::serve(listener, SingleKvServer::new(), std::future::pending()));
    calls(&HttpClient::builder().build(url).unwrap()).await;
}

async fn calls(client: &impl ClientT) {
    let mut by_position = ArrayParams::new();
    by_position.insert("k").unwrap();
    by_position.insert("v").unwrap();
    by_position.insert(0).unwrap();
    let put: PutReply = client.request("put", by_position).await.unwrap();
    assert_eq!((put.version, put.err), (1, None));

    let mut by_name = ObjectParams::new();
    by_name.insert("key", "k").unwrap();
    let got: GetReply = client.request("get", by_name.clone()).await.unwrap();
    assert_eq!((got.value.as_str(), got.version), ("v", 1));

    let mut batch = BatchRequestBuilder::new();
    batch.insert("get", by_name.clone()).unwrap();
    batch.insert("nothing", by_name).unwrap();
    let replies = client.batch_request::<GetReply>(batch).await.unwrap();
    assert_eq!((replies.num_successful_calls(), replies.num_failed_calls()), (1, 1));
}

#[traitwire::service]
trait Countdown: Send + Sync {
    /// Counts down to zero, or forever from there.
    #[rpc(read_only)]
    async fn count(&self, from: u32, ends: bool) -> RpcResult<RpcStream<u32>>;
}

struct Rocket;

#[traitwire::service]
impl Countdown for Rocket {
    async fn count(&self, from: u32, ends: bool) -> RpcResult<RpcStream<u32>> {
        Ok(stream::generate(async move |items| {
            for number in (0..=from).rev() {
                items.send(number).await?;
            }
            if ends { Ok(()) } else { std::future::pending().await }
        }))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jsonrpsee_calls_and_subscribes_over_a_websocket() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("ws://{}", listener.local_addr().unwrap());
    let services = Services::new().mount(SingleKvServer::new()).mount(CountdownServer::new(Rocket));
    let limits = traitwire::Limits::default().streams(1);
    tokio::spawn(HttpServer::new(services).limits(limits).serve(listener, std::future::pending()));
    let client = WsClientBuilder::default().build(url).await.unwrap();
    calls(&client).await;

    let subscribe = async |from: u32, ends: bool| {
        let mut params = ObjectParams::new();
        params.insert("from", from).unwrap();
        params.insert("ends", ends).unwrap();
        client.subscribe::<u32, _>("count", params, "rpc.cancel").await
    };
    let numbers: Vec<u32> = subscribe(4, true).await.unwrap().map(Result::unwrap).collect().await;
    assert_eq!(numbers, [4, 3, 2, 1, 0]);

    // Only one stream may be open, so the second one shows that the first has ended.
    let mut endless = subscribe(1, false).await.unwrap();
    assert_eq!(endless.next().await.unwrap().unwrap(), 1);
    let refused = subscribe(0, true).await.err().unwrap();
    assert!(refused.to_string().contains("1 streams are open"), "{refused}");
    endless.unsubscribe().await.unwrap();
    assert_eq!(subscribe(0, true).await.unwrap().count().await, 1);
}
