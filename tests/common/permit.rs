//! Limits how many nodes the tests of one binary run at a time. With more of them per core, heartbeats come late.

use std::cell::RefCell;
use std::sync::{Arc, LazyLock, Weak};

use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

const NODES_PER_CORE: usize = 6;
/// The largest cluster of any test.
const CLUSTER_NODES_MAX: usize = 7;

static NODES: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    Semaphore::new((NODES_PER_CORE * cores).max(CLUSTER_NODES_MAX))
});

thread_local! {
    /// The permit of the test that runs on this thread.
    static HELD: RefCell<Weak<OnceCell<SemaphorePermit<'static>>>> = const { RefCell::new(Weak::new()) };
}

/// Allows a test to run nodes until it is dropped.
pub(crate) struct Permit(Arc<OnceCell<SemaphorePermit<'static>>>);

impl Permit {
    /// Waits until this many more nodes may run.
    ///
    /// Further clusters of a test share the permit of its first one. Tests that held one permit while they waited for
    /// another could deadlock.
    pub(crate) async fn for_nodes(count: u64) -> Self {
        assert!(count <= CLUSTER_NODES_MAX as u64, "a cluster of {count} nodes might never get its permit");
        let held = HELD.with_borrow(Weak::upgrade).unwrap_or_default();
        HELD.set(Arc::downgrade(&held));
        held.get_or_init(async || NODES.acquire_many(u32::try_from(count).unwrap()).await.unwrap()).await;
        Self(held)
    }
}
