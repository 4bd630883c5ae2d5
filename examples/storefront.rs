//! Services inside an axum application, with its state, its login and tower-http's layers. One service calls another.
//! `cargo run --example storefront`, then:
//!
//! ```text
//! curl --cookie-jar cookies http://127.0.0.1:7303/login -d ada
//! curl --cookie cookies http://127.0.0.1:7303/rpc/orders.place -d '{"article": "tea"}'
//! ```

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tower_http::cors::{AllowHeaders, CorsLayer};
use tower_http::timeout::TimeoutLayer;
use tower_http::trace::TraceLayer;
use traitwire::{CallContext, Code, HttpServer, HttpService, OrInternal, RpcError, RpcResult, ServiceError};

/// The origin of the web pages that may call the application.
const FRONT_END: &str = "http://localhost:5173";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Each session and each order keeps the name of its user.
const NAME_BYTES_MAX: usize = 200;

/// The orders of the user who is signed in.
#[traitwire::service(prefix = "orders")]
trait Orders: Send + Sync {
    /// Orders an article, mails a receipt, and returns the number of the order.
    async fn place(&self, article: String) -> Result<usize, OrderError>;

    /// Lists the articles that the user has ordered.
    #[rpc(read_only)]
    async fn mine(&self) -> RpcResult<Vec<String>>;
}

