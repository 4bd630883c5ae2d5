//! What handlers learn about their callers and tell them besides the reply, whichever way a call arrives; and what a
//! caller can set for a single call.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::common::soon;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Notify;
use traitwire::http::{HeaderName, HeaderValue, header};
use traitwire::{
    Bytes, Call, CallContext, CallOptions, Code, ConnectInfo, Executed, HttpServer, Layer, Next, Retry, RpcClient,
    RpcError, RpcResult, ServiceError,
};

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
enum LendError {
    /// The library has no such book.
    #[rpc(code = "not_found", not_executed)]
    NoBook { title: String },
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[traitwire::service]
trait Library: Send + Sync {
    /// The user that calls, and the address.
    #[rpc(read_only)]
    async fn whoami(&self) -> RpcResult<(Option<String>, Option<String>)>;

    /// Lends a book.
    async fn lend(&self, title: String) -> Result<u32, LendError>;

    /// Counts the attempts, and is unavailable for as long as they are fewer than `after`.
    #[rpc(read_only)]
    async fn busy(&self, after: u32) -> RpcResult<u32>;

    /// The same for a method that may change state.
    async fn order(&self, after: u32) -> RpcResult<u32>;

    /// Ends after a signal.
    #[rpc(timeout = "30s")]
    async fn wait(&self) -> RpcResult<()>;

    /// Fails for a reason that is not for callers.
    async fn read(&self) -> RpcResult<String>;

