//! The settings of a node, and what can be wrong with them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use traitwire::HttpClientSource;
use traitwire::http::HeaderValue;

use crate::core::LOG_CACHE_BYTES;
use crate::services::raft::{ClusterId, NodeId};
use crate::url::{InvalidUrl, ServerUrl};

/// The settings of a node. Each method replaces one default.
///
/// ```
/// use std::time::Duration;
/// use traitwire_raft::rsm::NodeConfig;
///
/// // The first of three nodes.
/// let config = NodeConfig::new("counters", 1, "/var/lib/counters")
///     .peer(1, "http://10.0.0.1:7301")
///     .peer(2, "http://10.0.0.2:7301")
///     .peer(3, "http://10.0.0.3:7301")
///     .election_timeout(Duration::from_millis(500));
/// assert_eq!(config.check(), Ok(()));
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeConfig {
    /// The name of the cluster, the same on all its nodes.
    pub cluster: String,
    /// This node.
    pub id: NodeId,
    /// The directory of its data, which is created if it does not exist.
    pub data: PathBuf,
    /// See [`NodeConfig::peer`].
    pub peers: BTreeMap<NodeId, String>,
    /// See [`NodeConfig::url`].
    pub url: Option<String>,
    /// See [`NodeConfig::bootstrap`].
    pub bootstrap: bool,
    /// See [`NodeConfig::join`].
    pub join: Option<ClusterId>,
    /// See [`NodeConfig::schema`].
    pub schema: Option<HeaderValue>,
    /// See [`NodeConfig::rsm`].
    pub rsm: RsmConfig,
    /// See [`NodeConfig::log_cache_bytes`].
    pub log_cache_bytes: usize,
    /// See [`NodeConfig::election_timeout`].
    pub election_timeout: Duration,
    /// See [`NodeConfig::heartbeat`].
    pub heartbeat: Duration,
    /// See [`NodeConfig::certificate`].
    pub http: Option<HttpClientSource>,
    /// See [`NodeConfig::insecure`].
    pub is_insecure: bool,
    /// See [`NodeConfig::hold_version`].
    pub holds_version: bool,
    /// See [`NodeConfig::accept_changed_results`].
    pub accepts_changed_replies: bool,
    /// See [`NodeConfig::quota_bytes`](#method.quota_bytes).
    pub quota_bytes: Option<u64>,
    /// See [`NodeConfig::drop_field`].
    pub dropped_fields: BTreeSet<String>,
}

/// The settings of an [`RsmHandle`](super::RsmHandle).
#[derive(Clone, Copy, Debug)]
pub struct RsmConfig {
    /// The least size of the log at which a snapshot is taken, 64 MiB by default. Up to a quarter is subtracted at
    /// random. With 0, the size of the log causes no snapshot; a node still takes those that it needs for other
    /// reasons, such as low disk space or changed tables.
    pub snapshot_log_bytes: usize,
    /// If this many times the size of the last snapshot is more, the log grows to that; 4 by default. A larger ratio
    /// spends less time on snapshots, but needs more disk and a longer replay at a start (Raft dissertation, 5.1.2).
    pub snapshot_ratio: usize,
}

impl Default for RsmConfig {
    fn default() -> Self {
        Self { snapshot_log_bytes: 64 << 20, snapshot_ratio: 4 }
    }
}

impl NodeConfig {
    /// The bounds of the election timeout and of the heartbeat interval.
    const TIME_MIN: Duration = Duration::from_millis(1);
    const TIME_MAX: Duration = Duration::from_secs(60);

    /// Node `id` of the cluster with this name, with its data in the directory `data`. By default it is a cluster of
    /// one.
    pub fn new(cluster: impl Into<String>, id: NodeId, data: impl Into<PathBuf>) -> Self {
        Self {
            cluster: cluster.into(),
            id,
            data: data.into(),
            peers: BTreeMap::new(),
            url: None,
            bootstrap: false,
            join: None,
            schema: None,
            rsm: RsmConfig::default(),
            log_cache_bytes: LOG_CACHE_BYTES,
            election_timeout: Duration::from_millis(200),
            heartbeat: Duration::from_millis(50),
            http: None,
            is_insecure: false,
            holds_version: false,
            accepts_changed_replies: false,
            quota_bytes: None,
            dropped_fields: BTreeSet::new(),
        }
    }

    /// Adds a node of the cluster and its URL. List all nodes, including this one. An empty node bootstraps a cluster
    /// of them; later starts need the list only if nodes have moved.
    #[must_use]
    pub fn peer(mut self, id: NodeId, url: impl Into<String>) -> Self {
        self.peers.insert(id, url.into());
        self
    }

    /// The URL at which other nodes reach this one, for a node without a list of peers.
    #[must_use]
    pub fn url(mut self, url: impl Into<String>) -> Self {
        self.url = Some(url.into());
        self
    }

