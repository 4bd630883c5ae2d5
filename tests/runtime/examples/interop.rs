//! gRPC's interoperability tests, as a trait that matches their `.proto` files. `.ci/grpc` runs both sides.
//!
//! Without arguments, this is the server, and prints its URL. With a URL and the names of cases, it is the client.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use traitwire::grpc::{ReplyMetadata, encode_binary};
use traitwire::http::{HeaderName, HeaderValue};
use traitwire::{Base64, CallContext, CallOptions, Code, RpcError, RpcResult, RpcStream, stream};

const INITIAL: HeaderName = HeaderName::from_static("x-grpc-test-echo-initial");
const TRAILING: HeaderName = HeaderName::from_static("x-grpc-test-echo-trailing-bin");

/// The sizes of the requests and of the replies in streams.
const SIZES: [(usize, i32); 4] = [(27_182, 31_415), (8, 9), (1_828, 2_653), (45_904, 58_979)];

#[traitwire::service(grpc = "grpc.testing")]
trait TestService: Send + Sync {
    async fn empty_call(&self) -> RpcResult<()>;
    async fn unary_call(
        &self,
        #[rpc(field = 2)] size: i32,
        #[rpc(field = 3)] payload: Option<Payload>,
        #[rpc(field = 7)] status: Option<Status>,
    ) -> RpcResult<Carrier>;
    async fn streaming_output_call(&self, wishes: Wishes) -> RpcResult<RpcStream<Carrier>>;
    async fn streaming_input_call(&self, requests: RpcStream<Carrier>) -> RpcResult<i32>;
    async fn full_duplex_call(&self, wishes: RpcStream<Wishes>) -> RpcResult<RpcStream<Carrier>>;
}

/// No server has these two.
#[traitwire::service(grpc = "grpc.testing.TestService")]
trait MissingMethod: Send + Sync {
    async fn unimplemented_call(&self) -> RpcResult<()>;
}