    /// Finds books.
    #[rpc(read_only)]
    async fn find(
        &self,
        /// What the titles contain.
        #[rpc(name = "q")]
        words: String,
        /// How many at most.
        #[rpc(default = 10)]
        limit: u32,
        #[rpc(default)] exact: bool,
        shelf: Option<u8>,
    ) -> RpcResult<Value>;
}

#[derive(Default)]
struct Books {
    attempts: AtomicU32,
    began: Notify,
    go: Notify,
}

impl Books {
    fn attempt(&self, after: u32) -> RpcResult<u32> {
        match self.attempts.fetch_add(1, Ordering::SeqCst) + 1 {
            attempts if attempts > after => Ok(attempts),
            _ => Err(RpcError::unavailable("come back later")),
        }
    }
}

#[traitwire::service]
impl Library for Books {
    async fn whoami(&self) -> RpcResult<(Option<String>, Option<String>)> {
        let context = CallContext::current().unwrap();
        context.add_reply_header(header::SET_COOKIE, HeaderValue::from_static("a=1"));
        context.add_reply_header(header::SET_COOKIE, HeaderValue::from_static("b=2"));
        context.add_reply_header(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        let address = CallContext::extension().map(|ConnectInfo::<SocketAddr>(address)| address.ip().to_string());
        Ok((CallContext::extension().map(|User(name)| name), address))
    }

    async fn lend(&self, title: String) -> Result<u32, LendError> {
        let context = CallContext::current().unwrap();
        context.add_reply_header(header::RETRY_AFTER, HeaderValue::from_static("60"));
        Err(LendError::NoBook { title })
    }

    async fn busy(&self, after: u32) -> RpcResult<u32> {
        self.attempt(after)
    }

    async fn order(&self, after: u32) -> RpcResult<u32> {
        self.attempt(after)
    }

    async fn wait(&self) -> RpcResult<()> {
        self.began.notify_one();
        self.go.notified().await;
        Ok(())
    }

    async fn read(&self) -> RpcResult<String> {
        Ok(std::fs::read_to_string("/no/such/secret")?)
    }

    async fn find(&self, words: String, limit: u32, exact: bool, shelf: Option<u8>) -> RpcResult<Value> {
        Ok(json!([words, limit, exact, shelf]))
    }
}

#[derive(Clone)]
struct User(String);

/// Takes the token for the name of the user.
struct Authenticate;

#[traitwire::async_trait]
impl Layer for Authenticate {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        let name = call.headers.get(header::AUTHORIZATION).map(|token| token.to_str().unwrap().to_owned());
        if let Some(name) = name {
            call.set_extension(User(name));
        }
        next.run(call).await
    }
}

fn server(books: &Arc<Books>) -> HttpServer {
    HttpServer::new(LibraryServer::new(Arc::clone(books))).layer(Authenticate)
}

/// A server on a port of its own, and its URL.
async fn start(books: &Arc<Books>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(server(books).serve(listener, std::future::pending()));
    url
}

fn as_user(name: &'static str) -> CallOptions {
    CallOptions::new().header(header::AUTHORIZATION, HeaderValue::from_static(name))
}

fn http_client() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

#[tokio::test]
async fn a_layer_passes_the_user_to_the_handler_of_each_call() {
    let library = LibraryStub::connect(start(&Arc::default()).await);
    let ada = library.with(as_user("Ada"));
    let bob = library.with(as_user("Bob"));
    // Enough calls at once that they travel in batches.
    let calls = (0..60).map(|i| {
        let (caller, name) = [(&ada, Some("Ada")), (&bob, Some("Bob")), (&library, None)][i % 3];
        async move { assert_eq!(caller.whoami().await.unwrap(), (name.map(Into::into), Some("127.0.0.1".to_owned()))) }
    });
    soon(futures_util::future::join_all(calls)).await;
}

#[tokio::test]
async fn handlers_add_headers_to_replies_and_to_errors() {
    let url = start(&Arc::default()).await;
    let post = async |path: &str, body: &str| {
        soon(http_client().post(format!("{url}/{path}")).body(body.to_owned()).send()).await.unwrap()
    };
    let reply = post("whoami", "").await;
    let cookies: Vec<_> = reply.headers().get_all(header::SET_COOKIE).iter().collect();
    assert_eq!(cookies, ["a=1", "b=2"]);
    assert_eq!(reply.headers()[header::CONTENT_TYPE], "application/json");
    let single = post("", r#"{"jsonrpc":"2.0","id":1,"method":"whoami"}"#).await;
    assert_eq!(single.headers().get_all(header::SET_COOKIE).iter().collect::<Vec<_>>(), ["a=1", "b=2"]);
    let refused = post("lend", r#""Dune""#).await;
    assert_eq!((refused.status().as_u16(), &refused.headers()[header::RETRY_AFTER]), (404, &"60".parse().unwrap()));
    let batch = post("", r#"[{"jsonrpc":"2.0","id":1,"method":"whoami"}]"#).await;
    assert!(batch.status().is_success() && !batch.headers().contains_key(header::SET_COOKIE));
}

/// The request to the other server has another length and another host, whichever way the call came in.
#[tokio::test]
async fn a_layer_forwards_calls_to_another_server() {
    struct Gateway(RpcClient);

    #[traitwire::async_trait]
    impl Layer for Gateway {
        async fn call(&self, call: Call, _next: Next<'_>) -> RpcResult<Bytes> {
            self.0.forward(call).await
        }
    }

    let behind = start(&Arc::default()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let gateway = HttpServer::new(LibraryServer::new(Books::default())).layer(Gateway(RpcClient::new(behind, 0)));
    tokio::spawn(gateway.allow_host("library.example".parse().unwrap()).serve(listener, std::future::pending()));
    let find = |params: Value| json!({"jsonrpc": "2.0", "id": 1, "method": "find", "params": params});
    let found = json!(["a", 10, false, null]);
    for (path, body, reply) in [
        ("find", json!({"q": "a"}), found.clone()),
        ("", find(json!({"q": "a"})), json!({"jsonrpc": "2.0", "id": 1, "result": found})),
        ("", find(json!(["a"])), json!({"jsonrpc": "2.0", "id": 1, "result": found})),
        ("", json!([find(json!({"q": "a"}))]), json!([{"jsonrpc": "2.0", "id": 1, "result": found}])),
    ] {
        let request = http_client().post(format!("{url}/{path}")).header(header::HOST, "library.example");
        // A page of the gateway, which is not one of the server behind it.
        let request = request.header(header::ORIGIN, "http://library.example").json(&body);
        let response = soon(request.send()).await.unwrap();
        assert_eq!(soon(response.json::<Value>()).await.unwrap(), reply, "{body}");
    }
}

/// An error can be as large as a reply, and says as much when its call is sent alone as in a batch.
#[tokio::test]
async fn large_errors_arrive_whole() {
    let library = LibraryStub::connect(start(&Arc::default()).await);
    let title = "x".repeat(1 << 20);
    assert_eq!(soon(library.lend(title.clone())).await, Err(LendError::NoBook { title }));
}

#[tokio::test]
async fn endpoints_can_share_the_path_of_a_read_only_method() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = server(&Arc::default()).json_endpoint("busy", || "an endpoint").json_endpoint("/version", || 7);
    tokio::spawn(server.serve(listener, std::future::pending()));
    let get = async |path: &str| soon(http_client().get(format!("{url}/{path}")).send()).await.unwrap();
    let text = async |path: &str| soon(get(path).await.text()).await.unwrap();
    assert_eq!(text("busy").await, r#""an endpoint""#);
    assert_eq!(text(r#"busy?message={"after":0}"#).await, "1");
    assert_eq!(text("version").await, "7");
    for (path, takes_get) in [("find", true), ("order", false)] {
        let refused = get(path).await;
        assert_eq!((refused.status().as_u16(), &refused.headers()[header::ALLOW]), (405, &"POST".parse().unwrap()));
        assert_eq!(soon(refused.text()).await.unwrap().contains("?message="), takes_get);
    }
}

#[tokio::test]
async fn a_unix_socket_carries_calls_and_the_identity_of_the_caller() {
    /// Passes the id of the calling process on as the user.
    struct Process;

    #[traitwire::async_trait]
    impl Layer for Process {
        async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
            let ConnectInfo(caller) = call.extensions.get::<ConnectInfo<tokio::net::unix::UCred>>().unwrap();
            call.set_extension(User(caller.pid().unwrap().to_string()));
            next.run(call).await
        }
    }

    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("library.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    tokio::spawn(server(&Arc::default()).layer(Process).serve(listener, std::future::pending()));
    let library = LibraryStub::connect(format!("unix:{}", socket.display()));
    assert_eq!(soon(library.whoami()).await, Ok((Some(std::process::id().to_string()), None)));
}

#[tokio::test]
async fn an_axum_application_embeds_a_server_and_shuts_it_down() {
    let books = Arc::new(Books::default());
    let rpc = server(&books).into_service();
    let application =
        axum::Router::new().nest("/rpc", rpc.router()).layer(axum::Extension(User("the application".to_owned())));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/rpc", listener.local_addr().unwrap());
    let serving = application.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(async move { axum::serve(listener, serving).await });
    let library = LibraryStub::connect(url);
    let who = soon(library.whoami()).await.unwrap();
    assert_eq!(who, (Some("the application".to_owned()), Some("127.0.0.1".to_owned())));

    let waiting = tokio::spawn({
        let library = library.clone();
        async move { library.wait().await }
    });
    let shutdown = async {
        soon(books.began.notified()).await;
        let finishing = tokio::spawn(async move { rpc.shutdown().await });
        let refused = loop {
            match soon(library.order(0)).await {
                Ok(_) => tokio::task::yield_now().await,
                Err(error) => break error,
            }
        };
        assert_eq!((refused.code(), refused.executed()), (Code::Unavailable, Executed::No));
        assert!(!finishing.is_finished(), "a call is still under way");
        books.go.notify_one();
        soon(finishing).await.unwrap();
    };
    shutdown.await;
    assert_eq!(soon(waiting).await.unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn options_of_a_call_take_precedence() {
    let books = Arc::new(Books::default());
    let library = LibraryStub::new(RpcClient::in_process(LibraryServer::new(Arc::clone(&books))));
    let retries = |max_retries| CallOptions::new().retry(Retry { max_retries, ..Retry::default() });

    let error = library.with(retries(0)).busy(1).await.unwrap_err();
    assert_eq!((error.code(), books.attempts.swap(0, Ordering::SeqCst)), (Code::Unavailable, 1));
    assert_eq!(library.with(retries(5)).busy(5).await, Ok(6), "more than the client's two retries");
    books.attempts.store(0, Ordering::SeqCst);
    assert!(library.with(retries(5)).order(1).await.is_err(), "a change of state is never sent twice");

    let hurried = library.with(CallOptions::new().timeout(Duration::from_millis(20)));
    assert_eq!(soon(hurried.wait()).await.unwrap_err().code(), Code::DeadlineExceeded);
    // Options add up, and the original has none of them.
    let both = hurried.with(as_user("Ada")).with(CallOptions::new().timeout(Duration::from_secs(60)));
    // The first call changes state, so it still waits, although its caller has given up.
    books.go.notify_one();
    books.go.notify_one();
    assert_eq!(soon(both.wait()).await, Ok(()));
}

/// A client's layers see what is set for a call, and no server does.
#[tokio::test]
async fn extensions_stay_in_their_process() {
    struct Name(Arc<AtomicU32>);

    #[traitwire::async_trait]
    impl Layer for Name {
        async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
            self.0.fetch_add(u32::from(call.extensions.get::<User>().is_some()), Ordering::SeqCst);
            next.run(call).await
        }
    }

    let seen = Arc::new(AtomicU32::new(0));
    let client = RpcClient::builder(start(&Arc::default()).await).layer(Name(Arc::clone(&seen))).build();
    let library = LibraryStub::new(client);
    let named = library.with(CallOptions::new().extension(User("Ada".to_owned())));
    assert_eq!(soon(named.whoami()).await.unwrap().0, None);
    assert_eq!(soon(library.whoami()).await.unwrap().0, None);
    assert_eq!(seen.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_client_of_ones_own_carries_the_calls() {
    let name = HeaderName::from_static("authorization");
    let headers = [(name, HeaderValue::from_static("Grace"))].into_iter().collect();
    let own = reqwest::Client::builder().no_proxy().default_headers(headers).build().unwrap();
    let connect = |url: String| LibraryStub::new(RpcClient::builder(url).http_client(own.clone()).build());
    let library = connect(start(&Arc::default()).await);
    assert_eq!(soon(library.whoami()).await.unwrap().0.as_deref(), Some("Grace"));
    let refused = connect("unix:/run/library.sock".to_owned()).whoami().await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
}

#[tokio::test]
async fn urls_that_no_client_can_use_are_refused() {
    for url in ["ftp://localhost", "localhost:7101", "unix:", "http://", ""] {
        let error = LibraryStub::connect(url).order(0).await.unwrap_err();
        assert_eq!((error.code(), error.executed()), (Code::InvalidArgument, Executed::No), "{url}: {error}");
    }
}

#[test]
fn an_error_without_a_doc_comment_says_its_name() {
    #[derive(ServiceError)]
    enum Undocumented {
        #[rpc(code = "not_found")]
        NoSuchBook,
    }
    assert_eq!(Undocumented::NoSuchBook.to_rpc_error().message(), "no such book");
}

#[tokio::test]
async fn errors_say_what_callers_may_know() {
    let url = start(&Arc::default()).await;
    let library = LibraryStub::connect(url.clone());
    let no_book = LendError::NoBook { title: "Dune".to_owned() };
    assert_eq!(soon(library.lend("Dune".to_owned())).await, Err(no_book));
    let untyped: RpcResult<u32> = soon(RpcClient::new(url, 0).try_call("lend", &json!({"title": "Dune"}))).await;
    let untyped = untyped.unwrap_err();
    assert_eq!((untyped.code(), untyped.executed()), (Code::NotFound, Executed::No));
    assert_eq!(untyped.message(), "The library has no such book.");
    let described = LibraryStub::LEND.error.unwrap();
    assert_eq!((described.codes)(), [Code::NotFound]);
    // Documents show what callers receive.
    let own = json!({ "NoBook": { "title": "Dune" } });
    let details = json!([{ "executed": "no" }, { "error": own }]);
    let shown = json!({ "code": "not_found", "message": "The library has no such book.", "details": details });
    assert_eq!((described.response)(LibraryStub::LEND, &own), Some(shown));
    assert_eq!((described.response)(LibraryStub::LEND, &json!("NoPen")), None);
    let hidden = soon(library.read()).await.unwrap_err();
    assert_eq!((hidden.code(), hidden.message()), (Code::Internal, "an internal error; see the server's log"));
}

/// A single plain parameter is a field like any other, and may also be sent alone.
#[tokio::test]
async fn parameters_are_fields_with_names_and_defaults() {
    let url = start(&Arc::default()).await;
    let post = async |path: &str, body: &str| {
        let reply = soon(http_client().post(format!("{url}/{path}")).body(body.to_owned()).send()).await.unwrap();
        (reply.status().as_u16(), soon(reply.json::<Value>()).await.unwrap())
    };
    assert_eq!(post("find", r#"{"q":"sand"}"#).await, (200, json!(["sand", 10, false, null])));
    assert_eq!(post("find", r#"{"q":"sand","limit":3,"exact":true,"shelf":7}"#).await.1, json!(["sand", 3, true, 7]));
    assert_eq!(post("find", r#"{"words":"sand"}"#).await.0, 400);
    assert_eq!(post("busy", r#"{"after":0}"#).await.0, 200);
    assert_eq!(post("busy", " 0 ").await.0, 200);
    for invalid in ["", "null", r#""0""#, "[0]", r#"0,"x":1"#, "0 0", r#"{"before":0}"#] {
        assert_eq!(post("busy", invalid).await.0, 400, "{invalid}");
    }
    let library = LibraryStub::connect(url.clone());
    assert_eq!(soon(library.find("sand".to_owned(), 1, true, None)).await, Ok(json!(["sand", 1, true, null])));
    let position = r#"{"jsonrpc":"2.0","id":1,"method":"find","params":["sand",2]}"#;
    assert_eq!(post("", position).await.1["result"], json!(["sand", 2, false, null]));
}
