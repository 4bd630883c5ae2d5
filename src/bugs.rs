//! Known bugs of replicated stores, their clients and locks. Tests enable them one at a time to see whether they would
//! find them. Without the feature `bugs`, they cannot be enabled.

/// A bug of the clients, the lock or the reports to watchers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServiceBug {
    /// A client reports the answer to the last copy of a put, whatever earlier copies may have done.
    MaybeAsVersion,
    /// When its time is over, a client reports only what it knows of the last copy.
    LastErrorCounts,
    /// An attempt to take a lock treats `Maybe` as success.
    LockBelievesMaybe,
    /// After `Maybe`, the release of a lock writes once more, at the version that the key has by then.
    LockFreedByForce,
    /// A report to a watcher may end between two changes of one revision.
    ReportSplitsRevision,
    /// A watcher that has received the current keys misses the changes since they were read.
    WatchBeginsLate,
    /// A node that restarts from a snapshot reports the changes after any revision, although it has only some of them.
    RestartHidesChanges,
}

impl ServiceBug {
    /// All of them.
    pub const ALL: [Self; 7] = [
        Self::MaybeAsVersion,
        Self::LastErrorCounts,
        Self::LockBelievesMaybe,
        Self::LockFreedByForce,
        Self::ReportSplitsRevision,
        Self::WatchBeginsLate,
        Self::RestartHidesChanges,
    ];

    /// Those that only watchers notice.
    pub const OF_WATCHES: [Self; 3] = [Self::ReportSplitsRevision, Self::WatchBeginsLate, Self::RestartHidesChanges];
}

traitwire_raft::seeded_bugs!(ServiceBug);

/// Bugs of locks at nodes that are degraded.
pub mod health {
    /// A bug of the lock that has a lease.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum LockBug {
        /// A waiter watches from now on, not from what it has read, and so misses a release in between.
        WaiterWatchesFromNow,
    }

    traitwire_raft::seeded_bugs!(LockBug);
}
