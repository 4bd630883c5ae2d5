//! `serve`: runs one node.

pub(super) mod allocator;
mod console;
mod identity;
mod join;
mod metrics;
mod mistakes;
mod options;
mod own_id;
mod own_url;
mod permissions;
mod safeguards;
mod security;
mod settings;
mod socket;
mod stop;
mod tokens;
mod traces;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde_json::json;
use tokio::net::{TcpListener, TcpSocket};
use traitwire::{DocumentInfo, HttpServer, Listener, Tls, raise_descriptor_limit};

use self::identity::Identity;
pub(super) use self::options::NodeOptions;
use self::options::{data_directory, listen_address, peer};
use self::safeguards::Safeguards;
use self::security::{AcceptedCredentials, ClientAuth};
use self::settings::check_writable;
use self::socket::{bind, resolve, url};
use self::stop::stop_requested;
use self::tokens::{RecognizeTokens, TokenFile};
use self::traces::Traces;
use super::application::{Service, application};
use super::arguments::{List, ListOf, items};
use super::extras::{RunningNode, Started};
use super::failure::Failure;
use super::http::CertificateFiles;
use super::output::print_line;
use super::signals::{Signals, stdin_closed};
use crate::program_name::program_name;
use crate::rsm::{ConfigError, NodeConfig, RsmConfig};
use crate::url::ServerUrl;
use crate::{Caller, RequireCaller};

/// The data directory, unless the operator names one.
const DEFAULT_DATA: &str = "./traitwire-data";

/// The number of connections that can wait to be accepted.
const BACKLOG: u32 = 1024;

/// Run one node, alone or in a cluster.
///
/// Once the node listens, its first line on standard output is a JSON object with its URL. The log goes to standard
/// error; the environment variable RUST_LOG filters it, for example RUST_LOG=warn.
///
/// SIGTERM, SIGINT, SIGQUIT and SIGHUP stop the node: it hands the leadership over, answers pending calls, and exits
/// with code 0. A second signal n stops it at once with code 128 + n, which loses nothing that was acknowledged. While
/// --keep-quorum holds the node, it ignores a second SIGTERM. Under `nohup`, it ignores SIGHUP. No signal is needed to
/// reload certificates or tokens.
///
/// Every option has an environment variable: TRAITWIRE_ELECTION_TIMEOUT is --election-timeout. With
/// OTEL_EXPORTER_OTLP_ENDPOINT, the node sends a span for each call to a collector of OpenTelemetry.
///
/// Exit codes: 0 after a signal; 1 the data cannot be used, the address is taken, or the disk has failed; 2 wrong
/// usage.
#[derive(clap::Args)]
pub(super) struct Serve {
    /// The id of this node. An existing data directory contains it; otherwise the default is that of the certificate,
    /// or that of the entry of --peers with this machine's host name and the port of --listen, or 1.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    id: Option<u64>,
    /// The address to listen on. Port 0 selects a free port.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7101", value_parser = listen_address)]
    listen: String,
    /// All nodes of a new cluster, including this one. The nodes bootstrap the cluster once all of them can be reached.
    /// Without this option, the node bootstraps a cluster of its own. Later starts need it only for nodes that have
    /// moved to another URL, because the data directory contains the members.
    #[arg(long, value_name = "1=URL,2=URL,…", value_parser = ListOf(peer))]
    peers: Vec<List<(u64, ServerUrl)>>,
    /// Bootstrap the cluster as soon as a quorum (a majority) of --peers is reachable and empty. The other nodes become
    /// members when they appear. A node with data ignores this option. Remove it after the first start: if a majority
    /// of the data directories is lost later, it bootstraps a new, empty cluster. Without --peers, it bootstraps a
    /// cluster of its own even if another cluster takes it for a member.
    #[arg(long)]
    bootstrap: bool,
    /// The data directory of the node.
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA)]
    #[arg(value_parser = PathBufValueParser::new().try_map(data_directory))]
    data: PathBuf,
    /// Join the cluster of the node at this URL. The new node gets the name of the cluster and a free id, and then
    /// waits for `traitwire member add` or `replace`. A node with data ignores this option.
    #[arg(long, value_name = "URL", conflicts_with_all = ["peers", "bootstrap", "memory"])]
    join: Option<ServerUrl>,
    /// The name of the cluster, the same on all nodes. An existing data directory contains it, and --join takes it from
    /// the cluster; otherwise the default is that of the certificate, or `traitwire`.
    #[arg(long)]
    cluster: Option<String>,
    /// Keep the state only in memory. It is lost when the process exits. Only for a single server.
    #[arg(long, conflicts_with_all = ["peers", "data", "bootstrap"])]
    memory: bool,
    /// Stop when standard input is closed, which also happens when the process at its other end has exited.
    #[arg(long)]
    stop_with_stdin: bool,
    /// When asked to stop, go on serving until the other voters are a quorum without this node. It stops all the same
    /// if the quorum is lost already, if all voters that it reaches are asked to stop too, or in a cluster of fewer
    /// than three voters.
    #[arg(id = "keeps-quorum", long = "keep-quorum")]
    keeps_quorum: bool,
    #[command(flatten)]
    certificates: CertificateFiles,
    /// Whether clients identify themselves by certificates; nodes always do. The default is `required`, or `optional`
    /// with --tokens.
    #[arg(long, value_enum, requires = "cert_file")]
    client_auth: Option<ClientAuth>,
    /// Accept the bearer tokens in this file, which `traitwire token` writes, from callers without a certificate.
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    tokens: Option<PathBuf>,
    /// Listen on an address that other machines can reach although there are no certificates. Anybody there can then
    /// read and change everything, and the tokens of callers are forwarded in clear.
    #[arg(long, conflicts_with = "cert_file")]
    insecure: bool,
    /// Answer health checks and /metrics on this address, too, without TLS. Nothing else is served there.
    #[arg(long, value_name = "HOST:PORT", value_parser = listen_address)]
    metrics_listen: Option<String>,
    /// Check the settings and all files that they name, print the settings as JSON, and exit.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    pub(super) options: NodeOptions,
}

