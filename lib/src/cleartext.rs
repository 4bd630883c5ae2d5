//! Keeps credentials from leaving this machine without TLS, as after a slip from `https://` to `http://`.
//!
//! Each transport checks a call before it connects or queues it, so the rule also covers headers that a layer adds, and
//! the URLs that a cluster client learns. The Python and TypeScript clients have the same rule.

use std::net::IpAddr;

use http::Uri;
use http::header::AUTHORIZATION;

use crate::call::Call;
use crate::error::{Code, RpcError, RpcResult};
use crate::log::{Excerpt, without_password};

/// The URLs with these schemes are encrypted, or lead to a Unix socket.
const PRIVATE_SCHEMES: [&str; 3] = ["https", "unix", "http+unix"];

/// An extension of a call whose caller trusts the network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Insecure;

/// Decides whether credentials may go to one URL. By default they may.
#[derive(Clone, Debug, Default)]
pub struct CleartextGuard {
    /// The URL without its password, if others could read what is sent there.
    exposed_url: Option<String>,
}

impl CleartextGuard {
    /// The guard of the server at `url`.
    pub fn new(url: &str) -> Self {
        let exposed_url = if is_private(url) { None } else { Some(without_password(url)) };
        Self { exposed_url }
    }

    /// Checks a call, which has credentials if it has the header `Authorization`.
    ///
    /// # Errors
    /// As for [`CleartextGuard::check_secret`].
    #[inline]
    pub fn check(&self, call: &Call) -> RpcResult<()> {
        if self.exposed_url.is_none() || !call.headers.contains_key(AUTHORIZATION) {
            return Ok(());
        }
        self.check_secret(call)
    }

    /// Checks a call for which the transport will send credentials.
    ///
    /// # Errors
    /// `failed_precondition` if they would leave this machine in clear, and the caller has not said `insecure`.
    pub fn check_secret(&self, call: &Call) -> RpcResult<()> {
        let Some(url) = &self.exposed_url else { return Ok(()) };
        if call.extensions.get::<Insecure>().is_some() {
            return Ok(());
        }
        let message = format!(
            "credentials are not sent to `{}` without TLS: use https://, or on a network that you trust --insecure (in \
             Rust, `insecure()` of `RpcClientBuilder`, `CallOptions` or a forwarding node's `NodeConfig`)",
            Excerpt(url)
        );
        Err(RpcError::new(Code::FailedPrecondition, message).not_executed())
    }
}

/// Whether only this machine can reach an address.
pub fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// Whether no other machine can read what is sent to a URL. Names other than `localhost` do not count, even if they
/// lead to this machine at the moment.
fn is_private(url: &str) -> bool {
    let (scheme, _) = url.split_once(':').unwrap_or_default();
    if PRIVATE_SCHEMES.iter().any(|private| scheme.eq_ignore_ascii_case(private)) {
        return true;
    }
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default();
    host.eq_ignore_ascii_case("localhost") || host.trim_matches(['[', ']']).parse().is_ok_and(is_loopback)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tls_and_this_machine_are_private() {
        for (url, expected) in [
            ("https://kv.example", true),
            ("HTTPS://10.0.0.1:7101/rpc", true),
            ("unix:/run/kv.sock", true),
            ("http+unix://%2Frun%2Fkv.sock/rpc", true),
            ("http://localhost", true),
            ("http://LocalHost:7101/rpc", true),
            ("http://127.0.0.1:7101", true),
            ("http://ada:secret@127.9.9.9", true),
            ("http://[::1]:7101", true),
            ("http://[::ffff:127.0.0.1]:7101", true),
            ("http://10.0.0.1:7101", false),
            ("HTTP://kv.example", false),
            ("http://0.0.0.0:7101", false),
            ("http://[fe80::1]:7101", false),
            ("http://localhost.example", false),
            ("http://127.0.0.1.example", false),
            ("http://localhost:7101@kv.example", false),
            ("http://kv.example\\@localhost", false),
            ("http://kv.example/localhost", false),
            ("http://kv.example#@localhost", false),
            (" http://kv.example", false),
            ("http:kv.example", false),
        ] {
            assert_eq!(is_private(url), expected, "{url}");
        }
    }
}