#[traitwire::service(grpc = "grpc.testing")]
trait UnimplementedService: Send + Sync {
    async fn unimplemented_call(&self) -> RpcResult<()>;
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Payload {
    #[schemars(extend("x-field" = 2))]
    body: Base64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Carrier {
    #[schemars(extend("x-field" = 1))]
    payload: Payload,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Status {
    #[schemars(extend("x-field" = 1))]
    code: i32,
    #[schemars(extend("x-field" = 2))]
    message: String,
}

/// The sizes of the replies that a caller asks for, or the error.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Wishes {
    #[schemars(extend("x-field" = 2))]
    sizes: Vec<(i32,)>,
    #[schemars(extend("x-field" = 3))]
    payload: Option<Payload>,
    #[schemars(extend("x-field" = 7))]
    status: Option<Status>,
}

fn zeros(size: usize) -> Payload {
    Payload { body: vec![0; size].into() }
}

/// A reply of this size, unless the caller asks for an error. The cases only ask for the code 2.
fn reply(size: i32, status: Option<&Status>) -> RpcResult<Carrier> {
    match status.filter(|status| status.code != 0) {
        Some(status) => Err(RpcError::new(Code::Unknown, &status.message)),
        None => Ok(Carrier { payload: zeros(size.clamp(0, 1 << 20) as usize) }),
    }
}

fn replies(Wishes { sizes, status, .. }: Wishes) -> RpcStream<Carrier> {
    futures_util::stream::iter(sizes).map(move |(size,)| reply(size, status.as_ref())).boxed()
}

fn echo_metadata() {
    let Some(context) = CallContext::current() else { return };
    context.headers.get(INITIAL).inspect(|value| context.add_reply_header(INITIAL, (*value).clone()));
    context.headers.get(TRAILING).inspect(|value| context.add_reply_trailer(TRAILING, (*value).clone()));
}

struct Tested;

#[traitwire::service]
impl TestService for Tested {
    async fn empty_call(&self) -> RpcResult<()> {
        Ok(())
    }

    async fn unary_call(&self, size: i32, _: Option<Payload>, status: Option<Status>) -> RpcResult<Carrier> {
        echo_metadata();
        reply(size, status.as_ref())
    }

    async fn streaming_output_call(&self, wishes: Wishes) -> RpcResult<RpcStream<Carrier>> {
        Ok(replies(wishes))
    }

    async fn streaming_input_call(&self, requests: RpcStream<Carrier>) -> RpcResult<i32> {
        requests.try_fold(0, async |sum: i32, it| Ok(sum.saturating_add(it.payload.body.len() as i32))).await
    }

    async fn full_duplex_call(&self, wishes: RpcStream<Wishes>) -> RpcResult<RpcStream<Carrier>> {
        echo_metadata();
        Ok(wishes.map_ok(replies).try_flatten().boxed())
    }
}

fn wish((size, wanted): (usize, i32), status: Option<Status>) -> Wishes {
    Wishes { sizes: vec![(wanted,)], payload: Some(zeros(size)), status }
}

fn channel<T: Send + 'static>() -> (mpsc::Sender<RpcResult<T>>, RpcStream<T>) {
    let (sender, mut receiver) = mpsc::channel(1);
    (sender, futures_util::stream::poll_fn(move |context| receiver.poll_recv(context)).boxed())
}

async fn sizes(replies: RpcStream<Carrier>) -> RpcResult<Vec<i32>> {
    replies.map_ok(|reply| reply.payload.body.len() as i32).try_collect().await
}

fn code<T>(result: RpcResult<T>) -> Option<Code> {
    result.err().map(|error| error.code())
}

async fn custom_metadata(stub: &TestServiceStub) -> RpcResult<()> {
    let initial = HeaderValue::from_static("initial value");
    let trailing = encode_binary(&[0xab; 3]);
    let options = CallOptions::new().header(INITIAL, initial.clone()).header(TRAILING, trailing.clone());
    let both = [ReplyMetadata::default(), ReplyMetadata::default()];
    let [unary, duplex] = both.clone().map(|metadata| stub.with(options.clone().extension(metadata)));
    unary.unary_call(314_159, Some(zeros(271_828)), None).await?;
    sizes(duplex.full_duplex_call(stream::iter([wish((271_828, 314_159), None)])).await?).await?;
    for metadata in both {
        assert_eq!([&metadata.headers()[INITIAL], &metadata.trailers()[TRAILING]], [&initial, &trailing]);
    }
    Ok(())
}

/// Runs a case as the client. It panics if the server answers otherwise than the case says.
async fn run(url: &str, case: &str) -> Result<(), Box<dyn std::error::Error>> {
    let stub = TestServiceStub::connect_grpc(url);
    let cancel = RpcError::new(Code::Canceled, "the caller gives up");
    match case {
        "empty_unary" => stub.empty_call().await?,
        "large_unary" => {
            assert_eq!(*stub.unary_call(314_159, Some(zeros(271_828)), None).await?.payload.body, [0; 314_159]);
        }
        "client_streaming" => {
            let requests = stream::iter(SIZES.map(|(size, _)| Carrier { payload: zeros(size) }));
            assert_eq!(stub.streaming_input_call(requests).await?, 74_922);
        }
        "server_streaming" => {
            let wishes = Wishes { sizes: SIZES.map(|(_, size)| (size,)).into(), payload: None, status: None };
            assert_eq!(sizes(stub.streaming_output_call(wishes).await?).await?, SIZES.map(|(_, size)| size));
        }
        "ping_pong" | "cancel_after_first_response" => {
            let (sender, wishes) = channel();
            let cancels = case != "ping_pong";
            let mut replies = stub.full_duplex_call(wishes).await?;
            for sizes in &SIZES[..if cancels { 1 } else { 4 }] {
                sender.send(Ok(wish(*sizes, None))).await?;
                assert_eq!(replies.try_next().await?.map(|reply| reply.payload.body.len() as i32), Some(sizes.1));
            }
            if cancels {
                sender.send(Err(cancel)).await?;
            }
            drop(sender);
            assert_eq!(
                sizes(replies).await.map_err(|it| it.code()),
                if cancels { Err(Code::Canceled) } else { Ok(vec![]) }
            );
        }
        "empty_stream" => assert!(sizes(stub.full_duplex_call(stream::iter([])).await?).await?.is_empty()),
        "timeout_on_sleeping_server" => {
            let hasty = stub.with(CallOptions::new().header("grpc-timeout".parse()?, HeaderValue::from_static("1m")));
            let (sender, wishes) = channel();
            sender.send(Ok(Wishes { sizes: Vec::new(), payload: Some(zeros(27_182)), status: None })).await?;
            assert_eq!(code(sizes(hasty.full_duplex_call(wishes).await?).await), Some(Code::DeadlineExceeded));
        }
        "cancel_after_begin" => {
            let requests = futures_util::stream::iter([Err(cancel)]).boxed();
            assert_eq!(code(stub.streaming_input_call(requests).await), Some(Code::Canceled));
        }
        "unimplemented_method" => {
            assert_eq!(
                code(MissingMethodStub::connect_grpc(url).unimplemented_call().await),
                Some(Code::Unimplemented)
            );
        }
        "unimplemented_service" => {
            let called = UnimplementedServiceStub::connect_grpc(url).unimplemented_call().await;
            assert_eq!(code(called), Some(Code::Unimplemented));
        }
        "status_code_and_message" => {
            let status = || Some(Status { code: 2, message: "test status message".to_owned() });
            let replies = stub.full_duplex_call(stream::iter([wish((1, 1), status())])).await?;
            for error in [stub.unary_call(1, None, status()).await.err(), sizes(replies).await.err()] {
                assert_eq!(
                    error.as_ref().map(|it| (it.code(), it.message())),
                    Some((Code::Unknown, "test status message"))
                );
            }
        }
        "custom_metadata" => custom_metadata(&stub).await?,
        _ => return Err(format!("there is no case {case}").into()),
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let Some(url) = arguments.next() else {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        println!("http://{}", listener.local_addr()?);
        return Ok(traitwire::serve(listener, TestServiceServer::new(Tested), std::future::pending()).await?);
    };
    for case in arguments {
        tokio::time::timeout(Duration::from_secs(60), run(&url, &case)).await??;
        println!("{case}: ok");
    }
    Ok(())
}
