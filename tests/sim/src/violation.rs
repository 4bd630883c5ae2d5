//! The rules that a run checks.

use std::fmt;

/// A promise that the system makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// A term has at most one leader.
    OneLeader,
    /// A node votes for at most one candidate of a term, restarts included.
    OneVote,
    /// Two logs that have an entry of one index and term have the same entries up to there.
    LogMatching,
    /// A leader has every entry that was committed in an earlier term.
    LeaderCompleteness,
    /// A node acknowledges only what its disk has synced.
    DurableAnswer,
    /// A majority of disks has synced each committed entry.
    DurableQuorum,
    /// What is committed at an index never changes.
    CommittedForever,
    /// Terms, and commit indices between restarts, never go back.
    NeverBack,
    /// Nodes that have applied the log up to the same index have the same state.
    EqualReplicas,
    /// A command is applied once, and never if its client was informed that it is in no log.
    AppliedOnce,
    /// A read sees everything that was committed when it was requested.
    FreshReads,
    /// The clients' histories are linearizable.
    Linearizable,
    /// A disk returns everything that it has synced, and a prefix of the rest.
    Storage,
    /// Once faults have ended there is a leader, and commands are committed and applied everywhere.
    Liveness,
    /// A configuration follows a committed one, in a term in which the leader has committed an entry, and every two
    /// quorums of the two share a node with its folder.
    OneChange,
    /// A leader is a voter of its own newest configuration, with its folder, and has the votes of a quorum of it.
    ElectedByVoters,
    /// A node uses the newest configuration in its log, and snapshots name the one after their last entry.
    NewestConfiguration,
    /// No log contains entries of another cluster.
    ClustersApart,
    /// Messages do not cause more and more messages.
    NoStorm,
    /// One client at a time holds the lock, and its tokens rise.
    MutualExclusion,
    /// Watchers receive every change once and in order, and those of one revision together.
    Watches,
    /// An archive restores what it claims, as the cluster had it, and soon has each call.
    Archive,
    /// A node stops only if it is made to.
    StaysUp,
    /// A scenario ends as it expects, and within its bounds.
    Bar,
    /// The code's own assertions hold.
    NoPanic,
}

impl Rule {
    /// The name of the rule in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::OneLeader => "one leader a term",
            Self::OneVote => "one vote a term",
            Self::LogMatching => "log matching",
            Self::LeaderCompleteness => "leader completeness",
            Self::DurableAnswer => "acknowledged when durable",
            Self::DurableQuorum => "committed on a durable quorum",
            Self::CommittedForever => "committed forever",
            Self::NeverBack => "never back",
            Self::EqualReplicas => "equal replicas",
            Self::AppliedOnce => "applied once",
            Self::FreshReads => "fresh reads",
            Self::Linearizable => "linearizable",
            Self::Storage => "storage keeps what it synced",
            Self::Liveness => "liveness",
            Self::OneChange => "one change at a time",
            Self::ElectedByVoters => "elected by voters",
            Self::NewestConfiguration => "newest configuration",
            Self::ClustersApart => "clusters apart",
            Self::NoStorm => "no storm of messages",
            Self::MutualExclusion => "mutual exclusion",
            Self::Watches => "watches are complete",
            Self::Archive => "an archive restores what it claims",
            Self::StaysUp => "nodes stay up",
            Self::Bar => "the expectation of the scenario",
            Self::NoPanic => "an assertion of the code",
        }
    }
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule.
    pub rule: Rule,
    /// How it was broken.
    pub what: String,
}

impl Violation {
    /// Creates a violation of a rule.
    pub fn new(rule: Rule, what: impl Into<String>) -> Self {
        Self { rule, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.rule.name(), self.what)
    }
}

impl std::error::Error for Violation {}

/// Returns a violation unless the rule holds.
pub(crate) fn ensure(holds: bool, rule: Rule, what: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { rule, what: what() }) }
}