/// Why an order has failed.
#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError, thiserror::Error)]
enum OrderError {
    #[error("the shop does not sell `{article}`")]
    #[rpc(code = "not_found", not_executed)]
    UnknownArticle { article: String },
    #[error("the order cannot be stored")]
    #[rpc(code = "internal", hidden)]
    #[serde(skip)]
    Database(#[from] DatabaseError),
    #[error(transparent)]
    #[rpc(transparent)]
    #[serde(skip)]
    Call(#[from] RpcError),
}

/// A service of another team, in another process.
#[traitwire::service(prefix = "mail")]
trait Mail: Send + Sync {
    /// Sends a mail.
    async fn send(&self, to: String, text: String) -> RpcResult<()>;
}

/// What the routes, the middleware and the services share.
#[derive(Clone)]
struct AppState {
    database: Arc<Database>,
    mail: MailStub,
}

#[derive(Clone)]
struct User {
    name: String,
}

#[traitwire::service]
impl Orders for AppState {
    async fn place(&self, article: String) -> Result<usize, OrderError> {
        let user = current_user()?;
        if !["tea", "coffee"].contains(&article.as_str()) {
            return Err(OrderError::UnknownArticle { article });
        }
        let number = self.database.insert_order(&user.name, &article)?;
        self.mail.send(user.name, format!("Thank you for order {number}.")).await?;
        Ok(number)
    }

    async fn mine(&self) -> RpcResult<Vec<String>> {
        let user = current_user()?;
        self.database.orders_of(&user.name).context("the orders cannot be listed").or_internal()
    }
}

fn current_user() -> RpcResult<User> {
    CallContext::extension().ok_or_else(|| RpcError::internal("this route is outside the login"))
}

async fn require_login(State(state): State<AppState>, mut request: Request, next: Next) -> RpcResult<Response> {
    let user = session_token(&request).and_then(|token| state.database.user_of(token));
    let user = user.ok_or_else(|| RpcError::new(Code::Unauthenticated, "sign in first"))?;
    request.extensions_mut().insert(user);
    Ok(next.run(request).await)
}

fn session_token(request: &Request) -> Option<&str> {
    let cookies = request.headers().get(header::COOKIE)?.to_str().ok()?;
    cookies.split("; ").find_map(|cookie| cookie.strip_prefix("session="))
}

/// Signs anybody in by name. A real application checks a password, and takes the token from a secure generator.
async fn log_in(State(state): State<AppState>, name: String) -> RpcResult<impl IntoResponse> {
    if name.len() > NAME_BYTES_MAX {
        return Err(RpcError::invalid_argument(format!("a name has at most {NAME_BYTES_MAX} bytes")));
    }
    let token = state.database.open_session(User { name });
    Ok([(header::SET_COOKIE, format!("session={token}; HttpOnly; SameSite=Lax"))])
}

fn application(state: AppState) -> anyhow::Result<(Router, HttpService)> {
    let rpc = HttpServer::new(OrdersServer::new(state.clone())).allow_origin(FRONT_END.parse()?).into_service();
    let cors = CorsLayer::new()
        .allow_origin(HeaderValue::from_static(FRONT_END))
        .allow_headers(AllowHeaders::mirror_request())
        .allow_credentials(true);
    let router = Router::new()
        .nest("/rpc", rpc.router())
        .route_layer(from_fn_with_state(state.clone(), require_login))
        .route("/login", post(log_in))
        .layer(TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, REQUEST_TIMEOUT))
        .layer(cors)
        .layer(TraceLayer::new_for_http())
        .with_state(state);
    Ok((router, rpc))
}

async fn serve(
    state: AppState,
    listener: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> anyhow::Result<()> {
    let (router, rpc) = application(state)?;
    let shutdown = async move {
        stop.await;
        rpc.shutdown().await;
    };
    Ok(axum::serve(listener, router).with_graceful_shutdown(shutdown).await?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_env_filter("info,tower_http=debug").init();
    let mail_listener = TcpListener::bind("127.0.0.1:0").await?;
    let mail = MailStub::connect(format!("http://{}", mail_listener.local_addr()?));
    tokio::spawn(traitwire::serve(mail_listener, MailServer::new(LoggedMail), std::future::pending()));

    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7303".to_owned());
    let listener = TcpListener::bind(address).await?;
    println!("http://{}", listener.local_addr()?);
    let ctrl_c = async {
        tokio::signal::ctrl_c().await.ok();
    };
    serve(AppState { database: Arc::default(), mail }, listener, ctrl_c).await
}

/// Stands for the other team's server.
struct LoggedMail;

#[traitwire::service]
impl Mail for LoggedMail {
    async fn send(&self, to: String, text: String) -> RpcResult<()> {
        tracing::info!(?to, ?text, "a mail is sent");
        Ok(())
    }
}

/// Stands for a pool of connections to a database.
#[derive(Default)]
struct Database {
    users_by_token: Mutex<HashMap<String, User>>,
    /// The name of the user, and the article.
    orders: Mutex<Vec<(String, String)>>,
}

#[derive(Debug, thiserror::Error)]
#[error("the table `orders` is damaged")]
struct DatabaseError;

impl Database {
    fn open_session(&self, user: User) -> String {
        let token = format!("{:032x}", fastrand::u128(..));
        self.users_by_token.lock().expect("no holder panics").insert(token.clone(), user);
        token
    }

    fn user_of(&self, token: &str) -> Option<User> {
        self.users_by_token.lock().expect("no holder panics").get(token).cloned()
    }

    /// Returns the number of the new order.
    fn insert_order(&self, name: &str, article: &str) -> Result<usize, DatabaseError> {
        let mut orders = self.orders.lock().map_err(|_| DatabaseError)?;
        orders.push((name.to_owned(), article.to_owned()));
        Ok(orders.len())
    }

    fn orders_of(&self, name: &str) -> Result<Vec<String>, DatabaseError> {
        let orders = self.orders.lock().map_err(|_| DatabaseError)?;
        let own = orders.iter().filter(|(buyer, _)| buyer == name);
        Ok(own.map(|(_, article)| article.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use futures_util::future::join_all;
    use tokio::sync::{Semaphore, mpsc, oneshot};
    use traitwire::{Executed, RpcClient};

    use super::*;

    /// One call, and so many at once that a stub would batch them.
    const CONCURRENCIES: [usize; 2] = [1, 32];

    struct Running {
        url: String,
        database: Arc<Database>,
        stop: oneshot::Sender<()>,
        task: tokio::task::JoinHandle<anyhow::Result<()>>,
    }

    impl Running {
        async fn start(mail: MailStub) -> Self {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}", listener.local_addr().unwrap());
            let state = AppState { database: Arc::default(), mail };
            let database = state.database.clone();
            let (stop, stopped) = oneshot::channel();
            let task = tokio::spawn(serve(state, listener, async { stopped.await.unwrap_or_default() }));
            Self { url, database, stop, task }
        }

        async fn cookie(&self, name: &str) -> HeaderValue {
            let request = reqwest::Client::new().post(format!("{}/login", self.url)).body(name.to_owned());
            let response = request.send().await.unwrap();
            response.headers()[header::SET_COOKIE].to_str().unwrap().split(';').next().unwrap().parse().unwrap()
        }

        async fn orders(&self, name: &str) -> OrdersStub {
            let client = RpcClient::builder(format!("{}/rpc", self.url)).timeout(Duration::from_secs(60));
            OrdersStub::new(client.header(header::COOKIE, self.cookie(name).await).build())
        }

        fn stored(&self) -> usize {
            self.database.orders.lock().unwrap().len()
        }
    }

    fn mail(service: impl Mail + 'static) -> MailStub {
        MailStub::new(RpcClient::in_process(MailServer::new(service)))
    }

    async fn place(orders: &OrdersStub, calls: usize) -> Vec<Result<usize, OrderError>> {
        join_all((0..calls).map(|_| orders.place("tea".to_owned()))).await
    }

    fn failed_call(result: Result<usize, OrderError>) -> RpcError {
        match result {
            Err(OrderError::Call(error)) => error,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn each_call_has_its_own_user_or_is_refused() {
        for calls in CONCURRENCIES {
            let shop = Running::start(mail(LoggedMail)).await;
            for refused in place(&OrdersStub::connect(format!("{}/rpc", shop.url)), calls).await {
                assert_eq!(failed_call(refused), RpcError::new(Code::Unauthenticated, "sign in first"));
            }
            let ada = shop.orders("ada").await;
            let bob = shop.orders("bob").await;
            tokio::join!(place(&ada, calls), place(&bob, calls + 1));
            assert_eq!(ada.mine().await.unwrap().len(), calls);
            assert_eq!(bob.mine().await.unwrap().len(), calls + 1);
            assert!(matches!(ada.place("cake".to_owned()).await, Err(OrderError::UnknownArticle { .. })));
            assert_eq!(shop.stored(), 2 * calls + 1);
        }
    }

    #[tokio::test]
    async fn an_order_without_its_receipt_is_not_reported_as_not_executed() {
        for calls in CONCURRENCIES {
            let shop = Running::start(MailStub::connect("http://127.0.0.1:9")).await;
            for failed in place(&shop.orders("ada").await, calls).await {
                let error = failed_call(failed);
                assert_eq!((error.code(), error.executed()), (Code::Unavailable, Executed::Unknown));
            }
            assert_eq!(shop.stored(), calls);
        }
    }

    #[tokio::test]
    async fn callers_do_not_read_the_errors_of_the_database() {
        let shop = Running::start(mail(LoggedMail)).await;
        let ada = shop.orders("ada").await;
        let damage = || {
            let _held = shop.database.orders.lock();
            std::panic::resume_unwind(Box::new("on purpose"))
        };
        std::panic::catch_unwind(damage).unwrap_err();
        for error in [failed_call(ada.place("tea".to_owned()).await), ada.mine().await.unwrap_err()] {
            assert_eq!(error.code(), Code::Internal);
            assert!(!format!("{error:?}").contains("order"), "{error:?}");
        }
    }

    #[tokio::test]
    async fn only_pages_of_the_front_end_may_call() {
        let shop = Running::start(mail(LoggedMail)).await;
        let cookie = shop.cookie("ada").await;
        let send = async |method, origin| {
            let request = reqwest::Client::new().request(method, format!("{}/rpc/orders.place", shop.url));
            let request = request.header(header::ORIGIN, origin).header(header::COOKIE, &cookie);
            request.header(header::ACCESS_CONTROL_REQUEST_METHOD, "POST").json("tea").send().await.unwrap()
        };
        for calls in CONCURRENCIES {
            for method in [reqwest::Method::OPTIONS, reqwest::Method::POST] {
                for response in join_all((0..calls).map(|_| send(method.clone(), FRONT_END))).await {
                    assert_eq!(response.status(), StatusCode::OK);
                    let allowed = response.headers().get_all(header::ACCESS_CONTROL_ALLOW_ORIGIN);
                    assert_eq!(Vec::from_iter(allowed), [FRONT_END]);
                }
            }
        }
        assert_eq!(send(reqwest::Method::POST, "https://other.example").await.status(), StatusCode::FORBIDDEN);
        assert_eq!(shop.stored(), 33);
    }

    /// Reports each mail, and then waits for a permit to send it.
    struct HeldMail {
        begun: mpsc::UnboundedSender<()>,
        permits: Arc<Semaphore>,
    }

    #[traitwire::service]
    impl Mail for HeldMail {
        async fn send(&self, _to: String, _text: String) -> RpcResult<()> {
            self.begun.send(()).unwrap();
            self.permits.acquire().await.unwrap().forget();
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_stop_refuses_new_calls_and_finishes_the_others() {
        for calls in CONCURRENCIES {
            let (begun, mut mails) = mpsc::unbounded_channel();
            let permits = Arc::new(Semaphore::new(0));
            let shop = Running::start(mail(HeldMail { begun, permits: permits.clone() })).await;
            let ada = shop.orders("ada").await;
            let stop = async {
                for _ in 0..calls {
                    mails.recv().await.unwrap();
                }
                shop.stop.send(()).unwrap();
                while ada.mine().await.is_ok() {}
                assert_eq!(failed_call(ada.place("tea".to_owned()).await).executed(), Executed::No);
                assert!(!shop.task.is_finished());
                permits.add_permits(calls);
            };
            let (placed, ()) = tokio::join!(place(&ada, calls), stop);
            assert!(placed.iter().all(Result::is_ok), "{placed:?}");
            shop.task.await.unwrap().unwrap();
        }
    }
}
