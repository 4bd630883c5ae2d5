//! HTTP requests and responses, and what a broken connection or an error status says about the calls in a request.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use percent_encoding::percent_decode_str;
use reqwest::redirect::Policy;
use reqwest::{Body, Client, ClientBuilder, Method, Request, Response, Url};
use tokio::time::Instant;

use super::batch_support::{BatchSupport, SharedBatchSupport, is_json_rpc};
use super::connecting::{CONNECT_TIMEOUT, IDLE_TIMEOUT, KEEPALIVE, KEEPALIVE_PROBES};
use super::dns::Resolver;
use super::items::ItemsBody;
use super::lines;
use super::plain_client::PlainClient;
use super::receive::{connection_error, read_body};
use crate::call::{Call, FAREWELL, TIMEOUT_MS, TIMEOUT_MS_MAX};
use crate::cleartext::CleartextGuard;
use crate::error::foreign::Foreign;
use crate::error::{Code, RpcError, RpcResult};
use crate::idempotency::IDEMPOTENT_REPLAYED;
use crate::log::{Excerpt, without_password};
use crate::reply_metadata::ReplyMetadata;
use crate::sync::Mutex;

/// How many method URLs are cached. Callers may make up method names without end.
const CACHED_URLS_MAX: usize = 1_024;

/// How many redirects one request follows.
const REDIRECTS_MAX: usize = 5;

/// How long a server may be silent in a stream whose method is not known. That is what methods have by default.
const DEFAULT_HEARTBEAT: Duration = Duration::from_secs(15);

/// The longest answer to an empty batch that is read. JSON-RPC's error takes about a hundred bytes.
const EMPTY_BATCH_ANSWER_BYTES_MAX: usize = 4 << 10;

const JSON: &str = "application/json";

/// Sends HTTP requests to one server.
pub(super) struct HttpClient {
    /// An invalid URL is kept as an error, which every call returns: the constructors of clients cannot fail.
    target: Result<(Connector, Url), RpcError>,
    /// Sends the requests without streams, if the URL and the settings need nothing more.
    plain: Option<PlainClient>,
    urls: Mutex<HashMap<String, Arc<MethodUrl>>>,
    batch_support: SharedBatchSupport,
    pub(super) cleartext: CleartextGuard,
}

/// The URL of a path, in the forms of both clients.
struct MethodUrl {
    url: Url,
    /// `None` if it is too long for HTTP, which reqwest then reports.
    uri: Option<Uri>,
}

/// What carries the requests.
enum Connector {
    Sockets(Client),
    #[cfg(all(any(test, feature = "testing"), feature = "server"))]
    Network(Arc<dyn crate::network::Network>),
}

impl Connector {
    async fn execute(&self, request: Request) -> RpcResult<Response> {
        match self {
            Self::Sockets(client) => client.execute(request).await.map_err(|error| connection_error(&error)),
            #[cfg(all(any(test, feature = "testing"), feature = "server"))]
            Self::Network(network) => crate::network::execute(&**network, request).await,
        }
    }
}

impl HttpClient {
    pub(super) fn new(url: &str) -> Self {
        let address = parse(url);
        let is_plain = address.as_ref().is_ok_and(Address::is_plain);
        Self { plain: is_plain.then(PlainClient::new), ..Self::at(url, address.and_then(connect)) }
    }

    /// A client that sends its requests with `client`.
    /// Fails each call if `url` is invalid or names a Unix socket, which cannot be added to a finished `client`.
    pub(super) fn with_client(url: &str, client: Client) -> Self {
        let target = parse(url).and_then(|address| match address.socket {
            None => Ok((Connector::Sockets(client), address.base)),
            Some(_) => Err(RpcError::invalid_argument(
                "set the Unix socket in your own HTTP client, and use the URL http://localhost",
            )),
        });
        Self::at(url, target)
    }

    fn at(url: &str, target: Result<(Connector, Url), RpcError>) -> Self {
        // The error of an invalid URL says more.
        let cleartext = if target.is_ok() { CleartextGuard::new(url) } else { CleartextGuard::default() };
        Self { cleartext, ..Self::with_target(target) }
    }