    /// Makes callers identify themselves with certificates, which name them as [`Caller`](crate::Caller) describes.
    /// `http` presents this node's certificate to the others. With `Tls::renewing_http_client`, the node stops sending
    /// to a peer once its certificate is revoked, and its watchdog can open the connections that keep a long command
    /// from causing an election. Serve the node with a listener that speaks TLS.
    #[must_use]
    pub fn certificate(mut self, http: impl Into<HttpClientSource>) -> Self {
        self.http = Some(http.into());
        self
    }

    /// Declares that the network can be trusted. A node without a [certificate](NodeConfig::certificate) then listens
    /// on addresses that other machines can reach, and forwards the tokens of its callers to the leader in clear.
    /// Anybody who reaches it can read and change everything.
    #[must_use]
    pub fn insecure(mut self) -> Self {
        self.is_insecure = true;
        self
    }

    /// Lets an empty node bootstrap the cluster although some of its peers cannot be reached, if a quorum (a majority)
    /// can.
    #[must_use]
    pub fn bootstrap(mut self) -> Self {
        self.bootstrap = true;
        self
    }

    /// Lets an empty node wait until this cluster adds it, instead of bootstrapping one.
    #[must_use]
    pub fn join(mut self, cluster: ClusterId) -> Self {
        self.join = Some(cluster);
        self
    }

    /// Keeps the cluster from raising the versions of its services, so that the previous release can still return. One
    /// member with this setting is enough. A new cluster begins with the versions of its binary all the same.
    #[must_use]
    pub fn hold_version(mut self) -> Self {
        self.holds_version = true;
        self
    }

    /// Declares that this release has removed a table or another field of the state, such as `shop.notes`, so that its
    /// data may go. Without that, a node refuses to drop data if the release also has a new field, which looks like a
    /// rename, or while the version is held.
    #[must_use]
    pub fn drop_field(mut self, name: impl Into<String>) -> Self {
        self.dropped_fields.insert(name.into());
        self
    }

    /// Lets the node start although this binary replies or stores something else for the commands in its log than was
    /// recorded. Acknowledged commands then have other effects than their callers were told. It is for one start, if
    /// no binary gives the recorded results, as when a method has read a clock.
    ///
    /// Each node replays only the log after its own snapshot. So use it on one node, and replace the others.
    #[must_use]
    pub fn accept_changed_results(mut self) -> Self {
        self.accepts_changed_replies = true;
        self
    }

    /// The fingerprint of the binary's services, which the nodes compare. See
    /// [`Profile::schema`](traitwire_raft_core::Profile::schema).
    #[must_use]
    pub fn schema(mut self, fingerprint: HeaderValue) -> Self {
        self.schema = Some(fingerprint);
        self
    }

    /// The settings of the state machine.
    #[must_use]
    pub fn rsm(mut self, config: RsmConfig) -> Self {
        self.rsm = config;
        self
    }

    /// How many bytes of its newest entries a node keeps in memory; 128 MiB by default. It reads older ones from the
    /// disk when it starts, and for nodes that are far behind.
    #[must_use]
    pub fn log_cache_bytes(mut self, bytes: usize) -> Self {
        self.log_cache_bytes = bytes;
        self
    }

    /// Sets how large the state may get; 0 means no limit. The lowest quota of all members applies. Beyond it, only
    /// commands that free space run, and others fail with `resource_exhausted`.
    ///
    /// The default is a third of the memory beyond 128 MiB, or a sixth for a state that serde saves. It falls once the
    /// process holds half of its memory. Limits of the process and of its control group count.
    #[must_use]
    pub fn quota_bytes(mut self, bytes: u64) -> Self {
        self.quota_bytes = Some(bytes);
        self
    }

    /// How long a node waits for a leader before it campaigns, randomized between this and twice this; 200 ms by
    /// default. If a round trip to a majority takes longer than this allows, the nodes measure that and wait longer.
    #[must_use]
    pub fn election_timeout(mut self, timeout: Duration) -> Self {
        self.election_timeout = timeout;
        self
    }

    /// How often an idle leader sends heartbeats, at most half the election timeout;
    /// 50 ms by default.
    #[must_use]
    pub fn heartbeat(mut self, interval: Duration) -> Self {
        self.heartbeat = interval;
        self
    }

