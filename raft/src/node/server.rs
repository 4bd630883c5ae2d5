//! The HTTP server of a node: what it offers besides the services.

use std::io;
use std::time::Duration;

use traitwire::{AllowedHost, HttpServer, Listener, Probe, Services};

use super::{Node, Parts, metrics, service};
use crate::access::cluster_header;
use crate::rsm::RawStateMachine;
use crate::{Caller, RequireCaller};

/// A disk that takes this long for one batch hangs: `/livez` fails.
const DISK_HANGS_AFTER: Duration = Duration::from_secs(10);

impl<M: RawStateMachine> Node<M> {
    /// An HTTP server for `services`, which are [`Node::services`] and any others.
    ///
    /// `GET /status` answers with [`Node::status`] and the versions, and `GET /metrics` with the role and the progress
    /// of the node, and the times that its disk and its peers take. `GET /livez` fails if the disk hangs. `GET /readyz`
    /// fails if the node knows no leader, finds another cluster at the leader's URL, is far behind, belongs to no
    /// cluster or is stopping. Clients cannot crowd out the other nodes, and the host names in the URLs of the nodes
    /// are allowed. A client that has used another cluster is refused.
    pub fn server(&self, services: Services) -> HttpServer {
        let [status, hosts] = [(); 2].map(|()| self.0.clone());
        let check = |check: fn(&Parts<M>) -> Result<(), String>| {
            let parts = self.0.clone();
            move || check(&parts)
        };
        let mut server = HttpServer::new(services);
        let profile = self.0.rsm.raft().profile();
        if profile.http.is_some() {
            let cluster = profile.cluster.clone();
            server =
                server.layer(RequireCaller::new(&cluster)).recognize_peers(move |it| Caller::is_node(it, &cluster));
        }
        if let Some(identity) = profile.identity.clone() {
            server = server.check_requests(move |headers| cluster_header::check(headers, || identity.ids().1));
        }
        server
            .metrics(|registry| metrics::register(&self.0, registry))
            .reserve_for_peers("raft.")
            .allow_dynamic_hosts(move || hosts.urls().iter().filter_map(|url| host(url)).collect())
            .json_endpoint("status", move || service::status_page(&status.rsm))
            .health_check(Probe::Live, "disk", check(Parts::check_disk))
            .health_check(Probe::Ready, "leader", check(Parts::check_leader))
            .health_check(Probe::Ready, "log", check(Parts::check_log))
            .health_check(Probe::Ready, "member", check(Parts::check_member))
            .health_check(Probe::Ready, "shutdown", check(Parts::check_shutdown))
    }

    /// Serves on `listener` until `shutdown` completes or the node fails. Then the node stops: it hands over the
    /// leadership, and answers pending calls before it closes their connections.
    ///
    /// # Errors
    /// The [`FatalError`](crate::FatalError) with which the node has failed. Print it with `{}`: returned from `main`,
    /// an [`io::Error`] is printed inside `Custom { .. }`.
    pub fn serve<L: Listener, S: Future<Output = ()> + Send>(
        &self,
        server: HttpServer,
        listener: L,
        shutdown: S,
    ) -> impl Future<Output = io::Result<()>> + use<M, L, S> {
        let node = self.clone();
        async move {
            let stop = async {
                shutdown.await;
                node.stop().await;
            };
            tokio::select! {
                served = server.serve(listener, stop) => served,
                error = node.failed() => Err(io::Error::other(error)),
            }
        }
    }
}

/// The host of a URL.
fn host(url: &str) -> Option<AllowedHost> {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest);
    authority.split('/').next()?.parse().ok()
}

impl<M: RawStateMachine> Parts<M> {
    /// The URLs of all members and of the nodes that the configuration names.
    fn urls(&self) -> Vec<String> {
        let membership = self.rsm.raft().membership();
        let known = membership.borrow();
        let members = known.membership.members.iter().map(|member| member.url.clone());
        members.chain(self.others.urls().into_values()).collect()
    }

    fn check_disk(&self) -> Result<(), String> {
        match self.rsm.raft().disk_busy_for() {
            Some(busy) if busy >= DISK_HANGS_AFTER => {
                Err(format!("one write has taken {} s and is not done", busy.as_secs()))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn check_leader(&self) -> Result<(), String> {
        match self.rsm.raft().status().leader {
            Some(leader) => self.rsm.raft().problems().misplaced(Some(leader)).map_or(Ok(()), Err),
            None => Err("no leader known".to_owned()),
        }
    }

    /// Checks that the node has replayed its log, and has applied everything that was committed a while ago.
    fn check_log(&self) -> Result<(), String> {
        let (status, applied) = (self.rsm.raft().status(), self.rsm.applied_index());
        let left = self.currency.lag.left_of_start(status.newest_index(), applied, status.leader.is_some());
        if left > 0 {
            return Err(format!("the node is starting, and has {left} entries left to apply"));
        }
        self.currency.check_lag(&self.rsm)
    }

    fn check_member(&self) -> Result<(), String> {
        self.rsm.raft().problems().own().map_or(Ok(()), Err)
    }

    fn check_shutdown(&self) -> Result<(), String> {
        self.currency.check_running()
    }
}
