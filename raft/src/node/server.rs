//! The HTTP server of a node: what it offers besides the services.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use traitwire::{AllowedHost, HttpServer, Limits, Listener, Probe, Services};

use super::{DynNode, metrics, service};
use crate::access::cluster_header;
use crate::rsm::memory_limit;
use crate::{Caller, RequireCaller};

/// A disk that takes this long for one batch hangs: `/livez` fails.
const DISK_HANGS_AFTER: Duration = Duration::from_secs(10);

/// A node serves one stream for this much of its memory, up to the default limit.
const MEMORY_PER_STREAM: u64 = 256 << 10;
const STREAMS_MAX: u64 = 4_096;

impl DynNode {
    pub(crate) fn server(self: &Arc<Self>, services: Services) -> HttpServer {
        let [status, hosts] = [(); 2].map(|()| self.clone());
        let check = |check: fn(&Self) -> Result<(), String>| {
            let node = self.clone();
            move || check(&node)
        };
        let streams = memory_limit().map_or(STREAMS_MAX, |memory| STREAMS_MAX.min(memory / MEMORY_PER_STREAM));
        let mut server = HttpServer::new(services).limits(Limits::default().streams(streams as usize));
        let profile = self.rsm.raft().profile();
        if profile.http.is_some() {
            let cluster = profile.cluster.clone();
            server =
                server.layer(RequireCaller::new(&cluster)).recognize_peers(move |it| Caller::is_node(it, &cluster));
        }
        if let Some(identity) = profile.identity.clone() {
            server = server.check_requests(move |headers| cluster_header::check(headers, || identity.ids().1));
        }
        server
            .metrics(|registry| metrics::register(self, registry))
            .reserve_for_peers("raft.")
            .allow_dynamic_hosts(move || hosts.urls().iter().filter_map(|url| host(url)).collect())
            .json_endpoint("status", move || service::status_page(&status.rsm))
            .health_check(Probe::Live, "disk", check(Self::check_disk))
            .health_check(Probe::Ready, "leader", check(Self::check_leader))
            .health_check(Probe::Ready, "log", check(Self::check_log))
            .health_check(Probe::Ready, "member", check(Self::check_member))
            .health_check(Probe::Ready, "shutdown", check(Self::check_shutdown))
    }

    pub(super) async fn serve(
        self: Arc<Self>,
        server: HttpServer,
        listener: impl Listener,
        shutdown: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let stop = async {
            shutdown.await;
            self.stop().await;
        };
        tokio::select! {
            served = server.serve(listener, stop) => served,
            error = self.failed() => Err(io::Error::other(error)),
        }
    }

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
        if left > 0 && applied < status.snapshot_index {
            return Err("the node is starting, and loads its snapshot".to_owned());
        }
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

/// The host of a URL.
fn host(url: &str) -> Option<AllowedHost> {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest);
    authority.split('/').next()?.parse().ok()
}
