//! The guard of rollouts: it keeps a release that changes a command by mistake from changing what callers were told.
//!
//! `docs/internals/guard.md` has the protocol, and says what it does not protect. Each of its rules has its place here:
//!
//! | rule | files |
//! |---|---|
//! | 1. An entry names the binaries in force | `binary`, `release` |
//! | 2. Nodes in force outvote those on trial | `precedence`, `standing`, `differences`, `dispute` |
//! | 3. A check waits briefly, and is final | `waiting`, `missed_checks` |
//! | 4. A binary in force can come back | `comeback` |
//!
//! These files only decide. The leader and the applier act, and `guard_search` tries all orders of events on them.

pub(super) mod binary;
pub(super) mod comeback;
pub(super) mod differences;
pub(super) mod dispute;
pub(super) mod missed_checks;
pub(super) mod precedence;
pub(super) mod release;
pub(super) mod standing;
pub(super) mod waiting;

use self::differences::{Compared, Data, Difference, Differences, SavedDifferences};
use self::dispute::{Dispute, Side};
use self::standing::{EndedCheck, Onset, Standing, Verdict};
use crate::services::raft::Index;
use crate::services::rsm::Agreement;

/// What the checks have found about one node.
///
/// Invariant: the standing is in doubt exactly if a difference is recorded, or a dispute that this node has not won.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Guard {
    standing: Standing,
    differences: Differences,
    dispute: Option<Dispute>,
}

/// How a node compares with the result of one check.
#[derive(Clone, Debug)]
pub(super) struct Findings {
    pub(super) check: Index,
    pub(super) replies: Compared<Dispute>,
    pub(super) state: Compared<Difference>,
    pub(super) rows: Compared<Difference>,
}

impl Guard {
    pub(super) fn standing(&self) -> Standing {
        self.standing
    }

    pub(super) fn differences(&self) -> &Differences {
        &self.differences
    }

    /// Records what a check has found. A first difference has this `onset`. `has_checked_binary` says whether this or
    /// an earlier check has compared the state that this process has made.
    pub(super) fn note_check(&mut self, findings: Findings, onset: Onset, has_checked_binary: bool) {
        self.differences.note(Data::State, findings.state);
        self.differences.note(Data::Rows, findings.rows);
        match findings.replies {
            Compared::Not => {}
            Compared::Equal => self.dispute = None,
            Compared::Differs(dispute) => self.dispute = Some(dispute.following(self.dispute.take())),
        }
        self.standing = self.standing.after(EndedCheck { verdict: self.verdict(), onset, has_checked_binary });
    }

    /// Records that a restored snapshot has rows that differ, unless a difference is known already.
    pub(super) fn note_restored_difference(&mut self, difference: Difference) {
        if self.differences.is_empty() {
            self.differences.note(Data::Rows, Compared::Differs(difference));
            self.excuse();
        }
    }

    /// Notes that this binary is not the cause of the present differences.
    pub(super) fn excuse(&mut self) {
        if !self.differences.is_empty() {
            self.standing = Standing::in_doubt(self.verdict(), Onset::BeforeBinary);
        }
    }

    /// What the applied marker keeps. A replay meets the disputes again, so they are left out.
    pub(super) fn saved(&self) -> SavedDifferences {
        SavedDifferences::new(self.differences.clone(), self.standing.began_at())
    }

    /// Takes over the differences of the last run, in place of any that a replay has found.
    pub(super) fn inherit(&mut self, saved: SavedDifferences) {
        let (differences, onset) = saved.into_parts();
        if !differences.is_empty() {
            self.differences = differences;
            self.standing = Standing::in_doubt(self.verdict(), onset);
        }
    }

    /// The worst of what is recorded.
    fn verdict(&self) -> Verdict {
        let of_replies = self.dispute.as_ref().map_or(Verdict::Equal, |dispute| dispute.side.verdict());
        self.differences.verdict().max(of_replies)
    }

    /// The result for the status. `None` if nothing differs, not even on other nodes.
    pub(super) fn disagreement(&self) -> Option<(Index, Agreement)> {
        let agreement = if self.standing.is_outvoted() { Agreement::Differs } else { Agreement::Disputed };
        let of_replies = self.dispute.as_ref().map(|dispute| dispute.check);
        let check = of_replies.max(self.differences.check())?;
        Some((check, agreement))
    }

    /// A message for the operator of a node whose newest snapshot has this index. Disputed replies come first, since
    /// they also stop all snapshots, unless this node has the right ones and the wrong data.
    pub(super) fn problem(&self, is_on_trial: bool, snapshot: Index) -> Option<String> {
        let of_data = self.differences.describe(is_on_trial, self.standing.keeps_snapshot(snapshot));
        match &self.dispute {
            Some(dispute) if dispute.side != Side::Lost && self.standing.is_outvoted() => of_data,
            Some(dispute) => Some(dispute.describe()),
            None => of_data,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(check: Index, is_disputed: bool) -> Compared<Difference> {
        Compared::Differs(Difference { check, field: "a".to_owned(), is_disputed })
    }

    fn note(guard: &mut Guard, check: Index, state: Compared<Difference>, rows: Compared<Difference>) {
        guard.note_check(Findings { check, replies: Compared::Equal, state, rows }, Onset::Check(check), true);
    }

    #[test]
    fn a_node_stays_outvoted_until_all_its_data_is_equal_again() {
        use Compared::{Equal, Not};
        let since_20 = Onset::Check(20);
        let mut guard = Guard::default();
        for (case, check, state, rows, expected) in [
            ("agreement", 10, Equal, Equal, Standing::Agrees),
            ("a dispute", 20, Not, found(20, true), Standing::Disputed(since_20)),
            ("a quorum ends it", 30, Not, found(30, false), Standing::Outvoted(since_20)),
            ("a node of that quorum is down", 35, Not, found(35, true), Standing::Outvoted(since_20)),
            ("the state is disputed too", 40, found(40, true), Not, Standing::Outvoted(since_20)),
            ("the rows are rewritten", 50, Not, Equal, Standing::Disputed(since_20)),
            ("all is equal again", 60, Equal, Equal, Standing::Agrees),
        ] {
            note(&mut guard, check, state, rows);
            assert_eq!(guard.standing(), expected, "{case}");
        }
    }

    #[test]
    fn the_next_binary_inherits_only_what_the_snapshot_has() {
        let mut guard = Guard::default();
        note(&mut guard, 20, found(20, false), Compared::Equal);
        let inherited = |saved| {
            let mut next = Guard::default();
            next.inherit(saved);
            next.standing()
        };
        assert_eq!(inherited(guard.saved()), Standing::Outvoted(Onset::Check(20)));
        assert_eq!(inherited(guard.saved().for_next_binary(19)), Standing::Unchecked);
        assert_eq!(inherited(guard.saved().for_next_binary(20)), Standing::Outvoted(Onset::BeforeBinary));
    }

    #[test]
    fn differences_keep_their_stored_form() {
        let stored = r#"{"state":{"check":20,"field":"a","is_disputed":false},"rows":null,"began_at":20}"#;
        let mut guard = Guard::default();
        guard.inherit(serde_json::from_str(stored).unwrap());
        assert_eq!(guard.standing(), Standing::Outvoted(Onset::Check(20)));
        assert_eq!(serde_json::to_string(&guard.saved()).unwrap(), stored);
    }
}
