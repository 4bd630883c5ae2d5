//! Which web pages may use the server: the rules for the headers `Origin`, `Host` and `Sec-Fetch-Site`.
//!
//! A browser sends requests for any page that asks it to, even to servers that only its own machine can reach. It names
//! the page in `Origin`, so requests of other pages are refused unless their origin is allowed. But a page can also
//! point the name of its own server at this machine ("DNS rebinding"). Its requests then look as if they came from a
//! page of this server, and only the foreign name in `Host` gives them away. Programs that are not browsers send no
//! `Origin` and are not affected.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version, header};

use super::address::{AllowedHost, AllowedOrigin, Authority};
use crate::error::{Code, RpcError};
use crate::headers::header_values;
use crate::log::Excerpt;
use crate::server::response::Rejection;

/// How long a browser may cache the response to a preflight request, in seconds.
const PREFLIGHT_MAX_AGE: &str = "600";

/// The longest list of header names that the response to a preflight request repeats, in bytes.
const PREFLIGHT_HEADERS_BYTES_MAX: usize = 1 << 10;

/// The health checks accept any `Host`, because load balancers often know only an address of their own for a server.
const HEALTH_PATHS: [&str; 5] =
    ["/livez", "/readyz", "/healthz", "/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"];

static REQUEST_PRIVATE_NETWORK: HeaderName = HeaderName::from_static("access-control-request-private-network");
static ALLOW_PRIVATE_NETWORK: HeaderName = HeaderName::from_static("access-control-allow-private-network");
static SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
static SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");

/// The address of this server that received a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum LocalAddress {
    /// Only programs on this machine can reach it, including browsers that show pages of anybody.
    Loopback,
    /// Other machines can reach it.
    Other,
    /// An application serves the router, and only the application knows the address.
    Unknown,
}

impl From<IpAddr> for LocalAddress {
    fn from(address: IpAddr) -> Self {
        if address.to_canonical().is_loopback() { Self::Loopback } else { Self::Other }
    }
}

/// Which web pages may use the server.
#[derive(Clone, Debug, Default)]
pub(in crate::server) struct Access {
    origins: Vec<AllowedOrigin>,
    hosts: Vec<AllowedHost>,
    dynamic_hosts: Option<DynamicHosts>,
}

/// Hosts that can change while the server runs.
#[derive(Clone)]
struct DynamicHosts(Arc<dyn Fn() -> Vec<AllowedHost> + Send + Sync>);

impl fmt::Debug for DynamicHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries((self.0)()).finish()
    }
}

/// What the response to an accepted request tells the browser.
#[derive(Debug)]
pub(in crate::server) struct CorsHeaders {
    /// The allowed origin that may read the response.
    allow_origin: Option<HeaderValue>,
    /// Whether a request from another page could get another response, so that caches must keep them apart.
    varies: bool,
}

impl Access {
    pub(in crate::server) fn allow_origin(&mut self, origin: AllowedOrigin) {
        self.origins.push(origin);
    }

    pub(in crate::server) fn allow_host(&mut self, host: AllowedHost) {
        self.hosts.push(host);
    }

    pub(in crate::server) fn allow_dynamic_hosts(
        &mut self,
        hosts: impl Fn() -> Vec<AllowedHost> + Send + Sync + 'static,
    ) {
        self.dynamic_hosts = Some(DynamicHosts(Arc::new(hosts)));
    }

    /// Accepts or rejects a request by the host and the origin that it names. Returns the CORS headers of its response.
    ///
    /// `address` is where the request has arrived. It is `Unknown` if an application serves the router; then `Host` may
    /// be missing. Health checks may name any host, because load balancers often use a name of their own.
    pub(in crate::server) fn check(&self, address: LocalAddress, head: &Parts) -> Result<CorsHeaders, Rejection> {
        let hosts = hosts(head)?;
        let lacks_host = hosts == [None; 2];
        if lacks_host && head.version == Version::HTTP_11 && address != LocalAddress::Unknown {
            return Err(malformed("the header `Host` is missing"));
        }
        // The first host in the request that is not a name of this server, which may mean DNS rebinding.
        let foreign_host = || hosts.iter().flatten().find(|host| !self.allows_host(address, host));
        let checks_host = match address {
            LocalAddress::Loopback => true,
            // Other machines reach this address by names that the server does not know.
            LocalAddress::Other => false,
            // An application that serves the router opts in by allowing a host.
            LocalAddress::Unknown => !self.hosts.is_empty(),
        };
        if checks_host
            && let Some(host) = foreign_host()
            && !is_health_check(head)
        {
            return Err(denied(format!(
                "the host `{}` is not allowed: use an IP address or `localhost`, or allow the host \
                 (`HttpServer::allow_host`, or --allow-host)",
                Excerpt(host)
            )));
        }
        // A page under a foreign name is not one of this server, even if its origin matches that name.
        let own_host = || {
            let [in_target, in_header] = hosts;
            if foreign_host().is_some() { None } else { in_target.or(in_header) }
        };
        self.check_origin(head, own_host)
    }

