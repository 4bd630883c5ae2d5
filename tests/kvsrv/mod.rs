//! The parts of `tests/kvsrv_test.rs`.

mod basics;
mod faults;
mod forgetting;
mod lock;
mod lock_scripted;
mod once;
mod race;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::common::history::{RecordedClient, Recorder};
use crate::common::network::NetworkConfig;
use crate::common::process::ServerProcess;
use crate::common::proxy::Proxy;
use crate::common::wait::within;
use traitwire::RpcClient;
use traitwire_kv::kv_single::client::SingleKvClient;

/// A server, a network in front of it, and the record of all clients.
struct Setting {
    server: ServerProcess,
    proxy: Proxy,
    recorder: Arc<Recorder>,
    clients: AtomicU64,
}

impl Setting {
    async fn start(config: NetworkConfig) -> Self {
        let server = ServerProcess::start(["--memory"]).await;
        let proxy = Proxy::start(server.url(), config).await;
        Self { server, proxy, recorder: Recorder::new(), clients: AtomicU64::new(0) }
    }

    /// A new client on this network.
    fn client(&self) -> Arc<RecordedClient> {
        self.client_at(self.proxy.url())
    }

    /// A new client that reaches the server without the network.
    fn client_beside_the_network(&self) -> Arc<RecordedClient> {
        self.client_at(self.server.url())
    }

    fn client_at(&self, url: &str) -> Arc<RecordedClient> {
        let id = self.clients.fetch_add(1, Ordering::Relaxed) + 1;
        let rpc = RpcClient::new(url.to_owned(), usize::try_from(id).unwrap());
        self.recorder.client(id, SingleKvClient::new(rpc))
    }
}

/// How long any call or race of this suite may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// Returns the output of the future, or fails the test if that takes longer than [`PATIENCE`].
async fn soon<T>(future: impl Future<Output = T>) -> T {
    within(PATIENCE, "this to end", future).await
}
