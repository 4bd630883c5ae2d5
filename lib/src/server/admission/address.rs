//! Origins and hosts, as in the settings of a server and the headers of a request.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use crate::log::Excerpt;

/// The origin of web pages, such as `https://example.com:8443`, or `null` for pages without one.
///
/// ```
/// use traitwire::{AllowedOrigin, HttpServer, InvalidAddress};
///
/// fn allow_frontend(server: HttpServer) -> Result<HttpServer, InvalidAddress> {
///     let origin: AllowedOrigin = "https://example.com".parse()?;
///     Ok(server.allow_origin(origin))
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedOrigin(Option<WebOrigin>);

/// A host name of a server, such as `kv.example.com`, with or without a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedHost(Authority);

/// The error for a text that is not an [`AllowedOrigin`] or an [`AllowedHost`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a valid {what}, such as `{example}`")]
pub struct InvalidAddress {
    text: String,
    what: &'static str,
    example: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct WebOrigin {
    scheme: String,
    host: Host,
    port: Option<u16>,
}

/// A host and an optional port, as in the header `Host`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::server) struct Authority {
    host: Host,
    port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Host {
    Ip(IpAddr),
    /// In lower case and without a final dot, so that equal names compare equal.
    Name(String),
}

impl FromStr for AllowedOrigin {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        if text == "null" {
            return Ok(Self(None));
        }
        WebOrigin::parse(text).map(|origin| Self(Some(origin))).ok_or_else(|| InvalidAddress {
            text: Excerpt(text).to_string(),
            what: "origin",
            example: "https://example.com:8443",
        })
    }
}

impl FromStr for AllowedHost {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        Authority::parse(text).map(Self).ok_or_else(|| InvalidAddress {
            text: Excerpt(text).to_string(),
            what: "host",
            example: "kv.example.com",
        })
    }
}

impl fmt::Display for AllowedOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(WebOrigin { scheme, host, port }) = &self.0 else { return f.write_str("null") };
        write!(f, "{scheme}://{}", Authority { host: host.clone(), port: *port })
    }
}

impl fmt::Display for AllowedHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Ip(IpAddr::V6(address)) => write!(f, "[{address}]")?,
            Host::Ip(IpAddr::V4(address)) => write!(f, "{address}")?,
            Host::Name(name) => f.write_str(name)?,
        }
        if let Some(port) = self.port {
            write!(f, ":{port}")?;
        }
        Ok(())
    }
}

impl AllowedOrigin {
    /// Whether pages of this origin come from the server with the name `host`, possibly through a proxy that adds TLS.
    pub(super) fn is_served_by(&self, host: &Authority) -> bool {
        let Some(origin) = &self.0 else { return false };
        // This server has no pages of other schemes than HTTP and HTTPS.
        let Some(default_port) = default_port(&origin.scheme) else { return false };
        origin.host == host.host && origin.port == Some(host.port.unwrap_or(default_port))
    }
}

impl AllowedHost {
    /// Whether `host` is this host. An allowed host without a port stands for all ports.
    pub(in crate::server) fn matches(&self, host: &Authority) -> bool {
        self.0.host == host.host && (self.0.port.is_none() || self.0.port == host.port)
    }
}

impl WebOrigin {
    fn parse(text: &str) -> Option<Self> {
        let (scheme, authority) = text.split_once("://")?;
        let is_scheme = |letter: char| letter.is_ascii_alphanumeric() || "+-.".contains(letter);
        if scheme.is_empty() || !scheme.chars().all(is_scheme) {
            return None;
        }
        let scheme = scheme.to_ascii_lowercase();
        let Authority { host, port } = Authority::parse(authority)?;
        Some(Self { port: port.or(default_port(&scheme)), scheme, host })
    }
}

fn default_port(scheme: &str) -> Option<u16> {
    match scheme {
        "http" => Some(80),
        "https" => Some(443),
        _ => None,
    }
}

impl Authority {
    /// Reads a name, an IPv4 address or an `[IPv6 address]`, each with an optional `:port`. An empty port, as in
    /// `host:`, counts as none. Returns `None` if the host or the port is invalid.
    pub(in crate::server) fn parse(text: &str) -> Option<Self> {
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (address, port) = rest.split_once(']')?;
                // A zone, as in `fe80::1%eth0`, names a network interface and is not part of the address.
                let address = address.split_once('%').map_or(address, |(address, _)| address);
                let address: Ipv6Addr = address.parse().ok()?;
                (Host::Ip(address.to_canonical()), port)
            }
            None => {
                let end = text.find(':').unwrap_or(text.len());
                (Host::parse(&text[..end])?, &text[end..])
            }
        };
        let port = match port.strip_prefix(':') {
            Some("") => None,
            Some(digits) if digits.bytes().all(|digit| digit.is_ascii_digit()) => Some(digits.parse().ok()?),
            Some(_) => return None,
            None if port.is_empty() => None,
            None => return None,
        };
        Some(Self { host, port })
    }

    /// Whether this host is safe from DNS rebinding. That holds for IP addresses and `localhost`, which the owner of a
    /// web page cannot point at another machine.
    pub(super) fn is_safe(&self) -> bool {
        match &self.host {
            Host::Ip(_) => true,
            Host::Name(name) => name == "localhost",
        }
    }
}

impl Host {
    fn parse(text: &str) -> Option<Self> {
        if let Ok(address) = text.parse::<Ipv4Addr>() {
            return Some(Self::Ip(address.into()));
        }
        let name = text.strip_suffix('.').unwrap_or(text);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let is_name = !name.is_empty() && !name.ends_with('.') && name.bytes().all(is_plain);
        is_name.then(|| Self::Name(name.to_ascii_lowercase()))
    }
}
