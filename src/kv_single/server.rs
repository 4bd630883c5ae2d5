//! The single server: a store in memory, without any state per client.
//!
//! It is the server that the macro generates from the trait in `src/services/kv.rs`. `get` and `put` are in
//! `src/state.rs`, and the keys in `src/store.rs`. A cluster runs the same code.

use std::sync::Arc;

use traitwire::Services;

use crate::services::kv::KvServer;
use crate::services::watch::KvWatchServer;
use crate::state::KvState;
use crate::watch::{ReadState, Watching};

/// Serves a store that is only in memory, and lost when the process ends.
///
/// It remembers the ids of at least the latest 200,000 puts of this crate's clients, in at most 9 MB, and applies no
/// second copy of a put. It also refuses a copy that is too old to tell.
///
/// ```
/// use traitwire::RpcClient;
/// use traitwire_kv::kv_single::server::SingleKvServer;
/// use traitwire_kv::services::kv::KvStub;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), traitwire::RpcError> {
/// // `traitwire::serve` serves the same on a socket.
/// let kv = KvStub::new(RpcClient::in_process(SingleKvServer::new()));
/// kv.put("colour", "blue", 0, None, None).await?;
/// assert_eq!(kv.get("colour").await?.value, "blue");
/// # Ok(())
/// # }
/// ```
pub type SingleKvServer = KvServer<KvState>;

/// A store in memory with the service that reports changes. Must be called within a tokio runtime.
pub fn services() -> Services {
    services_of(Arc::new(SingleKvServer::new()))
}

/// Like [`services`], for a store that the caller also reads itself. It spawns the task that runs the store's timers,
/// which expire leases.
pub fn services_of(kv: Arc<SingleKvServer>) -> Services {
    // A watcher cannot resume from a revision of an earlier process, whose changes are lost.
    kv.peek_at(|revision, state| state.events().restart(revision));
    tokio::spawn(kv.run_timers());
    Services::new().mount(kv.clone()).mount(KvWatchServer::new(Watching::new(kv)))
}

impl ReadState for SingleKvServer {
    fn read(&self, look: &mut dyn FnMut(u64, &KvState)) {
        self.peek_at(|revision, state| look(revision, state));
    }
}
