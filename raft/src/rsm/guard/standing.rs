//! Where a node stands after the checks so far, and what follows for its readiness, its snapshots and its backups.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::services::raft::Index;
use crate::services::rsm::NodeStanding;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::rsm) enum Standing {
    /// No difference is known, and no check has compared the state that this process has made.
    #[default]
    Unchecked,
    Agrees,
    /// The nodes differ, and the replies or the data of none count as right.
    Disputed(Onset),
    /// Other replies or other data count as right.
    Outvoted(Onset),
}

/// When a node has begun to differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::rsm) enum Onset {
    /// The check at this index has first found it, under this binary.
    Check(Index),
    /// The binary has inherited the difference, or an operator has accepted it.
    BeforeBinary,
}

/// What is known of a node once a check has ended. The worst comes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Equal,
    Disputed,
    Outvoted,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EndedCheck {
    pub(super) verdict: Verdict,
    /// That of a difference, if it is the first. Further ones follow from it.
    pub(super) onset: Onset,
    /// Whether this or an earlier check has compared the state that this process has made.
    pub(super) has_checked_binary: bool,
}

impl Standing {
    pub(super) fn after(self, check: EndedCheck) -> Self {
        match check.verdict {
            Verdict::Equal if check.has_checked_binary => Self::Agrees,
            Verdict::Equal => Self::Unchecked,
            verdict => Self::in_doubt(verdict, self.onset().unwrap_or(check.onset)),
        }
    }

    /// The standing of a node that has a difference.
    pub(super) fn in_doubt(verdict: Verdict, onset: Onset) -> Self {
        if verdict == Verdict::Outvoted { Self::Outvoted(onset) } else { Self::Disputed(onset) }
    }

    fn onset(self) -> Option<Onset> {
        match self {
            Self::Unchecked | Self::Agrees => None,
            Self::Disputed(onset) | Self::Outvoted(onset) => Some(onset),
        }
    }

    /// The check that has first found a difference, if that was under this binary.
    pub(in crate::rsm) fn began_at(self) -> Option<Index> {
        match self.onset()? {
            Onset::Check(check) => Some(check),
            Onset::BeforeBinary => None,
        }
    }

    /// Whether the replies or the data may be wrong.
    pub(in crate::rsm) fn is_in_doubt(self) -> bool {
        self.onset().is_some()
    }

    /// Whether they are wrong. Such a node gives no backup but a stale one, and does not stay the leader.
    pub(in crate::rsm) fn is_outvoted(self) -> bool {
        matches!(self, Self::Outvoted(_))
    }

    /// Whether the node may serve, so that a rollout goes on. A dispute or an older difference must not prevent that,
    /// or a split cluster could not be rolled.
    pub(in crate::rsm) fn readiness(self, is_on_trial: bool) -> Readiness {
        match self {
            Self::Outvoted(Onset::Check(_)) => Readiness::Differs,
            Self::Unchecked if is_on_trial => Readiness::AwaitsCheck,
            Self::Unchecked | Self::Agrees | Self::Disputed(_) | Self::Outvoted(Onset::BeforeBinary) => {
                Readiness::Ready
            }
        }
    }

    /// Whether the snapshot at this index is from before the difference, and so can bring the right data back.
    pub(in crate::rsm) fn keeps_snapshot(self, snapshot: Index) -> bool {
        self.began_at().is_some_and(|began_at| snapshot < began_at)
    }

    /// The index from which this node's snapshots hold outvoted data. A node that installed one would have that data
    /// too, and two of three would then outvote the right one.
    pub(in crate::rsm) fn outvoted_from(self) -> Option<Index> {
        if self.is_outvoted() { Some(self.began_at().unwrap_or(0)) } else { None }
    }

    /// The standing in reports and in `status`.
    pub(in crate::rsm) fn reported(self) -> NodeStanding {
        match self {
            Self::Unchecked => NodeStanding::Unchecked,
            Self::Agrees => NodeStanding::Agrees,
            Self::Disputed(Onset::Check(_)) => NodeStanding::Disputed,
            Self::Outvoted(Onset::Check(_)) => NodeStanding::Outvoted,
            Self::Disputed(Onset::BeforeBinary) | Self::Outvoted(Onset::BeforeBinary) => NodeStanding::DifferedBefore,
        }
    }
}

/// What a standing means for `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready,
    /// The binary is on trial. A rollout must not go on before anybody knows what it stores.
    AwaitsCheck,
    Differs,
}

#[cfg(test)]
mod tests {
    use super::Onset::{BeforeBinary, Check};
    use super::Standing::{Agrees, Disputed, Outvoted, Unchecked};
    use super::*;

    #[test]
    fn each_verdict_leads_to_one_standing() {
        for (before, verdict, has_checked_binary, expected) in [
            (Unchecked, Verdict::Equal, false, Unchecked),
            (Unchecked, Verdict::Equal, true, Agrees),
            (Unchecked, Verdict::Disputed, false, Disputed(Check(9))),
            (Agrees, Verdict::Outvoted, true, Outvoted(Check(9))),
            (Disputed(Check(5)), Verdict::Outvoted, true, Outvoted(Check(5))),
            (Outvoted(BeforeBinary), Verdict::Disputed, true, Disputed(BeforeBinary)),
            (Outvoted(Check(5)), Verdict::Equal, true, Agrees),
            (Disputed(Check(5)), Verdict::Equal, false, Unchecked),
        ] {
            let check = EndedCheck { verdict, onset: Check(9), has_checked_binary };
            assert_eq!(before.after(check), expected, "{before:?} after {check:?}");
        }
    }

    #[test]
    fn a_standing_decides_about_readiness_and_snapshots() {
        for (standing, readiness_on_trial, keeps_snapshot_at_7, outvoted_from) in [
            (Unchecked, Readiness::AwaitsCheck, false, None),
            (Agrees, Readiness::Ready, false, None),
            (Disputed(Check(9)), Readiness::Ready, true, None),
            (Disputed(BeforeBinary), Readiness::Ready, false, None),
            (Outvoted(Check(9)), Readiness::Differs, true, Some(9)),
            (Outvoted(Check(7)), Readiness::Differs, false, Some(7)),
            (Outvoted(BeforeBinary), Readiness::Ready, false, Some(0)),
        ] {
            assert_eq!(standing.readiness(true), readiness_on_trial, "{standing:?}");
            assert_eq!(standing.keeps_snapshot(7), keeps_snapshot_at_7, "{standing:?}");
            assert_eq!(standing.outvoted_from(), outvoted_from, "{standing:?}");
        }
        assert_eq!(Unchecked.readiness(false), Readiness::Ready);
    }
}
