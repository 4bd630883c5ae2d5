//! Limits how many nodes the tests of one binary run at a time. With more of them per core, heartbeats come late.

use std::cell::RefCell;
use std::sync::{Arc, LazyLock, Weak};

use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

/// Nodes mostly wait, so a core serves several.
const NODES_PER_CORE: usize = 6;
/// The largest cluster of any test. There are always permits for it, even on one core.
const CLUSTER_NODES_MAX: usize = 7;

/// Has one permit for each node that may run.
static NODES: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    Semaphore::new((NODES_PER_CORE * cores).max(CLUSTER_NODES_MAX))
});

/// The permits that the clusters of one test share. The first cluster acquires them.
type SharedPermit = OnceCell<SemaphorePermit<'static>>;

thread_local! {
    /// The permit of the test that runs on this thread. It is weak, so that dropping the last cluster releases it.
    static HELD: RefCell<Weak<SharedPermit>> = const { RefCell::new(Weak::new()) };
}

/// Allows a test to run nodes until it is dropped.
pub(crate) struct Permit(Arc<SharedPermit>);

impl Permit {
    /// Waits until this many more nodes may run.
    ///
    /// Further clusters of a test share the permit of its first one. Tests that held one permit while they waited for
    /// another could deadlock.
    pub(crate) async fn for_nodes(count: u64) -> Self {
        assert!(count <= CLUSTER_NODES_MAX as u64, "a cluster of {count} nodes might never get its permit");
        let held = HELD.with_borrow(Weak::upgrade).unwrap_or_default();
        HELD.set(Arc::downgrade(&held));
        let count = u32::try_from(count).unwrap();
        held.get_or_init(async || NODES.acquire_many(count).await.unwrap()).await;
        Self(held)
    }
}
