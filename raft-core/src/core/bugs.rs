//! Bugs that implementations of Raft have had.
//!
//! Tests switch them on one at a time, to see whether they would find them. `rules` says where each one strikes.
//! Without the feature `bugs` none of them can be reached.

/// A bug in the algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bug {
    /// A leader commits entries of earlier terms by counting (Raft, figure 8).
    CommitOldTermByCounting,
    /// A leader counts itself before its own disk has the entries.
    CountSelfBeforeDurable,
    /// A leader takes the next index to send as what a follower has acknowledged.
    MatchFromNext,
    /// A leader believes replies of earlier terms.
    BelieveOldReplies,
    /// A node grants its vote before the vote is durable.
    AnswerVoteBeforeDurable,
    /// Entries are acknowledged before they are durable.
    AnswerAppendBeforeDurable,
    /// A heartbeat is acknowledged up to the entry before it, durable or not.
    AnswerHeartbeatBeforeDurable,
    /// A second candidate gets the vote of the same term.
    VoteTwice,
    /// The disk receives the term without the vote.
    ForgetVote,
    /// A node keeps its vote when it enters a new term.
    KeepVoteInNewTerm,
    /// Logs are compared by their length alone.
    CompareLogsByLength,
    /// Logs are compared by their last term alone.
    CompareLogsByTerm,
    /// A follower removes the entries after those of a message, even without a conflict.
    TruncateWithoutConflict,
    /// A follower commits up to its last entry instead of the last one that the leader vouched for.
    CommitByLastIndex,
    /// A follower acknowledges a message without entries although its log does not contain the entry before it.
    HeartbeatSkipsPrevCheck,
    /// A follower acknowledges a message if its log is long enough, whatever the terms.
    SkipPrevTermCheck,
    /// A leader answers reads without asking whether it still leads.
    ReadWithoutQuorum,
    /// A leader that has committed nothing in its term serves reads from what it knows.
    ReadBeforeOwnCommit,
    /// A leader takes replies to earlier messages as confirmation of a read.
    ReadConfirmedByOldRound,
    /// A snapshot replaces a newer state.
    InstallOldSnapshot,
    /// A snapshot removes the entries after it, although they fit.
    DropSuffixOnInstall,
    /// A snapshot keeps the entries after it, although they do not fit.
    KeepSuffixOnInstall,
    /// A snapshot is reported as installed before it is durable.
    AnswerInstallBeforeDurable,
    /// A new leader appends no blank entry, so that earlier entries wait for the next command.
    NoBlankEntry,
    /// Any request for a vote restarts the election timer.
    RestartTimerOnAnyVoteRequest,
    /// Nodes vote while their leader is alive, and campaign without a pre-vote.
    NoStickiness,
    /// A leader that reaches no majority goes on leading.
    NoCheckQuorum,
    /// A failed message waits for the next heartbeat.
    NoRetry,
    /// A late piece of an older snapshot restarts the transfer of a newer one.
    LatePieceRestarts,
    /// A snapshot is named after entries that are committed, but not yet on this node's own disk.
    SnapshotAheadOfDisk,
    /// Learners count in majorities.
    LearnersCount,
    /// In a joint configuration, a majority of the new voters is enough.
    CountOnlyNewMajority,
    /// A leader leaves a joint configuration before it is committed.
    LeaveJointBeforeCommit,
    /// A leader never leaves a joint configuration.
    NeverLeaveJoint,
    /// A leader changes the membership before it has committed an entry of its own term (Ongaro's note of 2015).
    ChangeWithoutOwnTerm,
    /// A leader begins a change while another one is not committed.
    SecondChangeDuringFirst,
    /// A node campaigns although no committed membership is known to name it.
    CampaignOnUncommittedMembership,
    /// A node uses the newest committed membership, not the newest one in its log.
    UseCommittedMembership,
    /// A member that returns with an empty directory stays a voter.
    RejoinKeepsVoter,
    /// A membership still applies after its entry was removed from the log.
    ForgetMembershipOnTruncate,
    /// A snapshot names the newest membership, not the one after its last entry.
    SnapshotWithNewestMembership,
    /// A node accepts a message for, or from, another incarnation.
    AcceptOtherIncarnation,
    /// A node accepts a message of another cluster.
    AcceptOtherCluster,
    /// A leader that was removed goes on leading.
    RemovedLeaderStays,
}

impl Bug {
    /// The bugs in changes of the membership, which [`Self::ALL`] does not contain.
    pub const MEMBERSHIP: [Self; 14] = [
        Self::LearnersCount,
        Self::CountOnlyNewMajority,
        Self::LeaveJointBeforeCommit,
        Self::NeverLeaveJoint,
        Self::ChangeWithoutOwnTerm,
        Self::SecondChangeDuringFirst,
        Self::CampaignOnUncommittedMembership,
        Self::UseCommittedMembership,
        Self::RejoinKeepsVoter,
        Self::ForgetMembershipOnTruncate,
        Self::SnapshotWithNewestMembership,
        Self::AcceptOtherIncarnation,
        Self::AcceptOtherCluster,
        Self::RemovedLeaderStays,
    ];

    /// All other bugs.
    pub const ALL: [Self; 30] = [
        Self::CommitOldTermByCounting,
        Self::CountSelfBeforeDurable,
        Self::MatchFromNext,
        Self::BelieveOldReplies,
        Self::AnswerVoteBeforeDurable,
        Self::AnswerAppendBeforeDurable,
        Self::AnswerHeartbeatBeforeDurable,
        Self::VoteTwice,
        Self::ForgetVote,
        Self::KeepVoteInNewTerm,
        Self::CompareLogsByLength,
        Self::CompareLogsByTerm,
        Self::TruncateWithoutConflict,
        Self::CommitByLastIndex,
        Self::HeartbeatSkipsPrevCheck,
        Self::SkipPrevTermCheck,
        Self::ReadWithoutQuorum,
        Self::ReadBeforeOwnCommit,
        Self::ReadConfirmedByOldRound,
        Self::InstallOldSnapshot,
        Self::DropSuffixOnInstall,
        Self::KeepSuffixOnInstall,
        Self::AnswerInstallBeforeDurable,
        Self::NoBlankEntry,
        Self::RestartTimerOnAnyVoteRequest,
        Self::NoStickiness,
        Self::NoCheckQuorum,
        Self::NoRetry,
        Self::LatePieceRestarts,
        Self::SnapshotAheadOfDisk,
    ];
}
