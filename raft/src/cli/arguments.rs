//! Arguments that several commands share, and the parsers for their values.

use std::ffi::OsStr;
use std::fmt;
use std::time::Duration;

use clap::Args;
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use tokio::time::Instant;
pub use traitwire::cli::quantities::{List, ListOf, bytes, items, seconds, seconds_or_zero};
use traitwire::{RpcClient, RpcClientBuilder};

use super::application::application;
use super::extras::Foreign;
use super::failure::Failure;
use super::http::HttpClient;
use super::node_order::{Wanted, best_first};
use crate::client::ClusterTransport;
use crate::services::raft::ClusterId;
use crate::url::{InvalidUrl, ServerUrl};

/// The time limit of a call without a deadline.
const UNBOUNDED: Duration = Duration::from_secs(u64::MAX / 1_000);

/// The options with which a command reaches a cluster: its URLs, certificates and token. Add them to a command with
/// `#[command(flatten)]`.
#[derive(Args, Clone)]
#[command(about = None, long_about = None)]
pub struct Endpoints {
    /// The URLs of one or more nodes, separated by commas.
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

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoints").finish_non_exhaustive()
    }
}

impl Endpoints {
    /// A client of the cluster, for the stub of its service.
    pub fn cluster(&self) -> RpcClient {
        ClusterTransport::connecting(self.urls().cloned(), self.connect()).into_client()
    }

    /// Makes the client of one node.
    #[doc(hidden)]
    pub fn connect(&self) -> impl Fn(&str) -> RpcClient + Send + Sync + use<> {
        let id = std::process::id() as usize;
        let http = self.http.clone();
        move |url| http.apply(ClusterTransport::node_client(url)).client_id(id).build()
    }

    #[doc(hidden)]
    pub fn urls(&self) -> impl Iterator<Item = &String> {
        items(&self.lists)
    }

    /// Refuses the URLs of foreign servers (those that are not nodes), for a command that needs nodes. Such a URL may
    /// contain a password, so none is shown.
    pub(super) fn refuse_foreign(&self) -> Result<(), Failure> {
        match self.urls().find_map(|url| foreign(url)) {
            Some(foreign) => Err(Failure::usage(format_args!("--endpoints: {}", foreign.refusal))),
            None => Ok(()),
        }
    }

    /// Returns the same endpoints with the best node first, and those that do not answer last. They are bound to their
    /// cluster, so that nodes of others refuse the calls. A single URL is not asked, and stays unbound.
    ///
    /// # Errors
    /// If the nodes name several clusters. Also for a *foreign* URL, whose scheme is that of another kind of server.
    pub(super) async fn find(&self, wanted: Wanted) -> Result<Self, Failure> {
        self.refuse_foreign()?;
        if self.urls().count() == 1 {
            return Ok(self.clone());
        }
        let bound = self.in_one_cluster().await?;
        let urls = best_first(bound.clients(None).collect(), wanted).await;
        Ok(Self { lists: vec![List(urls)], ..bound })
    }

    /// Reads the file of the token again. Returns whether later clients have another token.
    pub(super) fn reload_token(&mut self) -> bool {
        self.http.reload_token()
    }

    async fn in_one_cluster(&self) -> Result<Self, Failure> {
        if self.cluster_id.is_some() {
            return Ok(self.clone());
        }
        let http = self.http.clone();
        let nodes = ClusterTransport::connecting(self.urls().cloned(), move |url| http.client(url).build());
        let cluster_id = nodes.cluster_id().await.map_err(|error| Failure::rpc(&error))?;
        Ok(Self { cluster_id, ..self.clone() })
    }

    /// Returns a client for each node. Its calls end at the deadline.
    pub(super) fn clients(&self, deadline: Option<Instant>) -> impl Iterator<Item = (String, RpcClient)> {
        self.urls().map(move |url| (url.clone(), self.client_until(url, deadline)))
    }

    /// The same for one node.
    pub(super) fn client_until(&self, url: &str, deadline: Option<Instant>) -> RpcClient {
        // The id tells a proxy which calls belong to one command.
        let id = std::process::id() as usize;
        let left = deadline.map_or(UNBOUNDED, |deadline| deadline.saturating_duration_since(Instant::now()));
        self.client(url).client_id(id).timeout(left).build()
    }

    /// The HTTP client that fetches documents.
    #[doc(hidden)]
    pub fn http(&self) -> &HttpClient {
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
}

/// `--json` for a command whose output is JSON anyway, so that a script can pass the flag to every command.
#[derive(Args)]
#[command(about = None, long_about = None)]
pub(super) struct JsonFailures {
    /// Print a failure as JSON too. It is then `{"error":{"code","message"}}` on standard output.
    // `variables::parse` acts on it, as for all commands.
    #[arg(id = "json_failures", long = "json")]
    _json: bool,
}

/// Parses an endpoint. With a plain function as the parser, clap would repeat an invalid URL with its password.
#[derive(Clone)]
struct EndpointParser;

impl TypedValueParser for EndpointParser {
    type Value = String;

    /// Checks one URL of `--endpoints`. clap's usual error repeats the value, so a URL that may contain a password gets
    /// an error that does not.
    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<String, clap::Error> {
        if value.as_encoded_bytes().starts_with(b"https") {
            seed_tls();
        }
        // clap lets the function `endpoint` act as a parser, with the usual error.
        let Some(text) = value.to_str().filter(|text| may_contain_password(text)) else {
            return endpoint.parse_ref(command, arg, value);
        };
        endpoint(text).map_err(|InvalidUrl { problem, .. }| {
            let message = format!("one of --endpoints is not a valid server URL: {problem}\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).with_cmd(command)
        })
    }
}

/// Draws the first random bytes, before a command starts its clock. That takes over 0.1 s of CPU time, and on a busy
/// machine seconds, which must not count against the nodes.
fn seed_tls() {
    // If this fails, so does the handshake.
    let _ = aws_lc_rs::rand::fill(&mut [0]);
}

/// Whether a URL must not be shown. A comma in a password splits `scheme://user:a,b@host` before its `@`, so every URL
/// with the scheme of a foreign server (one that is not a node) counts, even without an `@`.
fn may_contain_password(url: &str) -> bool {
    let foreign = application().extras.foreign.as_ref();
    url.contains('@') || foreign.is_some_and(|foreign| url.starts_with(foreign.scheme))
}

/// The kind of the server at a URL, unless it is a node.
fn foreign(url: &str) -> Option<&'static Foreign> {
    let (scheme, _) = url.split_once("://")?;
    application().extras.foreign.as_ref().filter(|foreign| foreign.scheme == scheme)
}

/// Checks one URL of `--endpoints`.
fn endpoint(text: &str) -> Result<String, InvalidUrl> {
    let Some(foreign) = foreign(text) else { return server_url(text) };
    (foreign.check)(text)?;
    Ok(text.to_owned())
}

/// Checks the URL of a server.
pub fn server_url(text: &str) -> Result<String, InvalidUrl> {
    text.parse::<ServerUrl>().map(|url| url.to_string())
}