impl Serve {
    /// Runs the node until it is asked to stop or fails, and returns the exit code. With `--check`, it only checks and
    /// prints the settings.
    pub(super) async fn run(self, service: Box<dyn Service>) -> Result<u8, Failure> {
        // These come first, since a slip may explain one of the errors below.
        for slip in super::variables::slips(self.tokens.is_some()) {
            tracing::warn!("{slip}");
        }
        // This is only a check. It fails if a service cannot be served by gRPC, as when the file that records the
        // numbers of its Protobuf fields lacks a field.
        traitwire_schema::grpc::Package::all_in_use(&application().services).map_err(Failure::new)?;
        let tls = self.tls()?;
        let mut config = self.config(tls.as_ref()).await?;
        let tokens = self.tokens.clone().map(TokenFile::open).transpose()?.map(Arc::new);
        let addresses = resolve(&self.listen).await?;
        self.check_exposure(&addresses, tls.as_ref())?;
        self.check_own_url(&config, &addresses, tls.as_ref())?;
        if self.check {
            self.check_without_starting(&config).await?;
            self.print_settings(&config, tls.as_ref())?;
            return Ok(0);
        }
        // Only `serve` raises the limit: child processes inherit it, and those of `lock` may use `select`, which breaks
        // with a higher one.
        raise_descriptor_limit();
        // Binding before the data is opened reveals a taken address first. Listening comes later, so that clients
        // connect only to a node whose data is usable.
        let socket = bind(&self.listen, &addresses)?;
        let monitoring = self.monitoring().await?;
        // Other nodes reach this one at this URL. It is known only now, because `--listen` may have port 0.
        config.url = socket.local_addr().ok().and_then(|address| self.own_url(address, tls.as_ref()));
        let node_config = if self.memory { None } else { Some(config.clone()) };
        let Started { mut server, mut node } = service.start(node_config)?;
        // A node with data adds this check of its callers itself.
        if self.memory && tls.is_some() {
            server = server.outer_layer(RequireCaller::new(&config.cluster));
        }
        server = console::add(self.options.configure(server).threads(self.options.threads()));
        let token_status = tokens.as_deref().map(TokenFile::status);
        let raft = node.as_ref().map(|node| node.raft.clone());
        if let Some(tls) = tls.clone() {
            let host = self.own_host(&config, &addresses, Some(&tls));
            server = Safeguards { tls, host, tokens: token_status.clone() }.watch(server, raft);
            let cluster = config.cluster.clone();
            let accepted = AcceptedCredentials { cluster, client_auth: self.client_auth(), tokens: tokens.clone() };
            server = server.require_credentials(move |headers, extensions| accepted.check(headers, extensions));
        }
        server = server.metrics(|registry| metrics::register(registry, tls.clone(), token_status));
        // Each `outer_layer` goes around the earlier ones. So tokens are recognized before `RequireCaller` runs, and a
        // span also covers a call that is refused.
        let info = document_info();
        server = match tokens {
            Some(tokens) => server.outer_layer(RecognizeTokens(tokens)).document_info(info.bearer_security()),
            None => server.document_info(info),
        };
        let traces = Traces::start(config.id)?;
        if let Some(traces) = &traces {
            server = server.outer_layer(traces.layer());
        }
        if let Some(listener) = monitoring {
            server = server.monitoring_on(listener);
        }
        let spared = if self.keeps_quorum { node.as_mut().and_then(|node| node.spared.take()) } else { None };
        let (listener, shutdown) = self.listen(socket, &config, tls.as_ref(), spared)?;
        match tls {
            Some(tls) => serve(node, server, tls.listener(listener).map_err(Failure::new)?, shutdown).await?,
            None => serve(node, server, listener, shutdown).await?,
        }
        if let Some(traces) = traces {
            traces.finish().await;
        }
        tracing::info!(id = config.id, "stopped");
        Ok(0)
    }

