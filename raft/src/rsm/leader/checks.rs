//! The leader's part in consistency checks and panics: it polls the members, and writes what their reports show.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::poll::ANSWER_TIME;
use super::{LeaderTasks, RETRY_PAUSE};
use crate::rsm::checks::policy::{CheckInputs, includes_state, is_check_due};
use crate::rsm::checks::tally::{Rollout, Tally, decide_panic, is_lost, tally_check};
use crate::rsm::guard::release::Release;
use crate::rsm::guard::waiting::{self, wait_for_release};
use crate::rsm::log::decision::Decision;
use crate::services::raft::{Index, Membership, NodeId, NodeReport, Term};

/// How long a dispute waits for voters that are behind, before it is written to the log. They may still make a quorum.
const DISPUTE_WAIT: Duration = Duration::from_secs(1);

/// How often the task looks at the applier's summary, if nothing wakes it.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a leader stays before it hands over for a snapshot. The others need its checks for their snapshots, and
/// would otherwise hand back at once.
const TENURE_MIN: Duration = Duration::from_secs(3);

/// The checks of this leader so far.
struct CheckHistory {
    /// The check that waits for its result.
    open: Option<OpenCheck>,
    last_check_at: Instant,
    last_state_check_at: Option<Instant>,
    /// The index of that check; 0 if there was none.
    last_state_check: Index,
    /// The last check, if it has waited in vain for a node in force.
    missed: Option<Index>,
}

#[derive(Clone, Copy)]
struct OpenCheck {
    index: Index,
    began_at: Instant,
}

impl LeaderTasks {
    /// Compares the nodes, and decides about commands that have panicked. Hands the leadership over if a check shows
    /// that this node's state differs, or if a snapshot needs that. Never returns.
    pub(super) async fn check_nodes(&self, term: Term) {
        let elected_at = Instant::now();
        self.status.summary().checks.state_check_asked_at = None;
        let mut history = CheckHistory {
            open: None,
            last_check_at: Instant::now(),
            last_state_check_at: None,
            last_state_check: 0,
            missed: None,
        };
        loop {
            // A snapshot may be waiting for another leader, because its freeze would block this one for too long.
            // A new leader stays for `TENURE_MIN` all the same, because the others need its checks for their snapshots.
            if elected_at.elapsed() >= TENURE_MIN {
                let needs_successor = std::mem::take(&mut self.status.summary().snapshots.needs.successor);
                if needs_successor {
                    self.hand_over_for_freeze().await;
                }
            }
            let Some(decision) = self.next_decision(&mut history).await else { continue };
            // `decide` writes the decision to the log, and waits until this node has read it there.
            let Ok(index) = self.decide(term, decision.clone()).await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            if let Decision::BeginCheck { with_state } = decision {
                history.open = Some(OpenCheck { index, began_at: Instant::now() });
                history.last_check_at = Instant::now();
                if with_state {
                    history.last_state_check_at = Some(history.last_check_at);
                    history.last_state_check = index;
                }
            } else if let Decision::EndCheck(_) = decision {
                history.open = None;
                self.hand_over_if_outvoted().await;
            }
        }
    }

    /// The next decision to write: the fate of a command that has panicked, the result of the open check, or the start
    /// of a check that is due. If there is none yet, it waits for a while and returns `None`.
    async fn next_decision(&self, history: &mut CheckHistory) -> Option<Decision> {
        let summary = self.status.summary().clone();
        if history.open.is_some() || summary.checks.panicked.is_some() {
            return self.collect_reports(history).await;
        }
        // A member that asks before it has reached the last comparison is about to get that one.
        let is_asked = summary.checks.state_check_asked_at.is_some_and(|applied| applied >= history.last_state_check);
        let inputs = CheckInputs {
            is_state_check_wanted: is_asked || summary.wants_state_check(),
            has_unconfirmed_replies: summary.checks.has_unconfirmed_replies,
            since_last_check: history.last_check_at.elapsed(),
            since_last_state_check: history.last_state_check_at.map(|at| at.elapsed()),
            state_values: summary.checks.state_values,
            snapshot_needs_check: summary.snapshots.needs.check,
            log_needs_state_check: summary.snapshots.needs.state_check,
        };
        if self.status.is_current() && is_check_due(&inputs) {
            return Some(Decision::BeginCheck { with_state: includes_state(&inputs) });
        }
        // A panic of a command, or a snapshot that waits, ends this pause early.
        let _ = timeout(LOOK_INTERVAL, self.status.check_wanted.notified()).await;
        None
    }

