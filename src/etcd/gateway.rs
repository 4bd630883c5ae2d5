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
use traitwire::cleartext::CleartextGuard;
use traitwire::{Call, Code, Executed, RpcError, RpcResult};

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
    /// One for each URL to which the user's password and token go.
    cleartext: Vec<CleartextGuard>,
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
    /// A gateway to the members at these URLs. It logs in as the user that a URL names, if any does. `http` replaces
    /// the default HTTP client; a failure to build that one is reported by each call.
    ///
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
        let client = match http {
            Some(http) => Ok(http.clone()),
            None => default(),
        };
        let client = client.map_err(|error| RpcError::internal(format!("cannot set up an HTTP client: {error}")));
        let preferred = AtomicUsize::new(if urls.len() == 1 { 0 } else { UNKNOWN });
        let cleartext =
            if user.is_some() { urls.iter().map(|url| CleartextGuard::new(url)).collect() } else { Vec::new() };
        Self { client, urls, user, cleartext, preferred, finding: Mutex::new(()), pages: Pages::default() }
    }

    /// Fails if logging in for this call could send the password in clear, and its caller has not allowed that.
    pub(super) fn check_cleartext(&self, call: &Call) -> RpcResult<()> {
        self.cleartext.iter().try_for_each(|guard| guard.check_secret(call))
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
        let Some(user) = &self.user else { return false };
        *user.token.lock() = None;
        true
    }

    /// Sends a request, and returns the response with its body unread, and the index of the member that has sent it.
    ///
    /// While no member answers, it repeats the request if that is safe: until the deadline, or without a limit if there
    /// is none. An error claims that the request was not executed only if that holds for every attempt.
    pub(super) async fn open(
        &self,
        path: &str,
        request: &impl Serialize,
        terms: Terms,
    ) -> RpcResult<(Response, usize)> {
        let body = serde_json::to_vec(request).map_err(|error| RpcError::internal(error.to_string()))?;
        let mut maybe_executed = false;
        for tries in 0_u32.. {
            let backoff_factor = 1 << tries.min(DOUBLED_MAX);
            let member = self.choose_member().await;
            // If this guard is dropped before the member has answered, the member is no longer the preferred one.
            let mut attempt = Attempt { gateway: self, member, has_answered: false };
            let sent = self.post(member, path, body.clone());
            // Giving up on a slow member helps only if the request may be sent to another one.
            let answered = if terms.is_repeatable && self.urls.len() > 1 {
                timeout(TRY_TIME * backoff_factor, sent).await.unwrap_or_else(|_| Err(self.no_answer_from(member)))
            } else {
                sent.await
            };
            let error = match answered {
                Ok(response) => {
                    attempt.has_answered = true;
                    return Ok((response, member));
                }
                Err(error) if maybe_executed => error.maybe_executed(),
                Err(error) => error,
            };
            maybe_executed = error.executed() != Executed::No;
            attempt.has_answered = !matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
            let jitter = 0.5 + fastrand::f64();
            let pause = PAUSE.mul_f64(f64::from(backoff_factor) * jitter);
            let has_time = terms.deadline.is_none_or(|end| Instant::now() + pause < end);
            let is_safe_to_repeat = terms.is_repeatable || error.executed() == Executed::No;
            // The refusal of a working member is final.
            if attempt.has_answered || !has_time || !is_safe_to_repeat {
                return Err(error);
            }
            // This comes before the pause, so that other calls need not try this member meanwhile.
            drop(attempt);
            sleep(pause).await;
        }
        Err(RpcError::unavailable("etcd does not answer"))
    }

    /// Sends a request to a member. Logs in first if there is a user without a token, and again if etcd has forgotten
    /// it.
    async fn post(&self, member: usize, path: &str, body: Vec<u8>) -> RpcResult<Response> {
        let Some(user) = &self.user else { return self.post_as(None, member, path, body).await };
        let known = user.token.lock().clone();
        if let Some(token) = known {
            match self.post_as(Some(&token), member, path, body.clone()).await {
                Err(error) if is_outdated_token(&error) => {}
                answered => return answered,
            }
        }
        let log_in = json!({ "name": user.name, "password": user.password }).to_string().into_bytes();
        let logged_in = async { read(self.post_as(None, member, "auth/authenticate", log_in).await?).await };
        let token = match logged_in.await {
            Ok(LoggedIn { token }) => token,
            // An empty token records that etcd needs none, so that later requests skip the log-in.
            Err(error) if error.message().contains("authentication is not enabled") => String::new(),
            // Whatever has become of the log-in, the request itself was not executed.
            Err(error) => return Err(error.not_executed()),
        };
        *user.token.lock() = Some(token.clone());
        self.post_as(Some(&token), member, path, body).await
    }

    /// Sends a request to a member once, with this token unless it is empty.
    async fn post_as(&self, token: Option<&str>, member: usize, path: &str, body: Vec<u8>) -> RpcResult<Response> {
        let client = self.client.as_ref().map_err(Clone::clone)?;
        let url = format!("{}/v3/{path}", self.urls[member].trim_end_matches('/'));
        let mut request = client.post(url).header(NEEDS_LEADER.0, NEEDS_LEADER.1).body(body);
        if let Some(token) = token.filter(|token| !token.is_empty()) {
            request = request.header(AUTHORIZATION, token);
        }
        match request.send().await {
            Ok(response) if response.status() == StatusCode::OK => Ok(response),
            Ok(response) => Err(refusal(response).await),
            // Without a connection, nothing was sent. After any other failure, the request may have arrived.
            Err(error) if error.is_connect() => Err(unreachable(&error).not_executed()),
            Err(error) => Err(unreachable(&error)),
        }
    }

    /// Fails unless a member answers and has a leader. Returns its index, so that a race of checks names the winner.
    pub(super) async fn check(&self, member: usize) -> RpcResult<usize> {
        let asked = async { read(self.post(member, "maintenance/status", b"{}".to_vec()).await?).await };
        let Ok(answer) = timeout(TRY_TIME, asked).await else { return Err(self.no_answer_from(member)) };
        match answer {
            Ok(Status { leader: Some(_) }) => Ok(member),
            Ok(Status { leader: None }) => Err(RpcError::unavailable("the member has no leader")),
            // Some releases tell their status only to root. A member without a leader would have said that first.
            Err(error) if error.code() == Code::PermissionDenied => Ok(member),
            Err(error) => Err(error),
        }
    }

    /// The index of the member to ask: the preferred one. If there is none, all members are checked at once, and the
    /// first that answers and has a leader becomes the preferred one. If all fail, a random one does.
    async fn choose_member(&self) -> usize {
        if let Some(member) = self.preferred_member() {
            return member;
        }
        let _finding = self.finding.lock().await;
        // Another call may have found one while this one waited for the lock.
        if let Some(member) = self.preferred_member() {
            return member;
        }
        let checks = (0..self.urls.len()).map(|member| self.check(member).boxed());
        let found = select_ok(checks).await;
        let member = match found {
            Ok((member, _)) => member,
            Err(_) => fastrand::usize(..self.urls.len()),
        };
        self.preferred.store(member, Ordering::Relaxed);
        member
    }

    fn preferred_member(&self) -> Option<usize> {
        let member = self.preferred.load(Ordering::Relaxed);
        (member != UNKNOWN).then_some(member)
    }

    fn no_answer_from(&self, member: usize) -> RpcError {
        RpcError::unavailable(format!("{} does not answer", self.urls[member]))
    }
}