    /// Checks for `--check` what a real start would find out by opening the data and resolving `--metrics-listen`.
    async fn check_without_starting(&self, config: &NodeConfig) -> Result<(), Failure> {
        if !self.memory {
            config.check_with_data().map_err(Failure::new)?;
            check_writable(&self.data)?;
        }
        if let Some(address) = &self.metrics_listen {
            resolve(address).await?;
        }
        Ok(())
    }

    /// The settings of the node. Fails if the arguments contradict each other. To find the node's identity, this reads
    /// the data directory, and may call the cluster of `--join`.
    async fn config(&self, tls: Option<&Tls>) -> Result<NodeConfig, Failure> {
        let peers = self.peer_urls(tls)?;
        if self.metrics_listen.as_ref() == Some(&self.listen) {
            return Err(Failure::usage("--metrics-listen must differ from --listen"));
        }
        let Identity { id, cluster, join } = self.identity(tls).await?;
        if let Some(tls) = tls {
            self.check_certified_as(tls, id, &cluster)?;
        }
        let NodeOptions { snapshot_log_bytes, snapshot_ratio, log_cache_bytes, .. } = self.options;
        let mut config = NodeConfig::new(cluster, id, &self.data)
            .rsm(RsmConfig { snapshot_log_bytes, snapshot_ratio })
            .log_cache_bytes(log_cache_bytes)
            .election_timeout(self.options.election_timeout)
            .heartbeat(self.options.heartbeat);
        config.peers = peers;
        config.bootstrap = self.bootstrap;
        config.is_insecure = self.insecure;
        config.join = join;
        config.holds_version = self.options.hold_version;
        config.accepts_changed_replies |= self.options.accepts_changed_results;
        config.dropped_fields.extend(self.options.dropped_fields.iter().cloned());
        config.quota_bytes = self.options.quota_bytes;
        // The client for calls to other nodes, which uses a renewed certificate without a restart.
        config.http = tls.map(Tls::renewing_http_client);
        config.check().map_err(|error| {
            let argument = match &error {
                ConfigError::Time { name: "heartbeat", .. } | ConfigError::Heartbeat { .. } => "--heartbeat",
                ConfigError::Time { .. } => "--election-timeout",
                ConfigError::ZeroId
                | ConfigError::Missing { .. }
                | ConfigError::Url { .. }
                | ConfigError::SharedUrl { .. } => "--peers",
            };
            Failure::usage(format!("{argument}: {error}"))
        })?;
        Ok(config)
    }

    /// The URLs of `--peers` by id. Fails for a repeated id, and for a URL without TLS if this node has certificates.
    fn peer_urls(&self, tls: Option<&Tls>) -> Result<BTreeMap<u64, String>, Failure> {
        let mut peers = BTreeMap::new();
        for (id, url) in items(&self.peers) {
            if let Some(first) = peers.insert(*id, url.to_string()) {
                return Err(Failure::usage(format!("--peers lists node {id} twice: as {first} and as {url}")));
            }
        }
        if tls.is_some()
            && let Some((id, url)) = items(&self.peers).find(|(_, url)| !url.to_string().starts_with("https"))
        {
            let message =
                format!("--peers: node {id} is at {url}: the nodes of a cluster with certificates have https URLs");
            return Err(Failure::usage(message));
        }
        Ok(peers)
    }