    /// Accepts or rejects a call in native gRPC. Such a client may send any host and any metadata, so its call
    /// is accepted unless it may come from a browser.
    ///
    /// A page can imitate such a call, and a proxy can translate a page's gRPC-Web into one. But a browser names the
    /// page in each `POST`, so the rules apply to every call with a header that a browser may have written.
    pub(in crate::server) fn check_grpc(&self, address: LocalAddress, head: &Parts) -> Result<CorsHeaders, Rejection> {
        // gRPC metadata can be named `origin`, too. Only a value that a browser could send counts.
        let is_page = |origin: &HeaderValue| origin.is_empty() || origin == "null" || origin.as_bytes().contains(&b':');
        let is_http2_post = head.method == Method::POST && head.version == Version::HTTP_2;
        let has_browser_header = head.headers.get_all(header::ORIGIN).iter().any(is_page)
            || head.headers.contains_key(header::REFERER)
            || head.headers.contains_key(&SEC_FETCH_SITE);
        if !is_http2_post || has_browser_header {
            return self.check(address, head);
        }
        Ok(CorsHeaders { allow_origin: None, varies: false })
    }

    /// Accepts requests of allowed origins, of the server's own pages, and of programs that are not browsers.
    ///
    /// `own_host` returns the host that the request names, or `None` if that is not a name of this server.
    fn check_origin<'a>(
        &self,
        head: &Parts,
        own_host: impl FnOnce() -> Option<&'a str>,
    ) -> Result<CorsHeaders, Rejection> {
        // If any origin is allowed, responses depend on `Origin`, and caches must be told so with `Vary`.
        let varies = !self.origins.is_empty();
        let mut origins = header_values(&head.headers, &header::ORIGIN);
        let Some(origin) = origins.next() else {
            // Without `Origin`, only `Sec-Fetch-Site` can reveal that another page has made the request.
            check_fetch_metadata(head)?;
            return Ok(CorsHeaders { allow_origin: None, varies });
        };
        let text = origin.to_str().unwrap_or_default();
        let parsed: Option<AllowedOrigin> = text.parse().ok();
        let is_only_origin = origins.next().is_none();
        if is_only_origin && let Some(parsed) = parsed {
            if self.origins.contains(&parsed) {
                return Ok(CorsHeaders { allow_origin: Some(origin.clone()), varies: true });
            }
            // A page of this server itself needs no CORS headers.
            let own_host = own_host().and_then(Authority::parse);
            if own_host.is_some_and(|host| parsed.is_served_by(&host)) {
                return Ok(CorsHeaders { allow_origin: None, varies });
            }
        }
        Err(denied(format!(
            "pages of the origin `{}` may not use this server unless the origin is allowed \
             (`HttpServer::allow_origin`, or --allow-origin)",
            Excerpt(text)
        )))
    }

    /// Whether `text` is a name of this server, and not one that a page has pointed at it. IP addresses and `localhost`
    /// always are, since no page can redirect them. So are the allowed hosts: the fixed ones, and the dynamic ones,
    /// which can change while the server runs.
    fn allows_host(&self, address: LocalAddress, text: &str) -> bool {
        let Some(host) = Authority::parse(text) else { return false };
        if self.hosts.iter().any(|allowed| allowed.matches(&host)) || host.is_safe() {
            return true;
        }
        // An application that serves the router under its own name need not repeat that name here.
        if address == LocalAddress::Unknown && self.hosts.is_empty() {
            return true;
        }
        let Some(DynamicHosts(current_hosts)) = &self.dynamic_hosts else { return false };
        current_hosts().iter().any(|allowed| allowed.matches(&host))
    }
}