    fn with_target(target: Result<(Connector, Url), RpcError>) -> Self {
        let target = target.map_err(RpcError::not_executed);
        Self {
            target,
            plain: None,
            urls: Mutex::default(),
            batch_support: SharedBatchSupport::new(BatchSupport::Unknown),
            cleartext: CleartextGuard::default(),
        }
    }

    /// A client whose requests a test carries itself.
    #[cfg(all(any(test, feature = "testing"), feature = "server"))]
    pub(super) fn with_network(network: Arc<dyn crate::network::Network>) -> Self {
        let base = Url::parse("http://network.test/").expect("a constant URL is valid");
        // A network leads straight to a server, with no application in between.
        let batch_support = SharedBatchSupport::new(BatchSupport::Confirmed);
        Self { batch_support, ..Self::with_target(Ok((Connector::Network(network), base))) }
    }

    pub(super) fn batch_support(&self) -> BatchSupport {
        self.batch_support.get()
    }

    /// Whether a batch with these headers would reach a JSON-RPC server. It asks with an empty one, unless the server
    /// has said no. Fails if the server cannot answer at the moment, because single calls would only add to its load.
    pub(super) async fn takes_batches(&self, headers: &HeaderMap) -> RpcResult<bool> {
        if self.batch_support() == BatchSupport::Refused {
            return Ok(false);
        }
        let response = self.post("", Bytes::from_static(b"[]"), headers, None).await?;
        let status = response.status();
        if code_from_status(status) == Code::Unavailable {
            return Err(error_from_response(response, EMPTY_BATCH_ANSWER_BYTES_MAX).await);
        }
        let body = read_body(response, EMPTY_BATCH_ANSWER_BYTES_MAX).await;
        let takes_batches = status.is_success() && body.is_ok_and(|body| is_json_rpc(&body));
        if takes_batches {
            self.batch_support.set(BatchSupport::Confirmed);
        }
        Ok(takes_batches)
    }

    /// Notes what a response says about batches.
    fn note(&self, response: &Response) {
        let before = self.batch_support.get();
        let after = before.after_response(response.status(), response.headers());
        if after != before {
            self.batch_support.set(after);
        }
    }