/// Whether etcd has forgotten a token, or has enabled or changed its users since it issued it.
fn is_outdated_token(error: &RpcError) -> bool {
    error.code() == Code::Unauthenticated
        || error.message().contains("revision of auth store is old")
        || error.message().contains("user name is empty")
}

/// Returns a URL without its user name and password. If it had them, they replace `user`; so of several URLs, the last
/// one with a user counts.
fn without_user(url: String, user: &mut Option<User>) -> String {
    let Ok(mut parsed) = Url::parse(&url) else { return url };
    if parsed.username().is_empty() {
        return url;
    }
    let text = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
    let name = text(parsed.username());
    let password = text(parsed.password().unwrap_or_default());
    *user = Some(User { name, password, token: traitwire::sync::Mutex::default() });
    // Neither can fail for a URL that had both.
    let _ = parsed.set_username("");
    let _ = parsed.set_password(None);
    parsed.into()
}

/// A request to one member. Unless it is answered, the member is not asked again before another one has had the chance.
/// That is also so if the caller stops waiting.
struct Attempt<'a> {
    gateway: &'a Gateway,
    member: usize,
    /// Whether the member has answered, even if with a refusal. "Unavailable" and a timeout do not count.
    has_answered: bool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let Gateway { preferred, urls, .. } = self.gateway;
        if !self.has_answered && urls.len() > 1 {
            // If this fails, another call has already moved on from this member.
            let _ = preferred.compare_exchange(self.member, UNKNOWN, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_goes_to_another_machine_only_by_tls() {
        for (urls, is_allowed) in [
            (&["http://db.example:2379"][..], true),
            (&["http://ada:secret@127.0.0.1:2379"], true),
            (&["https://ada:secret@db.example:2379"], true),
            (&["http://ada:secret@db.example:2379"], false),
            (&["http://ada:secret@127.0.0.1:2379", "http://db.example:2379"], false),
        ] {
            let gateway = Gateway::new(urls.iter().map(|url| (*url).to_owned()), None);
            assert_eq!(gateway.check_cleartext(&Call::new("get", "{}")).is_ok(), is_allowed, "{urls:?}");
        }
    }
}
