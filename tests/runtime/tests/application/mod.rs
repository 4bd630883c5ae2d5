//! Services inside an axum application: its middleware, its routes, and the stubs that call them.

mod middleware;
mod routes;
mod spans;
mod stubs;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::extract::MatchedPath;
use futures_util::future::join_all;
use http::{HeaderValue, header};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use traitwire::{CallContext, HttpServer, HttpService, RpcResult, Services};

use crate::common::soon;

tokio::task_local! {
    static TENANT: &'static str;
}

/// One call, and so many at once that a stub would batch them.
const CONCURRENCIES: [usize; 2] = [1, 32];

#[traitwire::service(prefix = "orders", grpc = "orders.v1")]
trait Orders: Send + Sync {
    /// Places an order, and returns what the handler sees after a wait.
    #[rpc(aliases = ["orders.create"], tool)]
    async fn place(&self, note: String) -> RpcResult<Seen>;
    /// Waits for a permit.
    async fn wait(&self) -> RpcResult<()>;
}

#[traitwire::service(prefix = "public")]
trait Public: Send + Sync {
    #[rpc(read_only)]
    async fn ping(&self) -> RpcResult<()>;
}

#[derive(Debug, Default, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct Seen {
    /// The task-local before the wait, and after it.
    tenants: Vec<String>,
    route: Option<String>,
    /// The name of the current span.
    span: Option<String>,
}

struct Desk {
    /// How many handlers of `Orders` have begun.
    begun: AtomicUsize,
    permits: Semaphore,
    /// Gets the current span of each `wait` that has ended.
    ended: watch::Sender<Vec<Option<String>>>,
}

impl Desk {
    fn new() -> Arc<Self> {
        Arc::new(Self { begun: AtomicUsize::new(0), permits: Semaphore::new(0), ended: watch::Sender::default() })
    }

    fn begun(&self) -> usize {
        self.begun.load(Ordering::SeqCst)
    }

    async fn until_begun(&self, calls: usize) {
        soon(async {
            while self.begun() < calls {
                tokio::task::yield_now().await;
            }
        })
        .await;
    }

    /// Lets this many calls of `wait` end, and returns their spans.
    async fn finish(&self, calls: usize) -> Vec<Option<String>> {
        self.permits.add_permits(calls);
        soon(self.ended.subscribe().wait_for(|ended| ended.len() == calls)).await.unwrap().clone()
    }
}

fn current_span() -> Option<String> {
    tracing::Span::current().metadata().map(|span| span.name().to_owned())
}

#[traitwire::service]
impl Orders for Desk {
    async fn place(&self, _note: String) -> RpcResult<Seen> {
        self.begun.fetch_add(1, Ordering::SeqCst);
        let before = TENANT.try_with(ToString::to_string);
        // Longer than a batch waits for its first reply, so that one would move to a task of its own.
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        let after = TENANT.try_with(ToString::to_string);
        CallContext::current().unwrap().add_reply_header(header::SET_COOKIE, HeaderValue::from_static("basket=1"));
        Ok(Seen {
            tenants: before.into_iter().chain(after).collect(),
            route: CallContext::extension::<MatchedPath>().map(|path| path.as_str().to_owned()),
            span: current_span(),
        })
    }

    async fn wait(&self) -> RpcResult<()> {
        self.begun.fetch_add(1, Ordering::SeqCst);
        self.permits.acquire().await.unwrap().forget();
        self.ended.send_modify(|ended| ended.push(current_span()));
        Ok(())
    }
}

fn server(desk: &Arc<Desk>) -> HttpServer {
    let public = PublicMock::new().on_ping(|| Ok(()));
    HttpServer::new(Services::new().mount(OrdersServer::new(desk.clone())).mount(PublicServer::new(public)))
}

fn service(desk: &Arc<Desk>) -> HttpService {
    server(desk).into_service()
}

/// An application with the services below `/rpc`, as the guide mounts them.
fn mounted(desk: &Arc<Desk>) -> Router {
    Router::new().route("/", axum::routing::get("Welcome")).nest("/rpc", service(desk).router())
}

/// Serves an application, and returns the URL of `/rpc`.
pub(crate) async fn serve(application: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/rpc", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, application).await });
    url
}

/// Makes this many calls at once.
async fn at_once<F: Future>(calls: usize, call: impl Fn() -> F) -> Vec<F::Output> {
    soon(join_all((0..calls).map(|_| call()))).await
}
