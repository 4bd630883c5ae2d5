//! The bug that the nodes of a test run with. It shows whether the other tests would find that bug.

use super::RaftConfig;

#[cfg(feature = "bugs")]
thread_local! {
    static BUG: std::cell::Cell<Option<super::Bug>> = const { std::cell::Cell::new(None) };
}

/// Makes the nodes that this thread creates from now on run with a bug.
#[cfg(feature = "bugs")]
pub(super) fn seed(bug: Option<super::Bug>) {
    BUG.set(bug);
}

/// The bug of this thread.
#[cfg(feature = "bugs")]
pub(super) fn bug() -> Option<super::Bug> {
    BUG.get()
}

/// These settings with the bug of this thread.
pub(super) fn seeded(config: RaftConfig) -> RaftConfig {
    #[cfg(feature = "bugs")]
    return config.bug(bug());
    #[cfg(not(feature = "bugs"))]
    config
}
