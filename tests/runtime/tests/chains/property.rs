//! Seeded chains of two and three services, with a failure at any point, by every protocol.
//!
//! Each handler has an effect, calls the next service, and passes its error on with `?`. Every caller, the handlers
//! too, repeats a call while its error says "not executed". So a false promise shows twice: as an effect that its
//! caller has ruled out, and as a second effect of one call.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use traitwire::{
    Backoff, Bytes, Call, CoalesceLimits, Code, Executed, HttpServer, Layer, Next, Retry, RpcClient, RpcError,
    RpcResult, RpcStream, ServiceError, Services,
};

use super::DOWN;
use crate::common::soon;
use crate::way::{Arrival, WayServer, over_websocket};

/// How often a caller sends a call that was not executed.
const ATTEMPTS: usize = 2;

/// Codes with which a failure refuses a call. Clients retry the first, and the next three imply "not executed".
const CODES: [Code; 5] =
    [Code::Unavailable, Code::InvalidArgument, Code::Unauthenticated, Code::Unimplemented, Code::ResourceExhausted];

/// Defines an enum with a list of its variants, from which a seed picks.
macro_rules! choices {
    ($(#[$docs:meta])* $name:ident { $($(#[$variant_docs:meta])* $variant:ident,)* }) => {
        $(#[$docs])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
        enum $name { $($(#[$variant_docs])* $variant,)* }

        impl $name {
            const ALL: &[Self] = &[$(Self::$variant),*];
        }
    };
}

choices! {
    Protocol { InProcess, Alone, Batched, WebSocket, Grpc, SeveralServers, Router, WithClientLayer, }
}

choices! {
    /// The kind of method that is called.
    Method {
        Plain,
        Idempotent,
        /// Its error type sends the transparent variant as a plain error.
        Typed,
        /// Its error type sends the transparent variant inside itself.
        Nested,
        /// It fails with an item of its stream.
        Stream,
    }
}

choices! {
    /// Where a call fails.
    Failure {
        Nowhere,
        /// JSON cannot hold the arguments.
        InStub,
        ServerIsDown,
        LayerRefuses,
        /// The handler refuses before its effect.
        HandlerRefuses,
        HandlerFails,
        HandlerPanics,
        /// After the handler, a layer of the server calls a service that is down.
        InLayerAfterHandler,
        /// A layer of the server runs the handler again, which then refuses.
        InSecondRun,
        /// After the reply, a layer of the client calls a service that is down.
        InClientLayer,
    }
}

/// One call of a chain.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
struct Hop {
    protocol: Protocol,
    method: Method,
    failure: Failure,
    /// An index into `CODES`.
    code: u32,
}

/// The arguments of a call.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
struct Request {
    /// The ids of the calls that have led to this one, and its own. Each attempt of a caller is a call.
    calls: Vec<u32>,
    /// This hop, and those after it.
    hops: Vec<Hop>,
    weight: f64,
    is_second_run: bool,
}

impl Hop {
    fn refusal(self) -> RpcError {
        RpcError::new(CODES[self.code as usize], "refused").not_executed()
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum TypedError {
    #[rpc(code = "unavailable", not_executed)]
    Refused,
    #[rpc(transparent)]
    #[serde(skip)]
    Call(RpcError),
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum NestedError {
    #[rpc(transparent)]
    Call(RpcError),
}

#[traitwire::service(prefix = "link", grpc = "link.v1")]
trait Link: Send + Sync {
    async fn plain(&self, request: Request) -> RpcResult<()>;
    #[rpc(idempotent)]
    async fn idempotent(&self, request: Request) -> RpcResult<()>;
    async fn typed(&self, request: Request) -> Result<(), TypedError>;
    async fn nested(&self, request: Request) -> Result<(), NestedError>;
    async fn stream(&self, request: Request) -> RpcResult<RpcStream<u8>>;
}

/// What all services and callers of a run share.
#[derive(Default)]
struct World {
    clients: OnceLock<BTreeMap<Protocol, RpcClient>>,
    /// Every call by its id, with what its caller has learned: `None` for a success.
    calls: Mutex<Vec<(Hop, Option<Executed>)>>,
    /// For each effect, the calls that have led to it.
    effects: Mutex<Vec<Vec<u32>>>,
}

impl World {
    /// What every handler does.
    async fn handle(&self, request: Request) -> RpcResult<()> {
        let hop = request.hops[0];
        if hop.failure == Failure::HandlerRefuses || request.is_second_run {
            return Err(hop.refusal());
        }
        self.effects.lock().unwrap().push(request.calls.clone());
        match hop.failure {
            Failure::HandlerFails => return Err(RpcError::unavailable("the database has gone")),
            Failure::HandlerPanics => std::panic::resume_unwind(Box::new("on purpose")),
            _ => {}
        }
        if request.hops.len() > 1 {
            self.call_with_retries(&request.calls, &request.hops[1..]).await?;
        }
        Ok(())
    }

    async fn call_with_retries(&self, causes: &[u32], hops: &[Hop]) -> RpcResult<()> {
        let mut result = Ok(());
        for _ in 0..ATTEMPTS {
            let id = self.begin(hops[0]);
            let calls = [causes, &[id]].concat();
            let weight = if hops[0].failure == Failure::InStub { f64::NAN } else { 1.0 };
            result = self.call(Request { calls, hops: hops.to_vec(), weight, is_second_run: false }).await;
            let learned = result.as_ref().err().map(RpcError::executed);
            self.calls.lock().unwrap()[id as usize].1 = learned;
            if learned != Some(Executed::No) {
                break;
            }
        }
        result
    }

    /// Returns the id of a new call.
    fn begin(&self, hop: Hop) -> u32 {
        let mut calls = self.calls.lock().unwrap();
        calls.push((hop, None));
        calls.len() as u32 - 1
    }

    async fn call(&self, request: Request) -> RpcResult<()> {
        let hop = request.hops[0];
        let link = match hop.failure {
            Failure::ServerIsDown => LinkStub::new(retrying(RpcClient::builder(DOWN))),
            _ => LinkStub::new(self.clients.get().unwrap()[&hop.protocol].clone()),
        };
        match hop.method {
            Method::Plain => link.plain(request).await,
            Method::Idempotent => link.idempotent(request).await,
            Method::Typed => Ok(link.typed(request).await?),
            Method::Nested => Ok(link.nested(request).await?),
            Method::Stream => link.stream(request).await?.next().await.unwrap().map(drop),
        }
    }
}

struct Service(Arc<World>);

#[traitwire::service]
impl Link for Service {
    async fn plain(&self, request: Request) -> RpcResult<()> {
        self.0.handle(request).await
    }

    async fn idempotent(&self, request: Request) -> RpcResult<()> {
        self.0.handle(request).await
    }

    async fn typed(&self, request: Request) -> Result<(), TypedError> {
        if request.hops[0].failure == Failure::HandlerRefuses {
            return Err(TypedError::Refused);
        }
        Ok(self.0.handle(request).await?)
    }

    async fn nested(&self, request: Request) -> Result<(), NestedError> {
        Ok(self.0.handle(request).await?)
    }

    async fn stream(&self, request: Request) -> RpcResult<RpcStream<u8>> {
        let item = self.0.handle(request).await.map(|()| 1);
        Ok(stream::iter([item]).boxed())
    }
}

/// Fails the calls whose failure is in a layer of the server.
struct ServerFailures;

#[traitwire::async_trait]
impl Layer for ServerFailures {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        let Ok(request) = serde_json::from_slice::<Request>(&call.arguments) else { return next.run(call).await };
        let hop = request.hops[0];
        match hop.failure {
            Failure::LayerRefuses => Err(hop.refusal()),
            Failure::InLayerAfterHandler => audit_after(next.run(call).await).await,
            // The items of a stream pass no layer.
            Failure::InSecondRun if hop.method != Method::Stream => {
                let _ = next.run(call.clone()).await;
                let mut again = call;
                again.arguments = serde_json::to_vec(&Request { is_second_run: true, ..request }).unwrap().into();
                next.run(again).await
            }
            _ => next.run(call).await,
        }
    }
}

struct ClientFailures;

#[traitwire::async_trait]
impl Layer for ClientFailures {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        let request: Request = serde_json::from_slice(&call.arguments).unwrap();
        let reply = next.run(call).await;
        if request.hops[0].failure == Failure::InClientLayer { audit_after(reply).await } else { reply }
    }
}

async fn audit_after(reply: RpcResult<Bytes>) -> RpcResult<Bytes> {
    RpcClient::new(DOWN.to_owned(), 0).try_call::<_, ()>("audit", &()).await?;
    reply
}

/// A client that retries idempotent methods without a pause.
fn retrying(builder: traitwire::RpcClientBuilder) -> RpcClient {
    let at_once = Backoff::new(std::time::Duration::ZERO, std::time::Duration::ZERO);
    builder.retry(Retry { backoff: at_once, ..Retry::default() }).timeout(std::time::Duration::from_secs(60)).build()
}

async fn start() -> Arc<World> {
    let world = Arc::new(World::default());
    let services = || Services::new().mount(LinkServer::new(Service(world.clone()))).mount(WayServer::new(Arrival));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(HttpServer::new(services()).layer(ServerFailures).serve(listener, std::future::pending()));
    let router = HttpServer::new(services()).layer(ServerFailures).into_service().router();
    let router_url = crate::application::serve(axum::Router::new().nest("/rpc", router)).await;

    let clients = BTreeMap::from([
        (Protocol::InProcess, RpcClient::in_process(services())),
        (Protocol::Alone, retrying(RpcClient::builder(&url).coalesce(CoalesceLimits::disabled()))),
        (Protocol::Batched, retrying(RpcClient::builder(&url))),
        (Protocol::WebSocket, over_websocket(&url).await),
        (Protocol::Grpc, LinkStub::connect_grpc(&url).client().clone()),
        (Protocol::SeveralServers, retrying(RpcClient::builder_for_any([&url, DOWN, &url, &url]))),
        (Protocol::Router, retrying(RpcClient::builder(router_url))),
        (Protocol::WithClientLayer, retrying(RpcClient::builder(&url).layer(ClientFailures))),
    ]);
    world.clients.set(clients).unwrap();
    world
}

/// A chain of two or three calls. The last one fails, and now and then one before it does too.
fn chain(random: &mut fastrand::Rng) -> Vec<Hop> {
    let length = random.usize(2..=3);
    let hop = |place: usize| {
        let may_fail = place == length || random.u8(..3) == 0;
        Hop {
            protocol: *random.choice(Protocol::ALL).unwrap(),
            method: *random.choice(Method::ALL).unwrap(),
            failure: if may_fail { *random.choice(Failure::ALL).unwrap() } else { Failure::Nowhere },
            code: random.u32(..CODES.len() as u32),
        }
    };
    (1..=length).map(hop).collect()
}

#[tokio::test]
async fn no_caller_in_a_chain_gets_a_false_promise() {
    /// The chains of a round run at the same time, so that their calls share batches.
    const CHAINS_PER_ROUND: usize = 64;
    let rounds = if std::env::var_os("TRAITWIRE_TEST_DEEP").is_some() { 160 } else { 6 };
    let seed = std::env::var("TRAITWIRE_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = fastrand::Rng::with_seed(seed);
    let world = start().await;
    for _ in 0..rounds {
        let chains: Vec<_> = (0..CHAINS_PER_ROUND).map(|_| chain(&mut random)).collect();
        soon(join_all(chains.iter().map(|hops| world.call_with_retries(&[], hops)))).await;
    }

    let calls = world.calls.lock().unwrap();
    let mut effects_by_call = BTreeMap::new();
    for causes in world.effects.lock().unwrap().iter() {
        let chain: Vec<_> = causes.iter().map(|id| calls[*id as usize]).collect();
        assert!(chain.iter().all(|(_, learned)| *learned != Some(Executed::No)), "seed {seed}: {chain:?}");
        let effects = effects_by_call.entry(*causes.last().unwrap()).or_insert(0);
        *effects += 1;
        let (hop, _) = chain.last().unwrap();
        assert!(*effects == 1 || hop.method == Method::Idempotent, "seed {seed}: it has run twice: {chain:?}");
    }
    // A true promise must arrive, or answering `unknown` to everything would pass.
    for (hop, learned) in calls.iter() {
        let is_refused = matches!(hop.failure, Failure::InStub | Failure::ServerIsDown | Failure::HandlerRefuses);
        assert!(!is_refused || *learned == Some(Executed::No), "seed {seed}: {hop:?} has ended as {learned:?}");
    }
}
