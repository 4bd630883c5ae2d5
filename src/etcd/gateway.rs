//! HTTP requests to the members of an etcd cluster.

mod pages;
pub(super) mod replies;

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_ok;
use percent_encoding::percent_decode_str;
use reqwest::header::AUTHORIZATION;
use reqwest::{Client, Response, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use traitwire::{Code, Executed, RpcError, RpcResult};

use self::pages::Pages;
use self::replies::{read, refusal, unreachable};
use super::messages::Int;

/// How long it may take to open a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A member that does not even acknowledge packets for this long, and then for a few probes, is gone. This matters for
/// watches, which can be silent for a long time.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// The number of those probes.
const KEEPALIVE_PROBES: u32 = 2;
/// Lets etcd end a watch whose member has had no leader for some time, and would miss changes.
const NEEDS_LEADER: (&str, &str) = ("grpc-metadata-hasleader", "true");

/// How long a member may take to answer a first attempt, where another one could answer as well. Each further attempt
/// has twice as long, because the request may simply take that long.
const TRY_TIME: Duration = Duration::from_secs(1);
/// The maximum number of times that this limit is doubled.
const DOUBLED_MAX: u32 = 5;
/// The pause after the first failed attempt, which also doubles.
const PAUSE: Duration = Duration::from_millis(20);
/// Stands for the member to ask while it is unknown which ones answer.
const UNKNOWN: usize = usize::MAX;

/// The JSON gateway of a cluster.
#[derive(Debug)]
pub(super) struct Gateway {
    client: RpcResult<Client>,
    urls: Vec<String>,
    user: Option<User>,
    /// The index of the member that is asked first, or [`UNKNOWN`].
    preferred: AtomicUsize,
    /// Held by a call that looks for such a member, so that others wait for its result.
    finding: Mutex<()>,
    pages: Pages,
}

/// A user of etcd.
struct User {
    name: String,
    password: String,
    /// The temporary token that etcd has issued to the user. Empty if etcd has no users.
    token: traitwire::sync::Mutex<Option<String>>,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The answer to a log-in.
#[derive(Deserialize)]
struct LoggedIn {
    token: String,
}

/// What a caller allows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    /// Whether a request may take effect twice, because that makes no difference.
    pub(super) is_repeatable: bool,
    /// When the caller gives up.
    pub(super) deadline: Option<Instant>,
}

/// The status of a member.
#[derive(Deserialize)]
struct Status {
    /// Absent if the member knows no leader.
    leader: Option<Int>,
}

impl Gateway {
    /// # Panics
    /// Panics if the list of URLs is empty.
    pub(super) fn new(urls: impl IntoIterator<Item = String>, http: Option<&Client>) -> Self {
        let mut user = None;
        let urls: Vec<_> = urls.into_iter().map(|url| without_user(url, &mut user)).collect();
        assert!(!urls.is_empty(), "a client needs at least one server to call");
        let default = || {
            Client::builder()
                .no_proxy()
                .tcp_nodelay(true)
                .connect_timeout(CONNECT_TIMEOUT)
                .tcp_keepalive(KEEPALIVE)
                .tcp_keepalive_interval(KEEPALIVE)
                .tcp_keepalive_retries(KEEPALIVE_PROBES)
                .build()
        };
        let client = http.cloned().map_or_else(default, Ok);
        let client = client.map_err(|error| RpcError::internal(format!("cannot set up an HTTP client: {error}")));
        let preferred = AtomicUsize::new(if urls.len() == 1 { 0 } else { UNKNOWN });
        Self { client, urls, user, preferred, finding: Mutex::new(()), pages: Pages::default() }
    }

    /// Sends a request and reads the reply.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
        terms: Terms,
    ) -> RpcResult<T> {
        let (response, _) = self.open(path, request, terms).await?;
        read(response).await
    }

    /// Lets the next request log in again. Returns whether there is a user who can.
    pub(super) fn forget_token(&self) -> bool {
        self.user.as_ref().map(|user| user.token.lock().take()).is_some()
    }

    /// Sends a request, and returns the beginning of the response and the index of the member that has sent it. Repeats
    /// the request until the deadline if that is safe. An error claims that the request was not executed only if that
    /// holds for every attempt.
    pub(super) async fn open(
        &self,
        path: &str,
        request: &impl Serialize,
        terms: Terms,
    ) -> RpcResult<(Response, usize)> {
        let body = serde_json::to_vec(request).map_err(|error| RpcError::internal(error.to_string()))?;
        let mut is_doubtful = false;
        for tries in 0_u32.. {
            let doubled = 1 << tries.min(DOUBLED_MAX);
            let place = self.member().await;
            let mut attempt = Attempt { gateway: self, place, is_good: false };
            let sent = self.post(place, path, body.clone());
            let answered = if terms.is_repeatable && self.urls.len() > 1 {
                let late = |_| Err(RpcError::unavailable(format!("{} does not answer", self.urls[place])));
                timeout(TRY_TIME * doubled, sent).await.unwrap_or_else(late)
            } else {
                sent.await
            };
            let error = match answered {
                Ok(response) => {
                    attempt.is_good = true;
                    return Ok((response, place));
                }
                Err(error) if is_doubtful => error.maybe_executed(),
                Err(error) => error,
            };
            is_doubtful = error.executed() != Executed::No;
            attempt.is_good = !matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
            let pause = PAUSE.mul_f64(f64::from(doubled) * (0.5 + fastrand::f64()));
            let has_time = terms.deadline.is_none_or(|end| Instant::now() + pause < end);
            if attempt.is_good || !has_time || !(terms.is_repeatable || error.executed() == Executed::No) {
                return Err(error);
            }
            drop(attempt);
            sleep(pause).await;
        }
        Err(RpcError::unavailable("etcd does not answer"))
    }

    /// Sends a request to a member. Logs in first if there is a user without a token, and again if etcd has forgotten
    /// it.
    async fn post(&self, place: usize, path: &str, body: Vec<u8>) -> RpcResult<Response> {
        let Some(user) = &self.user else { return self.post_as(None, place, path, body).await };
        let known = user.token.lock().clone();
        if let Some(token) = known {
            match self.post_as(Some(&token), place, path, body.clone()).await {
                Err(error) if is_outdated_token(&error) => {}
                answered => return answered,
            }
        }
        let log_in = json!({ "name": user.name, "password": user.password }).to_string().into_bytes();
        let logged_in = async { read(self.post_as(None, place, "auth/authenticate", log_in).await?).await };
        let token = match logged_in.await {
            Ok(LoggedIn { token }) => token,
            Err(error) if error.message().contains("authentication is not enabled") => String::new(),
            Err(error) => return Err(error.not_executed()),
        };
        *user.token.lock() = Some(token.clone());
        self.post_as(Some(&token), place, path, body).await
    }

    async fn post_as(&self, token: Option<&str>, place: usize, path: &str, body: Vec<u8>) -> RpcResult<Response> {
        let client = self.client.as_ref().map_err(Clone::clone)?;
        let url = format!("{}/v3/{path}", self.urls[place].trim_end_matches('/'));
        let mut request = client.post(url).header(NEEDS_LEADER.0, NEEDS_LEADER.1).body(body);
        if let Some(token) = token.filter(|token| !token.is_empty()) {
            request = request.header(AUTHORIZATION, token);
        }
        match request.send().await {
            Ok(response) if response.status() == StatusCode::OK => Ok(response),
            Ok(response) => Err(refusal(response).await),
            Err(error) if error.is_connect() => Err(unreachable(&error).not_executed()),
            Err(error) => Err(unreachable(&error)),
        }
    }

    /// Whether a member answers, and has a leader.
    pub(super) async fn check(&self, place: usize) -> RpcResult<usize> {
        let asked = async { read(self.post(place, "maintenance/status", b"{}".to_vec()).await?).await };
        let late = |_| Err(RpcError::unavailable(format!("{} does not answer", self.urls[place])));
        match timeout(TRY_TIME, asked).await.unwrap_or_else(late) {
            Ok(Status { leader: Some(_) }) => Ok(place),
            Ok(Status { leader: None }) => Err(RpcError::unavailable("the member has no leader")),
            // Some releases tell their status only to root. A member without a leader would have said that first.
            Err(error) if error.code() == Code::PermissionDenied => Ok(place),
            Err(error) => Err(error),
        }
    }

    /// The member to ask: the one that has answered last, or the one that answers first now.
    async fn member(&self) -> usize {
        let known = || Some(self.preferred.load(Ordering::Relaxed)).filter(|place| *place != UNKNOWN);
        if let Some(place) = known() {
            return place;
        }
        let _finding = self.finding.lock().await;
        if let Some(place) = known() {
            return place;
        }
        let found = select_ok((0..self.urls.len()).map(|place| self.check(place).boxed())).await;
        let place = found.map_or_else(|_| fastrand::usize(..self.urls.len()), |(place, _)| place);
        self.preferred.store(place, Ordering::Relaxed);
        place
    }
}