    /// Checks the settings without touching anything.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.id == 0 || self.peers.contains_key(&0) {
            return Err(ConfigError::ZeroId);
        }
        if !self.peers.is_empty() && !self.peers.contains_key(&self.id) {
            return Err(ConfigError::Missing { id: self.id });
        }
        let mut checked: Vec<(NodeId, ServerUrl)> = Vec::new();
        for (id, url) in &self.peers {
            let url: ServerUrl = url.parse().map_err(|error| ConfigError::Url { id: *id, error })?;
            if let Some((first, _)) = checked.iter().find(|(_, earlier)| *earlier == url) {
                return Err(ConfigError::SharedUrl { first: *first, second: *id, url });
            }
            checked.push((*id, url));
        }
        self.check_times()
    }

    /// Checks the election timeout and the heartbeat interval: each alone, and against each other.
    fn check_times(&self) -> Result<(), ConfigError> {
        let Self { election_timeout, heartbeat, .. } = *self;
        for (name, time) in [("election timeout", election_timeout), ("heartbeat", heartbeat)] {
            if !(Self::TIME_MIN..=Self::TIME_MAX).contains(&time) {
                return Err(ConfigError::Time { name, time });
            }
        }
        if 2 * heartbeat > election_timeout {
            return Err(ConfigError::Heartbeat { heartbeat, election_timeout });
        }
        Ok(())
    }
}

/// What is wrong with a [`NodeConfig`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// An id is 0.
    #[error("`0` is not a valid node id: ids begin at 1")]
    ZeroId,
    /// The peers do not include this node.
    #[error("node {id}, which is this node, is missing: list all nodes, for example {id}=http://HOST:PORT")]
    Missing {
        /// This node.
        id: NodeId,
    },
    /// A URL cannot be used.
    #[error("node {id}: {error}")]
    Url {
        /// The node whose URL it is.
        id: NodeId,
        /// What is wrong with it.
        error: InvalidUrl,
    },
    /// A time is out of bounds.
    #[error(
        "the {name} of {time:?} is out of bounds: give a time from {min:?} to {max:?}",
        min = NodeConfig::TIME_MIN, max = NodeConfig::TIME_MAX
    )]
    Time {
        /// Which time.
        name: &'static str,
        /// How long it is.
        time: Duration,
    },
    /// Followers would campaign between two heartbeats.
    #[error(
        "the heartbeat of {heartbeat:?} is too long for an election timeout of {election_timeout:?}: it may be \
         half of that at most"
    )]
    Heartbeat {
        /// See [`NodeConfig::heartbeat`].
        heartbeat: Duration,
        /// See [`NodeConfig::election_timeout`].
        election_timeout: Duration,
    },
    /// Two nodes have the same URL.
    #[error("nodes {first} and {second} have the same URL, {url}: give each node its own")]
    SharedUrl {
        /// One of the nodes.
        first: NodeId,
        /// The other one.
        second: NodeId,
        /// Their URL.
        url: ServerUrl,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_that_cannot_work_are_refused() {
        let check = |election_timeout_ms, heartbeat_ms| {
            let [election_timeout, heartbeat] = [election_timeout_ms, heartbeat_ms].map(Duration::from_millis);
            NodeConfig::new("c", 1, "/nonexistent")
                .election_timeout(election_timeout)
                .heartbeat(heartbeat)
                .check()
                .map_err(|error| error.to_string())
        };
        for (election_timeout, heartbeat) in [(200, 50), (2, 1), (100, 50), (60_000, 30_000)] {
            assert_eq!(check(election_timeout, heartbeat), Ok(()));
        }
        for (election_timeout, heartbeat, reason) in [
            (0, 50, "the election timeout of 0ns is out of bounds"),
            (60_001, 50, "the election timeout of 60.001s is out of bounds"),
            (200, 0, "the heartbeat of 0ns is out of bounds"),
            (200, 101, "the heartbeat of 101ms is too long for an election timeout of 200ms"),
        ] {
            let refused = check(election_timeout, heartbeat).unwrap_err();
            assert!(refused.starts_with(reason), "{refused}");
        }
    }

    fn check(id: NodeId, peers: &[(NodeId, &str)]) -> Result<(), String> {
        let config = NodeConfig::new("c", id, "/nonexistent");
        let config = peers.iter().fold(config, |config, (id, url)| config.peer(*id, *url));
        config.check().map_err(|error| error.to_string())
    }

    #[test]
    fn settings_that_contradict_each_other_are_refused() {
        assert_eq!(check(1, &[]), Ok(()));
        assert_eq!(check(7, &[(7, "http://a:1"), (u64::MAX, "http://b:1")]), Ok(()));
        for (id, peers, reason) in [
            (0, &[][..], "`0` is not a valid node id"),
            (1, &[(0, "http://a:1"), (1, "http://b:1")], "`0` is not a valid node id"),
            (3, &[(1, "http://a:1"), (2, "http://b:1")], "node 3, which is this node, is missing"),
            (1, &[(1, "http://a:1"), (2, "b:1")], "node 2: `b:1` is not a valid server URL"),
            (1, &[(1, "ftp://a:1")], "`ftp` is not supported"),
            (1, &[(1, "http://a:1"), (4, "http://A:1/")], "nodes 1 and 4 have the same URL"),
        ] {
            let error = check(id, peers).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
