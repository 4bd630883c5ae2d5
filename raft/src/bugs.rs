//! Bugs that replicated state machines have had. Tests switch them on one at a time, to see whether they would find
//! them. They cannot be reached without the feature `bugs`.

pub use traitwire_raft_client::bugs::RsmBug;
#[cfg(feature = "bugs")]
pub use traitwire_raft_client::bugs::seed;
#[doc(inline)]
pub use traitwire_raft_core::bugs::health;

/// Bugs of versions and of commands that panic.
pub mod versions {
    /// A bug in how a cluster changes its versions, or deals with a command that panics.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum VersionBug {
        /// A leader raises a version that only it knows.
        RaiseWithoutAsking,
        /// Commands run by the version of the binary instead of that of the log.
        ProgramVersionApplies,
        /// The entry that raises a version does not run the upgrade.
        UpgradeLeftOut,
        /// A snapshot does not hold the versions of the services.
        SnapshotForgetsVersions,
        /// A node goes on with the state that a panic has left.
        PanicWithoutRebuild,
        /// The version rises although its upgrade method was aborted.
        AbortedUpgradeRaises,
        /// A leader accepts a variant before its version is in force.
        NewVariantPasses,
    }

    impl VersionBug {
        /// Those that show in upgrades.
        pub const OF_UPGRADES: &[Self] = &[
            Self::RaiseWithoutAsking,
            Self::ProgramVersionApplies,
            Self::UpgradeLeftOut,
            Self::SnapshotForgetsVersions,
        ];

        /// Those that show when commands panic.
        pub const OF_PANICS: &[Self] = &[Self::PanicWithoutRebuild];
    }

    crate::seeded_bugs!(VersionBug);
}

/// Bugs of the archive.
#[cfg(any(feature = "cli", feature = "bugs"))]
#[doc(hidden)]
pub mod archive {
    /// A breach of one of the rules in `docs/internals/archive.md`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum ArchiveBug {
        /// A log file counts as restorable by its name.
        NamesCount,
        /// A restore stops at its target, before the check that covers it.
        TargetIsNotProven,
        /// The archiver does not compare its last entries with those of a node.
        TailIsNotCompared,
        /// It takes no backup when another release comes into force.
        ReleaseChangeIsIgnored,
        /// It takes the last entry of its source for the last one of the cluster when it stops.
        StopTrustsSource,
        /// It stays with a node that lags.
        StaysWithLaggard,
        /// Another command prunes an archive by its own retention.
        RetentionIsIgnored,
        /// The history with the highest revision is chosen, although it was given up.
        HighestRevisionWins,
        /// A time that occurs twice means its first occurrence.
        FirstReadingCounts,
    }

    crate::seeded_bugs!(ArchiveBug);
}

/// Bugs of timers, events and callers.
pub mod effects {
    /// A bug in what a node does with the effects of commands, or with their callers.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum EffectBug {
        /// A timer stays set after it has run.
        TimerRunsTwice,
        /// An entry that only notes the time runs the first timer.
        TimerRunsEarly,
        /// Only the first leader runs timers.
        TimerNeverRuns,
        /// A snapshot does not hold the timers.
        SnapshotForgetsTimers,
        /// A node that restores a snapshot forgets the events, and does not admit it.
        EventsAreLost,
        /// A stream continues with the item that was sent last.
        EventIsRepeated,
        /// A node believes any client that names a caller.
        CallerIsForged,
    }

    impl EffectBug {
        /// All of them.
        pub const ALL: &[Self] = &[
            Self::TimerRunsTwice,
            Self::TimerRunsEarly,
            Self::TimerNeverRuns,
            Self::SnapshotForgetsTimers,
            Self::EventsAreLost,
            Self::EventIsRepeated,
            Self::CallerIsForged,
        ];
    }

    crate::seeded_bugs!(EffectBug);
}

