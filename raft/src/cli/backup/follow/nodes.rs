//! Which node an archiver reads. It learns the members, so that it outlives those that it was started with.

use std::cell::{Cell, RefCell};

use traitwire::{Code, RpcClient, RpcError};

use crate::cli::arguments::{Endpoints, attempts};
use crate::cli::backup::batches::{Batch, Batches};
use crate::cli::backup::sources::failed;
use crate::cli::failure::Failure;
use crate::cli::node_order::{Wanted, best_first};
use crate::services::backup::ReadLogArgs;
use crate::services::raft::{ClusterId, Index, Membership};

pub(super) struct Nodes<'a> {
    given: &'a Endpoints,
    /// The URLs of the members, and their cluster.
    learned: RefCell<Option<(Vec<String>, ClusterId)>>,
    /// Whether the log comes from a member that is not among the given URLs.
    needs_members: Cell<bool>,
}

/// The log of a node.
pub(super) struct Connection {
    pub(super) url: String,
    pub(super) client: RpcClient,
    pub(super) batches: Batches,
    /// The entry before the first one that comes.
    pub(super) after: Index,
}

/// Why no node sends the log.
pub(super) enum Unreachable {
    /// Trying again does not help until somebody changes something.
    Refused(Failure),
    Failed(Failure),
    /// The nodes have dropped the entry after this one.
    Gap {
        after: Index,
    },
}

impl From<Failure> for Unreachable {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl<'a> Nodes<'a> {
    pub(super) fn new(given: &'a Endpoints) -> Self {
        Self { given, learned: RefCell::new(None), needs_members: Cell::new(false) }
    }

    pub(super) fn learn(&self, membership: &Membership) {
        let Some(cluster_id) = membership.cluster_id else { return };
        // A token that was given for TLS must not travel without it.
        let needs_tls = self.given.urls().all(|url| url.starts_with("https:"));
        let is_usable = |url: &String| url.starts_with(if needs_tls { "https:" } else { "http" });
        let urls = membership.members.iter().map(|member| member.url.clone()).filter(is_usable);
        self.learned.replace(Some((urls.collect(), cluster_id)));
    }

    fn members(&self) -> Option<Endpoints> {
        let (urls, cluster_id) = self.learned.borrow().clone()?;
        if urls.is_empty() { None } else { Some(self.given.for_members(urls, cluster_id)) }
    }

    /// The endpoints for a backup.
    pub(super) fn endpoints(&self) -> Endpoints {
        if self.needs_members.get()
            && let Some(members) = self.members()
        {
            members
        } else {
            self.given.clone()
        }
    }

    /// The nodes to try, best first. Behind a load balancer the members may be out of reach, so they come last.
    pub(super) async fn clients(&self) -> Vec<(String, RpcClient)> {
        let mut clients = attempts(ordered(self.given).await);
        if let Some(members) = self.members() {
            let mut others = members.clients(None).collect::<Vec<_>>();
            others.retain(|(url, _)| self.given.urls().all(|given| given != url));
            clients.extend(others);
        }
        clients
    }

    /// Notes the node that sends the log, so that backups come the same way.
    pub(super) fn note_connected(&self, url: &str) {
        self.needs_members.set(self.given.urls().all(|given| given != url));
    }
}

async fn ordered(endpoints: &Endpoints) -> Vec<(String, RpcClient)> {
    let mut clients: Vec<_> = endpoints.clients(None).collect();
    if clients.len() > 1 {
        let order = best_first(clients.clone(), Wanted::Follower).await;
        clients.sort_by_key(|(url, _)| order.iter().position(|ordered| ordered == url));
    }
    clients
}

/// An empty batch from the first node that answers, which says what its cluster is and how far it has come.
pub(super) async fn head(clients: &[(String, RpcClient)]) -> Result<Batch, Unreachable> {
    let mut errors = Vec::new();
    for (url, client) in clients {
        match Batches::open(client, ReadLogArgs { after: Index::MAX, follow: false }).await {
            Ok((_, head)) => return Ok(head),
            Err(error) => errors.push((url, error)),
        }
    }
    Err(unreachable(&errors))
}

/// Opens the log of the first node that has the entry after `after`, or else of the one that lacks the fewest.
pub(super) async fn open_after(
    clients: &[(String, RpcClient)],
    cluster_id: ClusterId,
    after: Index,
) -> Result<Connection, Unreachable> {
    let mut errors = Vec::new();
    let mut best: Option<Connection> = None;
    for (url, client) in clients {
        match Batches::open(client, ReadLogArgs { after, follow: true }).await {
            Ok((_, first)) if first.cluster_id != Some(cluster_id) => {
                errors.push((url, RpcError::unavailable("the node is of another cluster")));
            }
            Ok((batches, first)) => {
                let connection = Connection { url: url.clone(), client: client.clone(), batches, after: first.after };
                if first.after == after {
                    return Ok(connection);
                }
                best = best.into_iter().chain([connection]).min_by_key(|connection| connection.after);
            }
            Err(error) => errors.push((url, error)),
        }
    }
    best.ok_or_else(|| unreachable(&errors))
}

fn unreachable(errors: &[(&String, RpcError)]) -> Unreachable {
    let Some((url, first)) = errors.first() else {
        return Unreachable::Refused(Failure::usage("--endpoints names no node"));
    };
    let is_refusal = matches!(first.code(), Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented);
    if is_refusal { Unreachable::Refused(failed(url, first)) } else { Unreachable::Failed(failed(url, first)) }
}
