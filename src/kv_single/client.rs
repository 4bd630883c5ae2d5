//! The client of a single server. It repeats calls until there is an answer.

use std::fmt;

use traitwire::RpcClient;

use crate::call::{Calls, kv_methods};

/// A client of one server.
///
/// Each put carries an id, so that the server applies it at most once, even if its key is deleted between two copies.
/// A put whose reply is lost fails with `Maybe`. The nodes of a cluster and calls over gRPC ignore the id. For a
/// cluster, use [`ClusterKvClient`](crate::kv_raft::client::ClusterKvClient).
///
/// The methods of [`KvClient`](traitwire::KvClient) wait for an answer without a bound, because that trait has no error
/// for a missing one. Drop the call to stop waiting, or use [`SingleKvClient::try_get`] and
/// [`SingleKvClient::try_put`]:
///
/// ```
/// use std::time::Duration;
///
/// use traitwire::{KVError, RpcClient};
/// use traitwire_kv::call::CallError;
/// use traitwire_kv::kv_single::{client::SingleKvClient, server::SingleKvServer};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), CallError> {
/// // A server in this process. `RpcClient::new(url, id)` reaches one elsewhere.
/// let kv = SingleKvClient::new(RpcClient::in_process(SingleKvServer::new()));
/// let time = Duration::from_secs(5);
/// assert_eq!(kv.try_get("colour", time).await, Err(CallError::Kv(KVError::NoKey)));
/// kv.try_put("colour", "blue", 0, time).await?;
/// assert_eq!(kv.try_put("colour", "red", 0, time).await, Err(CallError::OtherVersion { version: 1 }));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct SingleKvClient {
    calls: Calls,
}

impl fmt::Debug for SingleKvClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SingleKvClient").finish_non_exhaustive()
    }
}

impl SingleKvClient {
    /// Returns a client that calls the server through `client`.
    pub fn new(client: RpcClient) -> Self {
        Self { calls: Calls::through_client(client) }
    }
}

kv_methods!(SingleKvClient);
