//! Arguments that several commands share, and the parsers for their values.

use std::ffi::OsStr;
use std::time::Duration;

use clap::Args;
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use tokio::time::Instant;
pub(super) use traitwire::cli::quantities::{List, ListOf, bytes, items, seconds, seconds_or_zero};
use traitwire::{RpcClient, RpcClientBuilder};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::LEASED_NAME_BYTES_MAX;
use traitwire_kv::services::raft::ClusterId;
use traitwire_kv::store::KEY_BYTES_MAX;
use traitwire_kv::url::{InvalidUrl, ServerUrl};
use traitwire_raft::client::ClusterTransport;

use super::failure::Failure;
use super::http::HttpClient;

/// The name of a cluster unless the operator chooses one.
pub(super) const DEFAULT_CLUSTER: &str = "traitwire";

/// The time limit of a call without a deadline.
const UNBOUNDED: Duration = Duration::from_secs(u64::MAX / 1_000);

/// What the URLs of etcd begin with, to tell them from those of nodes.
const ETCD_SCHEME: &str = "etcd://";
/// Where etcd listens for clients.
const ETCD_PORT: u16 = 2379;

/// The servers to call.
#[derive(Args, Clone)]
pub(super) struct Endpoints {
    /// The URLs of one or more nodes, separated by commas. `kv`, `lease` and `lock` also work with etcd, at
    /// etcd://HOST:PORT or etcd://USER:PASSWORD@HOST:PORT.
    #[arg(
        id = "urls",
        long = "endpoints",
        value_name = "URL,…",
        env = "TRAITWIRE_ENDPOINTS",
        default_value = "http://127.0.0.1:7101",
        value_parser = ListOf(EndpointParser)
    )]
    lists: Vec<List<String>>,
    #[command(flatten)]
    http: HttpClient,
    /// The cluster to which all calls belong, once it is known.
    #[arg(skip)]
    cluster_id: Option<ClusterId>,
}

impl Endpoints {
    fn urls(&self) -> impl Iterator<Item = &String> {
        items(&self.lists)
    }

    /// Refuses members of etcd for a command that needs nodes. Their URLs may contain a password, so none is shown.
    pub(super) fn refuse_etcd(&self) -> Result<(), Failure> {
        if self.urls().any(|url| url.starts_with(ETCD_SCHEME)) {
            return Err(Failure::usage("--endpoints: only `kv`, `lease` and `lock` work with etcd: use `etcdctl`"));
        }
        Ok(())
    }

    /// The same servers, once it is certain that they belong to one cluster. Nodes of other clusters then refuse the
    /// calls.
    pub(super) async fn in_one_cluster(&self) -> Result<Self, Failure> {
        self.refuse_etcd()?;
        if self.urls().count() == 1 {
            return Ok(self.clone());
        }
        let http = self.http.clone();
        let nodes = ClusterTransport::connecting(self.urls().cloned(), move |url| http.client(url).build());
        let cluster_id = nodes.cluster_id().await.map_err(|error| Failure::rpc(&error))?;
        Ok(Self { cluster_id, ..self.clone() })
    }

    /// Returns a client for each node. Its calls end at the deadline.
    pub(super) fn clients(&self, deadline: Option<Instant>) -> impl Iterator<Item = (String, RpcClient)> {
        // The id tells a proxy which calls belong to one command.
        let id = std::process::id() as usize;
        self.urls().map(move |url| {
            let left = deadline.map_or(UNBOUNDED, |deadline| deadline.saturating_duration_since(Instant::now()));
            (url.clone(), self.client(url).client_id(id).timeout(left).build())
        })
    }

    /// Returns a client of the store that these nodes serve.
    pub(super) fn kv(&self) -> ClusterKvClient {
        if self.urls().any(|url| url.starts_with(ETCD_SCHEME)) {
            let http = self.http.certified();
            return ClusterKvClient::etcd_through(self.urls().map(|url| etcd_url(url, http.is_some())), http);
        }
        let (id, http) = (std::process::id() as usize, self.http.clone());
        let connect = move |url: &str| http.apply(ClusterTransport::node_client(url)).client_id(id).build();
        ClusterKvClient::connecting(self.urls().cloned(), connect)
    }

    /// The HTTP client that fetches documents.
    pub(super) fn http(&self) -> &HttpClient {
        &self.http
    }

    /// The settings of a client for another member of the cluster.
    pub(super) fn client(&self, url: &str) -> RpcClientBuilder {
        let client = self.http.client(url);
        match self.cluster_id {
            Some(cluster_id) => ClusterTransport::in_cluster(client, cluster_id),
            None => client,
        }
    }

    /// The same, with a time limit for all calls that have none of their own.
    pub(super) fn kv_within(&self, time: Duration) -> ClusterKvClient {
        self.kv().with_timeout(time)
    }
}

/// The URL at which a member of etcd listens for HTTP, with TLS if there are certificates. Without a port, it is the
/// usual one.
fn etcd_url(endpoint: &str, has_certificates: bool) -> String {
    let scheme = if has_certificates { "https" } else { "http" };
    let address = endpoint.trim_start_matches(ETCD_SCHEME).trim_start_matches("http://").trim_end_matches('/');
    let is_port = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| is_port(port));
    if has_port { format!("{scheme}://{address}") } else { format!("{scheme}://{address}:{ETCD_PORT}") }
}

/// Parses an endpoint. With a plain function as the parser, clap would repeat an invalid URL with its password.
#[derive(Clone)]
struct EndpointParser;

impl TypedValueParser for EndpointParser {
    type Value = String;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<String, clap::Error> {
        // A comma in a password splits the URL before its `@`.
        let Some(text) = value.to_str().filter(|text| text.contains('@') || text.starts_with("etcd")) else {
            return endpoint.parse_ref(command, arg, value);
        };
        endpoint(text).map_err(|InvalidUrl { problem, .. }| {
            let message = format!("one of --endpoints is not a valid server URL: {problem}\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).with_cmd(command)
        })
    }
}

/// Checks the URL of a node, or of a member of an etcd cluster.
fn endpoint(text: &str) -> Result<String, InvalidUrl> {
    match text.strip_prefix(ETCD_SCHEME) {
        Some(address) => {
            let (user, host) = address.rsplit_once('@').unwrap_or(("", address));
            if user.contains(['/', '?', '#', '@', '\\']) {
                let problem = "write special characters of the password as %XX, such as %2F for /".to_owned();
                return Err(InvalidUrl { url: format!("{ETCD_SCHEME}{host}"), problem });
            }
            server_url(&format!("http://{host}")).map(|_| text.to_owned())
        }
        None => server_url(text),
    }
}

/// Checks the URL of a server.
pub(super) fn server_url(text: &str) -> Result<String, InvalidUrl> {
    text.parse::<ServerUrl>().map(|url| url.to_string())
}

/// Checks a key of the store.
pub(super) fn key(text: &str) -> Result<String, String> {
    within("a key", KEY_BYTES_MAX, text)
}

/// Checks the name of a lock.
pub(super) fn lock_name(text: &str) -> Result<String, String> {
    within("the name of a lock", LEASED_NAME_BYTES_MAX, text)
}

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