    /// Polls the members until their reports decide a panic or the open check, and returns that decision. If no quorum
    /// can report for the check any more, this gives it up by clearing it in `history`.
    ///
    /// Returns `None` once nothing is left to decide, and also after a while, so that the next poll includes new
    /// members.
    async fn collect_reports(&self, history: &mut CheckHistory) -> Option<Decision> {
        let mut poll = self.poll();
        let began = Instant::now();
        let mut disputed_since = None;
        while began.elapsed() < 2 * ANSWER_TIME {
            let membership = self.raft.membership().borrow().membership.clone();
            let checks = self.status.summary().checks.clone();
            if history.open.is_none() && checks.panicked.is_none() {
                break;
            }
            let reports = poll.reports().clone();
            self.note_requests(&reports);

            // A panic comes first, since a node that has panicked never reaches a later check. Those up to
            // `settled_index` are decided already.
            if let Some(decision) = decide_panic(&reports, &membership, checks.settled_index) {
                return Some(decision);
            }
            if let Some(check) = history.open {
                let release = self.status.release();
                let voters = waiting::OpenCheck {
                    index: check.index,
                    reports: &reports,
                    membership: &membership,
                    has_failed: &|node| poll.has_failed(node),
                    missed: history.missed,
                };
                let wait = wait_for_release(&release, &voters);
                if check.began_at.elapsed() >= wait
                    && let Some(Tally { result, awaited }) = self.tally(&reports, &membership, check.index, &release)
                {
                    // `awaited` is empty if a quorum is behind the result. Otherwise late voters may still change it.
                    let is_final = awaited.iter().all(|node| poll.has_failed(*node));
                    let has_waited = !wait.is_zero();
                    if is_final
                        || has_waited
                        || disputed_since.get_or_insert_with(Instant::now).elapsed() >= DISPUTE_WAIT
                    {
                        history.missed = if has_waited { Some(check.index) } else { None };
                        return Some(Decision::EndCheck(result));
                    }
                }
                // The check is lost if too many nodes have passed it without digests, as by installing a snapshot.
                if is_lost(&reports, &membership, check.index) {
                    history.open = None;
                }
            }
            tokio::select! {
                biased;
                () = poll.next() => {}
                () = self.status.check_wanted.notified() => {}
                () = sleep(LOOK_INTERVAL) => {}
            }
        }
        None
    }

    /// The result of a check so far. `None` until a quorum has reported its digests.
    fn tally(
        &self,
        reports: &BTreeMap<NodeId, NodeReport>,
        membership: &Membership,
        check: Index,
        release: &Release,
    ) -> Option<Tally> {
        let own = &reports[&self.raft.id()];
        let has_table =
            |node: NodeId, name: &str| reports[&node].binary == own.binary && self.reporter.supported.has_table(name);
        tally_check(reports, membership, check, Rollout { release, has_table: &has_table })
    }

    /// Notes the members that ask for a comparison of the states.
    pub(super) fn note_requests(&self, reports: &BTreeMap<NodeId, NodeReport>) {
        let asking = reports.values().filter(|report| report.wants_state_check);
        let asked_at = asking.map(|report| report.applied).max();
        let checks = &mut self.status.summary().checks;
        checks.state_check_asked_at = checks.state_check_asked_at.max(asked_at);
    }
}
