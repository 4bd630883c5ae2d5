//! How the leader favours the nodes in force: a check waits for one, and one takes over first.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeMap;
use std::time::Duration;

use super::release::Release;
use crate::services::raft::{Index, Membership, NodeId, NodeReport};

/// How long a check waits for a node in force. Snapshots, the archive and the readiness of nodes on trial all wait for
/// checks, so with the leader's own delays this must stay below 2 s.
const WAIT_MAX: Duration = Duration::from_millis(1_500);

/// How long it waits for one that is down, or has not even reached the last check. That is enough to notice its return.
const SHORT_WAIT: Duration = Duration::from_millis(300);

type Reports = BTreeMap<NodeId, NodeReport>;

/// What the leader knows of the voters while a check is open.
pub(in crate::rsm) struct OpenCheck<'a> {
    pub(in crate::rsm) index: Index,
    pub(in crate::rsm) reports: &'a Reports,
    pub(in crate::rsm) membership: &'a Membership,
    /// Whether the last call to a node has failed.
    pub(in crate::rsm) has_failed: &'a dyn Fn(NodeId) -> bool,
    /// The check before, if it has waited in vain.
    pub(in crate::rsm) missed: Option<Index>,
}

/// How long after its beginning a check may end. It is zero once a voter in force has reported, or none can.
pub(in crate::rsm) fn wait_for_release(release: &Release, check: &OpenCheck<'_>) -> Duration {
    if *release == Release::Unnamed {
        return Duration::ZERO;
    }
    let mut wait = Duration::ZERO;
    for voter in check.membership.nodes().into_iter().filter(|node| check.membership.is_voter(*node)) {
        let report = check.reports.get(&voter);
        match report {
            Some(report) if !release.includes(report) => continue,
            Some(report) if report.has_digests_for(check.index) => return Duration::ZERO,
            // It has installed a later snapshot.
            Some(report) if report.applied >= check.index => continue,
            // The binary of a node that is not heard is unknown.
            Some(_) | None => {}
        }
        let is_far_behind = check.missed.is_some_and(|missed| report.is_none_or(|report| report.applied < missed));
        wait = wait.max(if is_far_behind || (check.has_failed)(voter) { SHORT_WAIT } else { WAIT_MAX });
    }
    wait
}

/// Whether a node with this binary is the last voter in force among those that answer, while others are on trial.
/// `others` are the reports of the other voters.
pub(in crate::rsm) fn is_last_in_force<'a>(
    release: &Release,
    binary: u64,
    others: impl IntoIterator<Item = &'a NodeReport>,
) -> bool {
    let mut others = others.into_iter().peekable();
    !release.is_on_trial(binary) && others.peek().is_some() && others.all(|report| !release.includes(report))
}

/// The order in which voters are asked to take the leadership over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::rsm) enum Successor {
    InForce,
    /// Callers get the results of the release in force for as long as a node runs it, and no call enters the log that
    /// such a node cannot read.
    OnTrial,
    /// Its replies may be wrong, and it may have no snapshot for a node that is behind.
    InDoubt,
}

impl Successor {
    pub(in crate::rsm) fn new(release: &Release, report: &NodeReport) -> Self {
        if report.is_in_doubt {
            Self::InDoubt
        } else if release.includes(report) || *release == Release::Unnamed {
            Self::InForce
        } else {
            Self::OnTrial
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::services::raft::MarkDigests;
    use crate::services::rsm::NodeStanding;

    fn in_force() -> Release {
        Release::Named(Arc::new([1].into()))
    }

    /// Only a node that has applied up to 7 has the digests of that check.
    fn report(binary: u64, applied: Index) -> NodeReport {
        let mut report = NodeReport::default();
        report.applied = applied;
        report.binary = Some(binary);
        report.standing = Some(NodeStanding::Agrees);
        if applied == 7 {
            report.digests = Some(MarkDigests::of_replies(2, 7, BTreeMap::new()));
        }
        report
    }

    #[test]
    fn a_check_waits_briefly_for_the_last_node_that_may_be_in_force() {
        for (case, third, has_failed, missed, expected) in [
            ("it has reported", Some(report(1, 7)), false, None, Duration::ZERO),
            ("it is on trial", Some(report(2, 6)), false, None, Duration::ZERO),
            ("it has passed the check", Some(report(1, 9)), false, None, Duration::ZERO),
            ("it is behind", Some(report(1, 6)), false, None, WAIT_MAX),
            ("it is frozen", None, false, None, WAIT_MAX),
            ("it is still frozen", None, false, Some(4), SHORT_WAIT),
            ("it is far behind", Some(report(1, 3)), false, Some(4), SHORT_WAIT),
            ("it has caught up", Some(report(1, 6)), false, Some(4), WAIT_MAX),
            ("it is down", None, true, None, SHORT_WAIT),
        ] {
            let mut reports = Reports::from([(1, report(2, 7)), (2, report(2, 7))]);
            reports.extend(third.map(|report| (3, report)));
            let membership = &Membership::from_voters(1..=3);
            let check = OpenCheck { index: 7, reports: &reports, membership, has_failed: &|_| has_failed, missed };
            assert_eq!(wait_for_release(&in_force(), &check), expected, "{case}");
            assert_eq!(wait_for_release(&Release::Unnamed, &check), Duration::ZERO, "{case}");
        }
    }

    #[test]
    fn only_a_node_in_force_among_nodes_on_trial_is_the_last() {
        for (own, others, expected) in [(1, &[2, 2][..], true), (1, &[2, 1], false), (1, &[], false), (2, &[2], false)]
        {
            let reports: Vec<_> = others.iter().map(|binary| report(*binary, 7)).collect();
            assert_eq!(is_last_in_force(&in_force(), own, &reports), expected, "{own}, {others:?}");
        }
    }
}
