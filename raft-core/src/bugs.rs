//! Bugs that nodes have had. Tests switch them on one at a time, to see whether they would find them. They cannot be
//! reached without the feature `bugs`. Those of the algorithm are in [`core`](crate::core).

/// Bugs of nodes that are degraded.
pub mod health {
    /// A bug in what a node does while it is cut off or damaged, or after a restore.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum HealthBug {
        /// A node whose state is outdated keeps its streams open.
        OutdatedStreamsGoOn,
        /// A restored or recovered cluster continues with the next revision of its data.
        RevisionsGoOn,
        /// A node cuts its log at a damaged frame, as if the power had failed there.
        DamageCutsTheLog,
        /// A running node ignores the damage that it finds.
        DamageStays,
    }

    traitwire_raft_client::seeded_bugs!(HealthBug);
}