/// Whether etcd has forgotten a token, or has got or changed its users since it gave it.
fn is_outdated_token(error: &RpcError) -> bool {
    let is_about_users = ["revision of auth store is old", "user name is empty"].map(|it| error.message().contains(it));
    error.code() == Code::Unauthenticated || is_about_users.contains(&true)
}

/// Takes the user out of a URL. The last one counts.
fn without_user(url: String, user: &mut Option<User>) -> String {
    let Ok(mut parsed) = Url::parse(&url) else { return url };
    if parsed.username().is_empty() {
        return url;
    }
    let text = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
    let (name, password) = (text(parsed.username()), text(parsed.password().unwrap_or_default()));
    *user = Some(User { name, password, token: traitwire::sync::Mutex::default() });
    // Neither can fail for a URL that had both.
    let _cleared = (parsed.set_username(""), parsed.set_password(None));
    parsed.into()
}

/// A request to one member. Unless it is answered, the member is not asked again before another one has had the chance.
/// That is also so if the caller stops waiting.
struct Attempt<'a> {
    gateway: &'a Gateway,
    place: usize,
    is_good: bool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let Gateway { preferred, urls, .. } = self.gateway;
        if !self.is_good && urls.len() > 1 {
            let _moved = preferred.compare_exchange(self.place, UNKNOWN, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}
