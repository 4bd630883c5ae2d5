//! The arguments that name a store, a key or a lock.

use std::sync::Arc;
use std::time::Duration;

use traitwire::RpcClient;
use traitwire_kv::etcd::EtcdTransport;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::LEASED_NAME_BYTES_MAX;
use traitwire_kv::store::KEY_BYTES_MAX;
use traitwire_raft::InvalidUrl;
pub(super) use traitwire_raft::cli::arguments::{Endpoints, List, ListOf, items, seconds, seconds_or_zero, server_url};
use traitwire_raft::cli::extras::Foreign;

/// What the URLs of etcd begin with, to tell them from those of nodes.
const ETCD_SCHEME: &str = "etcd://";
/// Where etcd listens for clients.
const ETCD_PORT: u16 = 2379;

pub(super) const ETCD: Foreign = Foreign {
    scheme: "etcd",
    check: check_etcd,
    help: "`kv`, `lease` and `lock` also work with etcd, at etcd://HOST:PORT or etcd://USER:PASSWORD@HOST:PORT",
    refusal: "only `kv`, `lease` and `lock` work with etcd: use `etcdctl`",
};

/// Makes clients of the store at `--endpoints`, whether that is a cluster of nodes or etcd.
pub(super) trait Store {
    fn kv(&self) -> ClusterKvClient;

    /// The same, with a time limit for all calls that have none of their own.
    fn kv_within(&self, time: Duration) -> ClusterKvClient {
        self.kv().with_timeout(time)
    }
}

impl Store for Endpoints {
    fn kv(&self) -> ClusterKvClient {
        if self.urls().any(|url| url.starts_with(ETCD_SCHEME)) {
            // An HTTP client with the certificates from the command line, if there are any.
            let http = self.http().certified();
            let etcd = EtcdTransport::new(self.urls().map(|url| etcd_url(url, http.is_some())), http);
            let client = self.http().apply(RpcClient::with_transport(Arc::new(etcd)));
            return ClusterKvClient::etcd_with_client(client.build());
        }
        ClusterKvClient::connecting(self.urls().cloned(), self.connect())
    }
}

/// The URL at which a member of etcd listens for HTTP: `http://db:2379` for `etcd://db`, or `https://db:2379` if there
/// are certificates.
fn etcd_url(endpoint: &str, has_certificates: bool) -> String {
    let scheme = if has_certificates { "https" } else { "http" };
    let address = endpoint.trim_start_matches(ETCD_SCHEME).trim_start_matches("http://").trim_end_matches('/');
    let is_port = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| is_port(port));
    if has_port { format!("{scheme}://{address}") } else { format!("{scheme}://{address}:{ETCD_PORT}") }
}

/// Checks the URL of a member of an etcd cluster, `etcd://[USER:PASSWORD@]HOST[:PORT]`.
fn check_etcd(text: &str) -> Result<(), InvalidUrl> {
    let address = text.strip_prefix(ETCD_SCHEME).unwrap_or(text);
    let (user, host) = address.rsplit_once('@').unwrap_or(("", address));
    if user.contains(['/', '?', '#', '@', '\\']) {
        let problem = "write special characters of the password as %XX, such as %2F for /".to_owned();
        return Err(InvalidUrl { url: format!("{ETCD_SCHEME}{host}"), problem });
    }
    server_url(&format!("http://{host}")).map(drop)
}

/// Checks a key of the store.
pub(super) fn key(text: &str) -> Result<String, String> {
    within("a key", KEY_BYTES_MAX, text)
}

/// Checks the name of a lock.
pub(super) fn lock_name(text: &str) -> Result<String, String> {
    within("the name of a lock", LEASED_NAME_BYTES_MAX, text)
}

/// Checks that a text has 1 to `bytes_max` bytes. `what` names it in the error.
fn within(what: &str, bytes_max: usize, text: &str) -> Result<String, String> {
    let bytes = text.len();
    if (1..=bytes_max).contains(&bytes) {
        return Ok(text.to_owned());
    }
    Err(format!("{what} must have 1 to {bytes_max} bytes, not {bytes}"))
}

#[cfg(test)]
mod tests {
    use super::etcd_url;

    #[test]
    fn members_of_etcd_have_a_usual_port() {
        for (endpoint, url) in [
            ("etcd://a:1", "http://a:1"),
            ("etcd://a", "http://a:2379"),
            ("etcd://[::1]", "http://[::1]:2379"),
            ("etcd://[::1]:1/", "http://[::1]:1"),
            ("etcd://ada:secret@a", "http://ada:secret@a:2379"),
            ("http://a:1", "http://a:1"),
        ] {
            assert_eq!(etcd_url(endpoint, false), url);
        }
        assert_eq!(etcd_url("etcd://a", true), "https://a:2379");
    }
}
