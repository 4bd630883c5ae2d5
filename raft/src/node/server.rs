//! The HTTP server of a node: what it offers besides the services.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::sleep;
use traitwire::{AllowedHost, HttpServer, Listener, Probe, Services};
use traitwire_raft_client::replicated::cluster_header;

use super::{DynNode, metrics, service};
use crate::access::exposure::Protection;
use crate::access::permissions::known_caller;
use crate::rsm::{is_short_of_memory, memory_limit, physical_memory_limit, server_limits};
use crate::{Caller, RequireCaller};

/// A disk that takes this long for one batch hangs: `/livez` fails.
const DISK_HANGS_AFTER: Duration = Duration::from_secs(10);

/// How long a node that has failed waits for its connections to close.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);

const EXPOSURE_REMEDY: &str = "set `NodeConfig::certificate`, or `NodeConfig::insecure` on a network that you trust";

impl DynNode {
    /// Builds the HTTP server for `services`, with the node's checks of callers, metrics, status page and health
    /// checks.
    pub(crate) fn server(self: &Arc<Self>, services: Services) -> HttpServer {
        let node_for_status = self.clone();
        let node_for_hosts = self.clone();
        // Binds a method of this node, for use as a health check.
        let check = |method: fn(&Self) -> Result<(), String>| {
            let node = self.clone();
            move || method(&node)
        };
        let mut server = HttpServer::new(services)
            .limits(server_limits(memory_limit(), physical_memory_limit()))
            .shrink_while(is_short_of_memory);
        let profile = self.rsm.raft().profile();
        let protection = Protection::new(profile.http.as_ref(), profile.is_insecure);
        server = server.check_address(move |address| {
            protection.check(address).map_err(|exposed| format!("{exposed}: {EXPOSURE_REMEDY}"))
        });
        if protection == Protection::Certificates {
            let cluster = profile.cluster.clone();
            server = server.require_credentials(move |_, extensions| known_caller(extensions, &cluster).map(drop));
            let cluster = profile.cluster.clone();
            server = server.layer(RequireCaller::new(&cluster));
            server = server.recognize_peers(move |extensions| Caller::is_node(extensions, &cluster));
        }
        if let Some(identity) = profile.identity.clone() {
            let own_cluster_id = move || {
                let (_, cluster_id) = identity.ids();
                cluster_id
            };
            // The generated clients learn their cluster from this header.
            let named = own_cluster_id.clone();
            let header = cluster_header::CLUSTER_ID.clone();
            let value = cluster_header::OwnValue::default();
            server = server.identify_with(header, move || named().map(|cluster_id| value.of(cluster_id)));
            // This refuses a request whose header names another cluster.
            server = server.check_requests(move |headers| cluster_header::check(headers, &own_cluster_id));
        }
        server
            .metrics(|registry| metrics::register(self, registry))
            // Peers have limits of their own, so that clients cannot depose a leader. With mutual TLS, only nodes get
            // those limits. Without it, anybody can claim to be a peer.
            .reserve_for_peers("raft.")
            .allow_dynamic_hosts(move || node_for_hosts.urls().iter().filter_map(|url| host(url)).collect())
            .json_endpoint("status", move || service::status_page(&node_for_status.rsm))
            .health_check(Probe::Live, "disk", check(Self::check_disk))
            .health_check(Probe::Ready, "data", check(Self::check_data))
            .health_check(Probe::Ready, "leader", check(Self::check_leader))
            .health_check(Probe::Ready, "log", check(Self::check_log))
            .health_check(Probe::Ready, "member", check(Self::check_member))
            .health_check(Probe::Ready, "shutdown", check(Self::check_shutdown))
            .health_check(Probe::Ready, "storage", check(Self::check_storage))
    }

    /// Serves until `shutdown` completes, and stops the node before the server. If the node fails, the server closes
    /// its connections too. Otherwise the leader would keep talking to it, and not to a successor in this process.
    pub(super) async fn serve(
        self: Arc<Self>,
        server: HttpServer,
        listener: impl Listener,
        shutdown: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let failure = OnceLock::new();
        let stop_on_request = async {
            shutdown.await;
            self.stop().await;
        };
        let stop = async {
            tokio::select! {
                biased;
                error = self.failed() => drop(failure.set(error)),
                () = stop_on_request => {}
            }
        };
        let give_up = async {
            let error = self.failed().await;
            sleep(CLOSE_TIME_MAX).await;
            error
        };
        let served = tokio::select! {
            served = server.serve(listener, stop) => served,
            error = give_up => return Err(io::Error::other(error)),
        };
        match failure.into_inner() {
            Some(error) => Err(io::Error::other(error)),
            // Applications often spawn this future, and never look at its result.
            None => served.inspect_err(|error| tracing::error!("the node cannot serve: {error}")),
        }
    }

    /// The URLs of all members and of the nodes that the configuration names.
    fn urls(&self) -> Vec<String> {
        let membership = self.rsm.raft().membership();
        let known = membership.borrow();
        let members = known.membership.members.iter().map(|member| member.url.clone());
        members.chain(self.others.urls().into_values()).collect()
    }

    /// Checks that the disk does not hang.
    fn check_disk(&self) -> Result<(), String> {
        match self.rsm.raft().disk_busy_for() {
            Some(busy) if busy >= DISK_HANGS_AFTER => {
                Err(format!("one write has taken {} s and is not done", busy.as_secs()))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn check_data(&self) -> Result<(), String> {
        self.freshness.check_data(&self.rsm)
    }

    /// Checks that the node knows a leader, can call it, and finds no other cluster at its URL.
    fn check_leader(&self) -> Result<(), String> {
        let Some(leader) = self.rsm.raft().status().leader else {
            return Err("no leader known".to_owned());
        };
        if let Some(problem) = self.rsm.raft().problems().leader_in_other_cluster(Some(leader)) {
            return Err(problem);
        }
        if *self.noted.leader_out_of_reach.lock() == Some(leader) {
            return Err(format!("the leader, node {leader}, does not answer the calls of this node"));
        }
        Ok(())
    }

    /// Checks that the node has replayed its log, and has applied everything that was committed a while ago.
    fn check_log(&self) -> Result<(), String> {
        let status = self.rsm.raft().status();
        let applied = self.rsm.applied_index();
        // This is 0 for good once the node has applied the entries that it knew of when it first had a leader.
        let left = self.freshness.lag.entries_left_to_start(status.newest_index(), applied, status.leader.is_some());
        if left > 0 && applied < status.snapshot_index {
            return Err("the node is starting, and loads its snapshot".to_owned());
        }
        if left > 0 {
            return Err(format!("the node is starting, and has {left} entries left to apply"));
        }
        self.freshness.check_lag(&self.rsm)
    }

    /// Checks that nothing keeps the node from taking part in its cluster.
    fn check_member(&self) -> Result<(), String> {
        match self.rsm.raft().problems().own() {
            Some(problem) => Err(problem),
            None => Ok(()),
        }
    }

    /// Checks that the node can write its state, or only lacks the space for it.
    fn check_storage(&self) -> Result<(), String> {
        match self.rsm.raft().problems().failing_disk_unless_full() {
            Some(problem) => Err(problem),
            None => Ok(()),
        }
    }

    fn check_shutdown(&self) -> Result<(), String> {
        self.freshness.check_running()
    }
}

/// The host of a URL.
fn host(url: &str) -> Option<AllowedHost> {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest);
    authority.split('/').next()?.parse().ok()
}