impl CorsHeaders {
    /// Adds the headers to a response. Call this last: the page may read only the headers that are there already.
    pub(in crate::server) fn apply(self, response: &mut Response<Body>) {
        if self.varies {
            response.headers_mut().append(header::VARY, HeaderValue::from_static("origin"));
        }
        let Some(origin) = self.allow_origin else { return };
        let headers = response.headers_mut();
        // The exposed headers are listed by name, because `*` is not a wildcard for a request with credentials.
        let names = headers.keys().map(HeaderName::as_str).filter(|name| !name.starts_with("access-control-"));
        let names = HeaderValue::try_from(names.collect::<Vec<_>>().join(", ")).expect("names are visible ASCII");
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, names);
        // The origin `null` gets no credentials, because any page can take it with a sandboxed frame.
        if origin != "null" {
            headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
}

/// The hosts that a request names: the one in its URL, and the one in its header `Host`. Fails if it has several such
/// headers.
fn hosts(head: &Parts) -> Result<[Option<&str>; 2], Rejection> {
    let mut headers = head.headers.get_all(header::HOST).iter();
    // A value that is not ASCII becomes a text that matches no allowed host.
    let header = headers.next().map(|host| host.to_str().unwrap_or("\u{fffd}"));
    if headers.next().is_some() {
        return Err(malformed("there is more than one header `Host`"));
    }
    Ok([head.uri.authority().map(|authority| authority.as_str()), header])
}

/// Refuses requests that other pages make without an `Origin`, such as for images. A person who follows a link is
/// welcome.
fn check_fetch_metadata(head: &Parts) -> Result<(), Rejection> {
    let has_any = |name: &HeaderName, words: &[&str]| {
        let values = header_values(&head.headers, name);
        values.filter_map(|value| value.to_str().ok()).any(|value| words.contains(&value.trim()))
    };
    let is_navigation =
        || [Method::GET, Method::HEAD].contains(&head.method) && has_any(&SEC_FETCH_MODE, &["navigate"]);
    if has_any(&SEC_FETCH_SITE, &["cross-site", "same-site"]) && !is_navigation() {
        return Err(denied("pages of other origins may not use this server".to_owned()));
    }
    Ok(())
}

/// The response to a preflight request, by which a browser asks whether a page may send the actual one. `None` for any
/// other request.
pub(in crate::server) fn preflight(head: &Parts) -> Option<Response<Body>> {
    let headers: &HeaderMap = &head.headers;
    if head.method != Method::OPTIONS || !headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD) {
        return None;
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let allow = response.headers_mut();
    allow.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, HEAD, POST"));
    allow.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(PREFLIGHT_MAX_AGE));
    let requested = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS);
    if let Some(requested) = requested.filter(|names| names.len() <= PREFLIGHT_HEADERS_BYTES_MAX) {
        allow.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
    }
    // Some browsers ask this before a public page may reach a private address.
    if headers.contains_key(&REQUEST_PRIVATE_NETWORK) {
        allow.insert(ALLOW_PRIVATE_NETWORK.clone(), HeaderValue::from_static("true"));
    }
    Some(response)
}

fn denied(message: String) -> Rejection {
    RpcError::new(Code::PermissionDenied, message).not_executed().into()
}

fn malformed(message: &str) -> Rejection {
    RpcError::invalid_argument(message).into()
}

