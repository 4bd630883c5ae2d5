//! FROZEN: never edit. Services that speak gRPC, their bytes on the wire, and the mocks of streams from callers.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::grpc::{ReplyMetadata, decode_binary, encode_binary};
use traitwire::http::HeaderName;
use traitwire::stream::{self, StreamExt};
use traitwire::{CallContext, CallOptions, RpcError, RpcResult, RpcStream, ServiceError, Services};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Parcel {
    #[schemars(extend("x-field" = 2))]
    label: String,
    #[schemars(extend("x-field" = 5, "x-field-type" = "sint64"))]
    offset: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
enum PostError {
    #[rpc(code = "not_found")]
    Lost { days: u32 },
    #[rpc(transparent)]
    Call(RpcError),
}

#[traitwire::service(prefix = "post", grpc = "post.v1.Office")]
trait Post: Send + Sync {
    #[rpc(read_only, grpc = "GetURL")]
    async fn url(&self, #[rpc(field = 7)] host: String, #[rpc(field = 1)] port: u32) -> RpcResult<String>;

    async fn forward(&self, parcel: Parcel) -> Result<Parcel, PostError>;

    async fn count(&self, #[rpc(field = 1)] to: u32) -> RpcResult<RpcStream<u32>>;

    async fn weigh(&self, parcels: RpcStream<Parcel>) -> RpcResult<u64>;

    async fn echo(&self, parcels: RpcStream<Parcel>) -> RpcResult<RpcStream<Parcel>>;
}

const STAMP: HeaderName = HeaderName::from_static("stamp-bin");

struct Office;

#[traitwire::service]
impl Post for Office {
    async fn url(&self, host: String, port: u32) -> RpcResult<String> {
        CallContext::current().unwrap().add_reply_trailer(STAMP, encode_binary(&[0, 255]));
        Ok(format!("{host}:{port}"))
    }

    async fn forward(&self, parcel: Parcel) -> Result<Parcel, PostError> {
        if parcel.label.is_empty() { Err(PostError::Lost { days: 3 }) } else { Ok(parcel) }
    }

    async fn count(&self, to: u32) -> RpcResult<RpcStream<u32>> {
        Ok(stream::iter(1..=to))
    }

    async fn weigh(&self, parcels: RpcStream<Parcel>) -> RpcResult<u64> {
        Ok(parcels.count().await as u64)
    }

    async fn echo(&self, parcels: RpcStream<Parcel>) -> RpcResult<RpcStream<Parcel>> {
        Ok(parcels)
    }
}

#[traitwire::service(prefix = "tally", replicated, grpc = "tally.v1", numbers = "numbers.json")]
trait Tally {
    fn add(&mut self, by: u32, name: String) -> u32;
}

impl Tally for BTreeMap<String, u32> {
    fn add(&mut self, by: u32, name: String) -> u32 {
        *self.entry(name).and_modify(|count| *count += by).or_insert(by)
    }
}

fn parcel(label: &str) -> Parcel {
    Parcel { label: label.to_owned(), offset: -2 }
}

async fn serve() -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let services = Services::new().mount(PostServer::new(Office)).mount(TallyServer::local(BTreeMap::new()));
    tokio::spawn(traitwire::serve(listener, services, std::future::pending()));
    url
}

#[tokio::test]
async fn stubs_make_every_kind_of_call() {
    let url = serve().await;
    let (post, metadata) = (PostStub::connect_grpc(&url), ReplyMetadata::default());
    let called = post.with(CallOptions::new().extension(metadata.clone())).url("a".to_owned(), 80).await;
    assert_eq!(called.unwrap(), "a:80");
    assert_eq!(decode_binary(&metadata.trailers()[STAMP]).unwrap(), [0, 255]);
    assert_eq!(post.forward(parcel("a")).await, Ok(parcel("a")));
    assert_eq!(post.forward(parcel("")).await, Err(PostError::Lost { days: 3 }));
    assert_eq!(post.count(2).await.unwrap().collect::<Vec<_>>().await, [Ok(1), Ok(2)]);
    assert_eq!(post.weigh(stream::iter([parcel("a"), parcel("b")])).await, Ok(2));
    assert_eq!(post.echo(stream::iter([parcel("a")])).await.unwrap().collect::<Vec<_>>().await, [Ok(parcel("a"))]);
    assert_eq!(TallyStub::connect_grpc(&url).add(2, "a".to_owned()).await, Ok(2));
}

#[tokio::test]
async fn paths_and_numbers_are_those_of_the_source() {
    let url = serve().await;
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let calls: [(&str, &[u8], &[u8]); 3] = [
        ("post.v1.Office/GetURL", b"\x08\x50\x3a\x01a", b"\x0a\x04a:80"),
        ("post.v1.Office/Forward", b"\x12\x01a\x28\x03", b"\x12\x01a\x28\x03"),
        ("tally.v1.Tally/Add", b"\x0a\x01a\x18\x07", b"\x08\x07"),
    ];
    for (path, request, reply) in calls {
        let call = http.post(format!("{url}/{path}")).header("content-type", "application/proto").body(request);
        assert_eq!(call.send().await.unwrap().bytes().await.unwrap(), reply, "{path}");
    }
}

#[tokio::test]
async fn a_mock_takes_streams() {
    let mock = PostMock::new().on_weigh(|_parcels: RpcStream<Parcel>| Ok(9)).on_echo(|parcels| Ok(parcels));
    assert_eq!(mock.weigh(stream::iter([])).await, Ok(9));
    assert_eq!(mock.echo(stream::iter([parcel("a")])).await.unwrap().next().await, Some(Ok(parcel("a"))));
}
