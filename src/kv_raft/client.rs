//! The client of a cluster. It finds the leader, and repeats calls until there is an answer.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use traitwire::{CallOptions, RpcClient};
use traitwire_raft::client::ClusterTransport;

use crate::call::{Calls, kv_methods};
use crate::etcd::EtcdTransport;
use crate::services::kv::{Fence, KvStub};
use crate::services::watch::KvWatchStub;

/// A client of a cluster, or of a single server. It needs the URL of one node, and learns the others from that.
///
/// Each put to a cluster carries a request id, so that it takes effect once, however often it is sent. It fails with
/// `Maybe` only if the session of the request id has ended before the answer. With a single server, a put behaves like
/// one of [`SingleKvClient`](crate::kv_single::client::SingleKvClient).
///
/// The methods of [`KvClient`](traitwire::KvClient) wait for an answer without a bound; `try_get` and `try_put` have a
/// deadline:
///
/// ```
/// use std::time::Duration;
///
/// use traitwire_kv::kv_raft::client::ClusterKvClient;
/// # use traitwire_kv::kv_single::server::SingleKvServer;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// # let url = format!("http://{}", listener.local_addr()?);
/// # tokio::spawn(traitwire::serve(listener, SingleKvServer::new(), std::future::pending()));
/// let kv = ClusterKvClient::new([url], 1);
/// let time = Duration::from_secs(5);
/// kv.try_put("colour", "blue", 0, time).await?;
/// assert_eq!(kv.try_get("colour", time).await?, ("blue".to_owned(), 1));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct ClusterKvClient {
    pub(super) calls: Calls,
    stub: KvStub,
}

impl fmt::Debug for ClusterKvClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterKvClient").finish_non_exhaustive()
    }
}

impl ClusterKvClient {
    /// Returns a client that starts with the nodes at these URLs. It follows all changes of the cluster's members.
    ///
    /// # Panics
    /// Panics if the list of URLs is empty.
    pub fn new(urls: impl IntoIterator<Item = String>, client_id: usize) -> Self {
        Self::connecting(urls, move |url| ClusterTransport::node_client(url).client_id(client_id).build())
    }

    /// Returns a client that starts with the nodes at these URLs, and follows all changes of the cluster's members.
    /// `connect` makes the client of each node, also of those that it learns later.
    ///
    /// # Panics
    /// Panics if the list of URLs is empty.
    pub fn connecting(
        urls: impl IntoIterator<Item = String>,
        connect: impl Fn(&str) -> RpcClient + Send + Sync + 'static,
    ) -> Self {
        Self::through(ClusterTransport::connecting(urls, connect))
    }

    /// Returns a client that calls the nodes through these clients. It learns of no others.
    ///
    /// # Panics
    /// If there is no client.
    pub fn with_clients(clients: impl IntoIterator<Item = RpcClient>) -> Self {
        Self::through(ClusterTransport::with_clients(clients))
    }

    /// Returns a client of the etcd cluster whose members have these URLs, such as `http://127.0.0.1:2379`. See
    /// [`etcd`](crate::etcd) for what is different there.
    pub fn etcd(urls: impl IntoIterator<Item = String>) -> Self {
        Self::etcd_through(urls, None)
    }

    /// Like [`etcd`](Self::etcd), with a custom HTTP client, such as one with certificates.
    pub fn etcd_through(urls: impl IntoIterator<Item = String>, http: Option<&reqwest::Client>) -> Self {
        Self::etcd_with_client(RpcClient::with_transport(Arc::new(EtcdTransport::new(urls, http))).build())
    }

    /// Like [`etcd`](Self::etcd), for a client over an [`EtcdTransport`] that has settings of its own, such as
    /// [`insecure`](traitwire::RpcClientBuilder::insecure).
    pub fn etcd_with_client(client: RpcClient) -> Self {
        Self { calls: Calls::through_client(client.clone()), stub: KvStub::new(client) }
    }

    fn through(transport: ClusterTransport) -> Self {
        let (only_to_cluster, client) = transport.into_clients();
        Self { calls: Calls::through_cluster(&only_to_cluster, &client), stub: KvStub::new(client) }
    }

    /// All methods of the store: lists of keys, transactions, leases and more. Their calls have a deadline.
    pub fn stub(&self) -> &KvStub {
        &self.stub
    }

    /// A client whose [`stub`](Self::stub) waits for each answer for this long.
    #[must_use]
    pub fn with_timeout(self, time: Duration) -> Self {
        Self { stub: self.stub.with(CallOptions::new().timeout(time)), ..self }
    }

    /// Reports changes of keys.
    pub fn watcher(&self) -> KvWatchStub {
        KvWatchStub::new(self.stub.client().clone())
    }

    /// A client whose keys disappear with a lease. Once it has ended, [`KvClient`](traitwire::KvClient) reports
    /// [`KVError::Version`](traitwire::KVError::Version) for each put.
    #[must_use]
    pub fn with_lease(&self, lease: u64) -> Self {
        Self { calls: self.calls.with(Some(lease), None), stub: self.stub.clone() }
    }

    /// A client whose puts fail with [`KVError::Version`](traitwire::KVError::Version) once a lock is no longer held.
    #[must_use]
    pub fn with_fence(&self, fence: Fence) -> Self {
        Self { calls: self.calls.with(None, Some(fence)), stub: self.stub.clone() }
    }
}

kv_methods!(ClusterKvClient);