    /// Fails unless the certificate names this node of this cluster.
    fn check_certified_as(&self, tls: &Tls, id: u64, cluster: &str) -> Result<(), Failure> {
        let node = Caller::Node(id).uri(cluster);
        if tls.uris().contains(&node) {
            return Ok(());
        }
        let names = tls.uris().join(", ");
        let names = if names.is_empty() { "no node (it has no URI among its alternative names)" } else { &names };
        let file = self.certificates.cert.clone().unwrap_or_default();
        Err(Failure::usage(format_args!(
            "--cert: {} is for {names}, and this node is {node}; create its certificate with `{} cert node {id} \
             --cluster {cluster}`",
            file.display(),
            program_name()
        )))
    }

    /// The listener of `--metrics-listen`, for health checks and metrics. `None` without that option.
    async fn monitoring(&self) -> Result<Option<TcpListener>, Failure> {
        let Some(address) = &self.metrics_listen else { return Ok(None) };
        let listener = bind(address, &resolve(address).await?)?.listen(BACKLOG);
        listener.map(Some).map_err(|error| Failure::new(format!("cannot listen on {address}: {error}")))
    }

    /// Starts to listen, and reports the URL. The returned future completes when the process is asked to stop, and then
    /// `spared` has completed, if there is one.
    fn listen(
        &self,
        socket: TcpSocket,
        config: &NodeConfig,
        tls: Option<&Tls>,
        spared: Option<BoxFuture<'static, ()>>,
    ) -> Result<(TcpListener, impl Future<Output = ()> + use<>), Failure> {
        let cannot = |error| Failure::new(format!("cannot listen on {}: {error}", self.listen));
        let signals = Signals::new().map_err(Failure::new)?;
        let closed = stdin_closed(self.stop_with_stdin).map_err(Failure::new)?;
        let listener = socket.listen(BACKLOG).map_err(cannot)?;
        let address = listener.local_addr().map_err(cannot)?;
        let event = json!({ "event": "listening", "id": config.id, "url": url(address, tls) });
        // The node serves even if nobody reads this line.
        let _ = print_line(event);
        // Nobody waits for this unless systemd has started the node.
        let _ = stop::notify_ready();
        self.log_start(address, config);
        Ok((listener, stop_requested(signals, closed, spared)))
    }

    fn log_start(&self, address: SocketAddr, config: &NodeConfig) {
        let version = application().version;
        if self.memory {
            tracing::info!(version, listen = %address, "started");
            return;
        }
        let peers: Vec<_> = items(&self.peers).map(|(id, url)| format!("{id}={url}")).collect();
        let peers = peers.join(",");
        let data = self.data.display();
        let id = config.id;
        let cluster = &config.cluster;
        let threads = self.options.threads();
        tracing::info!(version, id, cluster, listen = %address, %data, peers, threads, "started");
    }
}

/// The title, the version and the introduction of the API descriptions.
fn document_info() -> DocumentInfo {
    let about = application().about.trim_end_matches('.');
    let description = format!("{about}. This node also has a [console](../).");
    // `about` may be empty.
    let description = description.trim_start_matches(". ");
    let info = DocumentInfo::new().title(console::title()).version(application().version);
    info.description(description).in_public(public_document_info())
}

/// The same for the public descriptions. No option of a node changes it, so `schema export` has it too.
pub(super) fn public_document_info() -> DocumentInfo {
    let info = DocumentInfo::new().title(console::title()).version(application().version).optional_bearer_security();
    match application().about.trim_end_matches('.') {
        "" => info,
        about => info.description(format!("{about}.")),
    }
}

/// Serves until `shutdown` completes, or the node fails. The server keeps answering until the node has stopped.
async fn serve<S>(
    node: Option<RunningNode>,
    server: HttpServer,
    listener: impl Listener,
    shutdown: S,
) -> Result<(), Failure>
where
    S: Future<Output = ()> + Send,
{
    // Awaiting `stop` stops the node. `failed` completes with the error if the node fails by itself.
    let Some(RunningNode { stop, failed, .. }) = node else {
        tracing::warn!("the state is only in memory, and is lost when this process exits");
        return server.serve(listener, shutdown).await.map_err(Failure::new);
    };
    tokio::select! {
        served = server.serve(listener, shutdown.then(|()| stop)) => served.map_err(Failure::new),
        error = failed => Err(Failure::new(error)),
    }
}