    /// Sends one call as `POST /{method}` and returns its reply of at most `max_reply_bytes`.
    pub(super) async fn call(&self, call: Call, max_reply_bytes: usize) -> RpcResult<Bytes> {
        let metadata = ReplyMetadata::wanted_by(&call).cloned();
        let response = self.post(&call.method, call.arguments, &call.headers, call.deadline).await?;
        if let Some(metadata) = metadata {
            metadata.set_headers_with_trailers(response.headers());
        }
        if !response.status().is_success() {
            return Err(error_from_response(response, max_reply_bytes).await);
        }
        let content_type = response.headers().get(header::CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
        if content_type.starts_with(b"text/html") {
            return Box::pin(reply_or_page(response, max_reply_bytes)).await;
        }
        if content_type == lines::EVENT_STREAM.as_bytes() {
            // The method has run: only its reply is of the wrong kind.
            let message = "the reply is a stream: call the method with `RpcClient::stream`";
            return Err(RpcError::invalid_argument(message).maybe_executed());
        }
        read_body(response, max_reply_bytes).await
    }

    /// Sends a call with a stream in either direction, and returns its reply. A stream of replies is left in
    /// `call.stream` instead, and the returned reply is empty.
    pub(super) async fn open(&self, mut call: Call, max_item_bytes: usize) -> RpcResult<Bytes> {
        call.set_header(header::ACCEPT, HeaderValue::from_static(lines::JSON_LINES));
        // The deadline only covers opening a stream of replies, but a server would apply it to the whole stream.
        let deadline = if call.wants_stream() { None } else { call.deadline };
        let metadata = ReplyMetadata::wanted_by(&call).cloned();
        // The content type and the body: the caller's stream of items if it sends one, or else its arguments.
        let body = match call.input {
            Some(slot) => (lines::JSON_LINES, Body::wrap(ItemsBody::new(slot, Box::new(lines::write_line)))),
            None => (JSON, call.arguments.into()),
        };
        let response = self.post_as(&call.method, body, &call.headers, deadline).await?;
        if let Some(metadata) = metadata {
            metadata.set_headers_with_trailers(response.headers());
        }
        if !response.status().is_success() {
            return Err(error_from_response(response, max_item_bytes).await);
        }
        let Some(slot) = &call.stream else { return read_body(response, max_item_bytes).await };
        let declared = call.descriptor.and_then(|method| method.stream);
        let heartbeat = declared.map_or(DEFAULT_HEARTBEAT, |stream| Duration::from_millis(stream.heartbeat_ms));
        slot.put(lines::items(response, heartbeat, max_item_bytes)?);
        Ok(Bytes::new())
    }

    /// Sends `body` and returns the response as soon as its headers have arrived.
    pub(super) async fn post(
        &self,
        path: &str,
        body: Bytes,
        headers: &HeaderMap,
        deadline: Option<Instant>,
    ) -> RpcResult<Response> {
        let (_, base) = self.target.as_ref().map_err(Clone::clone)?;
        if let Some(plain) = &self.plain
            && plain.suits(headers)
            && let MethodUrl { url, uri: Some(uri) } = &*self.url(base, path)
            && let Some(response) = plain.post(url, uri, request_headers(headers, JSON, deadline), body.clone()).await?
        {
            self.note(&response);
            return Ok(response);
        }
        // Boxed, or each call would carry room for both requests.
        Box::pin(self.post_as(path, (JSON, body.into()), headers, deadline)).await
    }

    /// Posts a body of the given content type to `path`, and tells the server how much time is left until `deadline`.
    /// Returns the response, whatever its status, as soon as its headers have arrived.
    async fn post_as(
        &self,
        path: &str,
        (content_type, body): (&'static str, Body),
        headers: &HeaderMap,
        deadline: Option<Instant>,
    ) -> RpcResult<Response> {
        let (connector, base) = self.target.as_ref().map_err(Clone::clone)?;
        let mut request = Request::new(Method::POST, self.url(base, path).url.clone());
        *request.headers_mut() = request_headers(headers, content_type, deadline);
        *request.body_mut() = Some(body);
        let response = connector.execute(request).await?;
        self.note(&response);
        Ok(response)
    }

    /// Sends a `GET` to the URL of the server, whose `headers` ask for an upgrade to another protocol, such as
    /// WebSocket.
    pub(super) async fn upgrade(&self, headers: HeaderMap) -> RpcResult<Response> {
        let (connector, base) = self.target.as_ref().map_err(Clone::clone)?;
        let mut request = Request::new(Method::GET, base.clone());
        *request.headers_mut() = headers;
        connector.execute(request).await
    }

    /// The URL for a path. URLs are cached, because building one costs more than the rest of a request.
    fn url(&self, base: &Url, path: &str) -> Arc<MethodUrl> {
        let mut urls = self.urls.lock();
        if let Some(url) = urls.get(path) {
            return url.clone();
        }
        let mut url = base.clone();
        // Batches go to the URL exactly as it was given: some proxies know only one of `/api` and `/api/`.
        if !path.is_empty() {
            url.set_path(&format!("{}/{path}", base.path().trim_end_matches('/')));
        }
        let url = Arc::new(MethodUrl { uri: url.as_str().parse().ok(), url });
        if urls.len() < CACHED_URLS_MAX {
            urls.insert(path.to_owned(), url.clone());
        }
        url
    }
}

/// The headers of a `POST`, which tell the server how much time is left until `deadline`.
fn request_headers(of_call: &HeaderMap, content_type: &'static str, deadline: Option<Instant>) -> HeaderMap {
    /// Room for the headers below, and for those that the HTTP client adds.
    const ADDED_HEADERS: usize = 6;

    let mut headers = HeaderMap::with_capacity(of_call.len() + ADDED_HEADERS);
    for (name, value) in of_call {
        headers.append(name, value.clone());
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    // Asks the server to write an error response before it closes this connection between two requests. A request that
    // is on its way just then is thus known not to have been executed.
    headers.entry(header::CONNECTION).or_insert_with(|| FAREWELL.clone());
    if let Some(deadline) = deadline {
        let left = deadline.saturating_duration_since(Instant::now());
        let left_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX).min(TIMEOUT_MS_MAX);
        headers.insert(TIMEOUT_MS.clone(), HeaderValue::from(left_ms));
    }
    headers
}

/// Where a server is.
struct Address {
    /// The URL that the paths of methods are added to.
    base: Url,
    /// The Unix socket that leads to the server, if there is one.
    socket: Option<PathBuf>,
}

impl Address {
    /// Whether it needs nothing but HTTP over TCP.
    fn is_plain(&self) -> bool {
        self.base.scheme() == "http" && self.socket.is_none()
    }
}

/// Reads the URL of a server: `http://..`, `https://..`, `unix:SOCKET` or `http+unix://SOCKET/PATH`.
fn parse(url: &str) -> RpcResult<Address> {
    let invalid = |why: &str| {
        RpcError::invalid_argument(format!("`{}` is not a valid server URL: {why}", Excerpt(&without_password(url))))
    };
    if let Some(path) = url.strip_prefix("unix:") {
        if path.is_empty() {
            return Err(invalid("the path of the socket is missing"));
        }
        let base = Url::parse("http://localhost/").expect("a constant URL is valid");
        return Ok(Address { base, socket: Some(path.into()) });
    }
    // Any text can be the name of a file, so a URL with a path has its own scheme. Its host is the socket.
    if let Some(rest) = url.strip_prefix("http+unix://") {
        let (socket, path) = rest.split_once('/').unwrap_or((rest, ""));
        if socket.is_empty() {
            return Err(invalid("write each `/` of the socket as `%2F`, as in `http+unix://%2Frun%2Fshop.sock/rpc`"));
        }
        let socket = percent_decode_str(socket).decode_utf8().map_err(|error| invalid(&error.to_string()))?;
        let base = Url::parse(&format!("http://localhost/{path}")).map_err(|error| invalid(&error.to_string()))?;
        return Ok(Address { base, socket: Some(socket.into_owned().into()) });
    }
    let mut base = Url::parse(url).map_err(|error| invalid(&error.to_string()))?;
    // They are never sent, and errors name the URL.
    let _ = base.set_username("");
    let _ = base.set_password(None);
    if !["http", "https"].contains(&base.scheme()) {
        return Err(invalid("it must begin with http://, https://, unix: or http+unix://"));
    }
    Ok(Address { base, socket: None })
}

/// The settings of all HTTP clients, without those for TLS.
pub(crate) fn http_settings() -> ClientBuilder {
    Client::builder()
        .no_proxy()
        .dns_resolver(Resolver)
        .tcp_nodelay(true)
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .tcp_keepalive(KEEPALIVE)
        .tcp_keepalive_interval(KEEPALIVE)
        .tcp_keepalive_retries(KEEPALIVE_PROBES)
        .redirect(redirect_policy())
}

/// The settings of a client that trusts the CAs of the system.
pub(crate) fn http_client_builder() -> ClientBuilder {
    let client = http_settings();
    #[cfg(feature = "tls")]
    let client = client.tls_backend_preconfigured(crate::tls::client_config());
    client
}

/// Sets up the HTTP client for a URL, and returns it with the base URL of its requests. No connection is opened yet.
fn connect(Address { base, socket }: Address) -> RpcResult<(Connector, Url)> {
    let client = match socket {
        #[cfg(unix)]
        Some(socket) => http_client_builder().unix_socket(socket),
        #[cfg(not(unix))]
        Some(_) => return Err(RpcError::invalid_argument("this system has no Unix sockets")),
        None => http_client_builder(),
    };
    #[cfg(not(feature = "tls"))]
    if base.scheme() == "https" {
        return Err(RpcError::invalid_argument(
            "an https:// URL needs the feature `tls` of the crate `traitwire`, or an HTTP client of your own with TLS",
        ));
    }
    let client =
        client.build().map_err(|error| RpcError::internal(format!("cannot set up an HTTP client: {error}")))?;
    Ok((Connector::Sockets(client), base))
}

/// Follows 307 and 308, which ask for the same request at another place. Any other redirect would turn the request into
/// a `GET`, so it is an error.
fn redirect_policy() -> Policy {
    Policy::custom(|attempt| {
        let keeps_method = matches!(attempt.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
        // Never from https to http, which would send the call in the clear.
        let is_as_safe = match attempt.url().scheme() {
            "https" => cfg!(feature = "tls"),
            scheme => attempt.previous().last().is_none_or(|before| before.scheme() == scheme),
        };
        if keeps_method && is_as_safe && attempt.previous().len() <= REDIRECTS_MAX {
            attempt.follow()
        } else {
            attempt.stop()
        }
    })
}

/// The error for a response without a status of success: the `RpcError` in its body, or else one made from the HTTP
/// status. At most `max_bytes` are read. Calls pass their limit for replies, because a typed error can be as large.
pub(super) async fn error_from_response(response: Response, max_bytes: usize) -> RpcError {
    let status = response.status();
    if status.is_redirection() {
        return redirect_error(&response).made_of(Foreign::of(status, response.headers()));
    }
    let foreign = Foreign::of(status, response.headers());
    let answered = |more: &str| {
        RpcError::new(code_from_status(status), format!("the server answered HTTP {status}{more}")).made_of(foreign)
    };
    let is_replayed = response.headers().contains_key(&IDEMPOTENT_REPLAYED);
    match read_body(response, max_bytes).await {
        Ok(body) => match serde_json::from_slice::<RpcError>(&body) {
            Ok(own) => own.made_of(foreign.without_refusal()).replayed_if(is_replayed),
            Err(_) => answered(&quoted(&body)).replayed_if(is_replayed),
        },
        // A node's own answer may have been cut short.
        Err(error) => {
            answered(&format!(", and its error cannot be read: {}", error.message())).made_of(Foreign::default())
        }
    }
}

/// The body of a successful response that calls itself a web page, unless it is one, such as that of a login.
#[cold]
async fn reply_or_page(response: Response, max_bytes: usize) -> RpcResult<Bytes> {
    let foreign = Foreign::of(response.status(), response.headers());
    let body = read_body(response, max_bytes).await?;
    if body.trim_ascii_start().starts_with(b"<") {
        return Err(RpcError::internal("the server answered with a web page: check the URL").made_of(foreign));
    }
    Ok(body)
}

/// The beginning of what middleware or a proxy has written in place of an error object, after a colon. Empty if there
/// is no text, or if it is a web page, whose beginning says nothing.
fn quoted(body: &[u8]) -> String {
    match std::str::from_utf8(body).map(str::trim) {
        Ok(text) if !text.is_empty() && !text.starts_with('<') => format!(": {}", Excerpt(text)),
        Ok(_) | Err(_) => String::new(),
    }
}

/// The code for an HTTP status without an error object, which some proxy or foreign server has sent. The Connect
/// protocol prescribes these codes ("HTTP to Error Code").
pub(super) fn code_from_status(status: StatusCode) -> Code {
    match status.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502 | 503 | 504 => Code::Unavailable,
        _ => Code::Unknown,
    }
}

/// The error for a redirect that was not followed.
fn redirect_error(response: &Response) -> RpcError {
    let status = response.status();
    let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
    let message = match location {
        Some(location) => {
            format!("the server answered HTTP {status}: use the URL that it points to, `{}`", Excerpt(location))
        }
        None => format!("the server answered HTTP {status} without saying where it points to"),
    };
    let error = RpcError::new(Code::FailedPrecondition, message);
    match status {
        // These ask for the same request elsewhere, so the server has not acted on this one.
        StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => error.not_executed(),
        // Any other redirect may also be the answer to a request that was executed.
        _ => error,
    }
}