pub(in crate::server) fn is_health_check(head: &Parts) -> bool {
    HEALTH_PATHS.contains(&head.uri.path())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use http::Request;

    use super::*;

    fn head(method: &str, target: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::builder().method(method).uri(target);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    fn access(origins: &[&str], hosts: &[&str]) -> Access {
        Access {
            origins: origins.iter().map(|origin| origin.parse().unwrap()).collect(),
            hosts: hosts.iter().map(|host| host.parse().unwrap()).collect(),
            dynamic_hosts: None,
        }
    }

    /// The status of a `POST /put`; 0 where it may go on.
    fn post(access: &Access, address: LocalAddress, headers: &[(&str, &str)]) -> u16 {
        access.check(address, &head("POST", "/put", headers)).err().map_or(0, |rejection| rejection.status().as_u16())
    }

    #[test]
    fn on_a_loopback_address_a_host_is_an_address_or_listed() {
        let access = access(&[], &["Kv.Example.com", "other:99"]);
        let status = |host: &str| post(&access, LocalAddress::Loopback, &[("host", host)]);
        for host in [
            "127.0.0.1:7101",
            "127.9.9.9",
            "10.0.0.1",
            "[::1]:7101",
            "[::1]",
            "[fe80::1%25eth0]:1",
            "localhost",
            "LOCALHOST:80",
            "localhost.",
            "localhost.:7101",
            "kv.example.com",
            "KV.EXAMPLE.COM.:12",
            "other:99",
            "localhost:",
        ] {
            assert_eq!(status(host), 0, "{host}");
        }
        for host in [
            "",
            "evil.com",
            "evil.com:7101",
            "127.0.0.1.evil.com",
            "localhost.evil.com",
            "evil-localhost",
            "x.kv.example.com",
            "other",
            "other:98",
            "localhost..",
            "127.0.0.1@evil.com",
            "evil.com#127.0.0.1",
            "127.0.0.1:7101:1",
            "::1",
            "[::1",
            "[::1]x",
            "[evil.com]",
            "127.1",
            "0x7f.0.0.1",
            "localhost:port",
            "localhost:70000",
            "localhost/x",
            "localhost,evil.com",
            "local host",
        ] {
            assert_eq!(status(host), 403, "{host}");
            assert_eq!(post(&access, LocalAddress::Other, &[("host", host)]), 0, "{host}, without an origin");
        }
        let both = [("host", "localhost"), ("host", "localhost")];
        assert_eq!(post(&access, LocalAddress::Loopback, &both), 400);
        assert_eq!(post(&access, LocalAddress::Other, &[]), 400);
        let target = |target| head("GET", target, &[("host", "localhost")]);
        let refused = |target: &Parts| access.check(LocalAddress::Loopback, target).is_err();
        assert!(!refused(&target("http://127.0.0.1:7101/put")) && refused(&target("http://evil.com/put")));
        for path in ["/livez", "/readyz", "/healthz"] {
            assert!(!refused(&head("GET", path, &[("host", "evil.com")])), "{path}");
        }
        assert!(refused(&head("GET", "/livez/x", &[("host", "evil.com")])));
    }

    #[test]
    fn pages_of_other_origins_are_refused() {
        let access =
            access(&["https://ok.example:8443", "http://ok.example", "chrome-extension://abc"], &["kv.example"]);
        let check = |address: LocalAddress, host: &str, origin: &str| {
            post(&access, address, &[("host", host), ("origin", origin)])
        };
        for (host, origin) in [
            ("127.0.0.1:7101", "http://127.0.0.1:7101"),
            ("localhost", "http://localhost"),
            ("localhost", "http://localhost:80"),
            ("localhost:443", "https://LOCALHOST"),
            ("[::1]:7101", "http://[::1]:7101"),
            ("kv.example", "https://kv.example"),
            ("kv.example:7101", "http://KV.example.:7101"),
            ("10.0.0.1", "https://ok.example:8443"),
            ("10.0.0.1", "http://ok.example:80"),
            ("10.0.0.1", "HTTP://OK.example"),
            ("10.0.0.1", "chrome-extension://abc"),
        ] {
            assert_eq!(check(LocalAddress::Loopback, host, origin), 0, "{host} {origin}");
            assert_eq!(check(LocalAddress::Other, host, origin), 0, "{host} {origin}");
        }
        for (host, origin) in [
            ("127.0.0.1:7101", "http://127.0.0.1:7102"),
            ("127.0.0.1:7101", "http://127.0.0.1"),
            ("localhost", "http://127.0.0.1"),
            ("10.0.0.1", "null"),
            ("10.0.0.1", ""),
            ("10.0.0.1", "https://evil.com"),
            ("10.0.0.1", "https://ok.example"),
            ("10.0.0.1", "https://ok.example:8443/"),
            ("10.0.0.1", "https://ok.example:8443.evil.com"),
            ("10.0.0.1", "http://10.0.0.1@evil.com"),
            ("10.0.0.1", "http://10.0.0.1, http://evil.com"),
            ("localhost", "ftp://localhost"),
            ("localhost", "localhost"),
            ("10.0.0.1", "chrome-extension://abd"),
        ] {
            assert_eq!(check(LocalAddress::Loopback, host, origin), 403, "{host} {origin}");
            assert_eq!(check(LocalAddress::Other, host, origin), 403, "{host} {origin}");
        }
        // A page whose server has taken the address of this one: its name is not listed.
        assert_eq!(check(LocalAddress::Other, "evil.com", "http://evil.com"), 403);
        let twice = [("host", "localhost"), ("origin", "http://localhost"), ("origin", "http://localhost")];
        assert_eq!(post(&access, LocalAddress::Loopback, &twice), 403);
    }

    #[test]
    fn an_application_that_serves_the_router_needs_no_list() {
        let own = [("host", "app.example"), ("origin", "https://app.example")];
        let foreign = [("host", "app.example"), ("origin", "https://evil.com")];
        assert_eq!(post(&access(&[], &[]), LocalAddress::Unknown, &own), 0);
        assert_eq!(post(&access(&[], &[]), LocalAddress::Unknown, &foreign), 403);
        assert_eq!(post(&access(&[], &[]), LocalAddress::Unknown, &[]), 0);
        assert_eq!(post(&access(&[], &["app.example"]), LocalAddress::Unknown, &own), 0);
        assert_eq!(post(&access(&[], &["other.example"]), LocalAddress::Unknown, &own), 403);
    }

    #[test]
    fn requests_of_other_sites_without_an_origin_are_visits_or_refused() {
        let access = Access::default();
        for (method, site, mode, passes) in [
            ("GET", "cross-site", "navigate", true),
            ("GET", "same-site", "navigate", true),
            ("GET", "cross-site", "no-cors", false),
            ("GET", "same-site", "no-cors", false),
            ("POST", "cross-site", "navigate", false),
            ("POST", "same-origin", "cors", true),
            ("POST", "none", "navigate", true),
            ("OPTIONS", "cross-site", "cors", false),
        ] {
            let head =
                head(method, "/put", &[("host", "10.0.0.1"), ("sec-fetch-site", site), ("sec-fetch-mode", mode)]);
            assert_eq!(access.check(LocalAddress::Other, &head).is_ok(), passes, "{method} {site} {mode}");
        }
    }

    #[test]
    fn hosts_may_change_while_the_server_runs() {
        let mut access = Access::default();
        let hosts = Arc::new(std::sync::Mutex::new(Vec::new()));
        let read = hosts.clone();
        access.allow_dynamic_hosts(move || read.lock().unwrap().clone());
        let passes = |access: &Access| {
            access.check(LocalAddress::Loopback, &head("POST", "/put", &[("host", "node-4:7101")])).is_ok()
        };
        assert!(!passes(&access));
        hosts.lock().unwrap().push("node-4:7101".parse().unwrap());
        assert!(passes(&access));
        hosts.lock().unwrap().clear();
        assert!(!passes(&access));
    }

    #[test]
    fn listed_pages_are_named_in_the_response() {
        let access = access(&["https://ok.example", "null"], &[]);
        for origin in ["https://ok.example", "null"] {
            let asks = [
                ("host", "10.0.0.1"),
                ("origin", origin),
                ("access-control-request-method", "POST"),
                ("access-control-request-headers", "content-type, x-mine"),
            ];
            let head = head("OPTIONS", "/put", &asks);
            let mut response = preflight(&head).unwrap();
            access.check(LocalAddress::Other, &head).ok().unwrap().apply(&mut response);
            let value = |name: &str| response.headers().get(name).map(|value| value.to_str().unwrap());
            assert_eq!(value("access-control-allow-origin"), Some(origin));
            assert_eq!(value("access-control-allow-headers"), Some("content-type, x-mine"));
            assert_eq!(value("vary"), Some("origin"));
        }
        assert!(preflight(&head("OPTIONS", "/put", &[])).is_none());
        assert!("https://ok.example/path".parse::<AllowedOrigin>().is_err() && "*".parse::<AllowedOrigin>().is_err());
        for text in ["null", "https://ok.example:443", "app://[::1]", "http://10.0.0.1:99"] {
            let origin: AllowedOrigin = text.parse().unwrap();
            assert_eq!(origin.to_string().parse(), Ok(origin), "{text}");
        }
        let host: AllowedHost = "[::1]:7".parse().unwrap();
        assert_eq!(host.to_string(), "[::1]:7");
        assert!("a b".parse::<AllowedHost>().is_err() && "http://a".parse::<AllowedHost>().is_err());
    }
}