/// Bugs of tasks.
pub mod tasks {
    /// A bug in how a cluster starts tasks, or ends them.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum TaskBug {
        /// A task stays pending after its outcome, and gets another one.
        OutcomeLeavesTask,
        /// Later attempts get another key.
        KeyChanges,
        /// A command that is undone keeps its tasks.
        UndoneCommandStartsTask,
        /// The error after the last attempt says that nothing was executed.
        LastFailureIsCertain,
        /// A snapshot does not hold the tasks.
        SnapshotForgetsTasks,
        /// Tasks begin although their `then` has been filling the memory.
        GrowthIsIgnored,
        /// Beyond the limit, a growing task waits even if nothing else can free memory.
        GrowthWaitsAlways,
    }

    crate::seeded_bugs!(TaskBug);
}

/// Bugs of tables.
pub mod tables {
    /// A bug in how a node moves changed rows to its disk.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum TableBug {
        /// The base also gets the changes after the last consistency check that a quorum has confirmed.
        UnconfirmedChangeInBase,
        /// A snapshot replaces the log before any file has the changed rows.
        LogCutBeforeCheckpoint,
        /// The base keeps rows that were removed.
        RemovedRowReturns,
    }

    impl TableBug {
        /// All of them.
        pub const ALL: &[Self] =
            &[Self::UnconfirmedChangeInBase, Self::LogCutBeforeCheckpoint, Self::RemovedRowReturns];
    }

    crate::seeded_bugs!(TableBug);
}

/// Bugs of idempotency keys.
pub mod keys {
    /// A bug in how nodes keep idempotency keys.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum KeyBug {
        /// A snapshot does not hold the keys.
        SnapshotForgetsKeys,
        /// A key expires by the clock of each node.
        KeysExpireByNodeClock,
        /// Equal keys of different callers are one key.
        CallersShareKeys,
    }

    impl KeyBug {
        /// All of them.
        pub const ALL: &[Self] = &[Self::SnapshotForgetsKeys, Self::KeysExpireByNodeClock, Self::CallersShareKeys];
    }

    crate::seeded_bugs!(KeyBug);
}

/// Bugs of the bounds on memory.
pub mod bounds {
    use crate::services::raft::MemoryLimits;

    /// A bug in how a node stays within its memory. It shows only with `shrink`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum BoundBug {
        /// A node refuses commands by its own limits, and not by those in the log.
        OwnLimitsApply,
        /// A snapshot does not hold the limits.
        SnapshotForgetsLimits,
        /// A command is refused because its key does not fit, but it runs anyway.
        RefusedCommandRuns,
        /// A spill leaves out the tombstones.
        SpillLosesTombstones,
        /// A spill writes to the base of a checkpoint, so its changes stay when that replaces the state.
        SpillOutlivesRestore,
        /// A node refuses commands by the lengths of its own replies.
        OwnSizesApply,
    }

    impl BoundBug {
        /// All of them.
        pub const ALL: &[Self] = &[
            Self::OwnLimitsApply,
            Self::SnapshotForgetsLimits,
            Self::RefusedCommandRuns,
            Self::SpillLosesTombstones,
            Self::SpillOutlivesRestore,
            Self::OwnSizesApply,
        ];
    }

    crate::seeded_bugs!(BoundBug);

    #[cfg(feature = "bugs")]
    thread_local! {
        static IS_SHRUNK: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    }

    /// Gives each node that this thread starts bounds so tiny that a few commands reach them, or ends that.
    #[cfg(feature = "bugs")]
    pub fn shrink(is_shrunk: bool) {
        IS_SHRUNK.set(is_shrunk);
    }

    fn is_shrunk() -> bool {
        #[cfg(feature = "bugs")]
        return IS_SHRUNK.get();
        #[cfg(not(feature = "bugs"))]
        false
    }

    /// Random limits for one node, if a test has shrunk the bounds.
    pub(crate) fn tiny_limits() -> Option<MemoryLimits> {
        is_shrunk().then(|| {
            let key_bytes = fastrand::u64(2_000..20_000);
            let reply_bytes = fastrand::u64(500..5_000);
            let timer_bytes = fastrand::u64(500..5_000);
            MemoryLimits::new(key_bytes, reply_bytes, Some(timer_bytes))
        })
    }

    /// A random bound on the memory of changed rows for one node, if a test has shrunk the bounds.
    pub(crate) fn tiny_dirty_bytes() -> Option<u64> {
        is_shrunk().then(|| fastrand::u64(200..3_000))
    }
}
