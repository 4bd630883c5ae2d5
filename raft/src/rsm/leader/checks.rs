//! When a leader compares the nodes, and how long it waits for them.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::poll::{ANSWER_TIME, Poll};
use super::{LeaderTasks, RETRY_PAUSE};
use crate::rsm::checks::tally;
use crate::rsm::log::decision::Decision;
use crate::rsm::status::View;
use crate::services::raft::{Index, Term};
use crate::services::rsm::Agreement;

/// The time between two comparisons while there are new replies, and while there are none.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(9);

/// States are compared so rarely that the nodes add at most this many values to digests in a second.
const STATE_VALUES_PER_S: u64 = 20_000;

/// A larger state holds up commands noticeably, so it is compared only as often as snapshots are taken.
const STATE_VALUES_MAX: u64 = 1_000_000;

/// How long a difference waits for voters that are behind, before it is written to the log as disputed.
const DISPUTE_WAIT: Duration = Duration::from_secs(1);

/// How often a leader looks at its own progress, if nothing wakes it.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a leader stays before it hands over for a snapshot. The others need its marks for theirs, and would
/// otherwise hand back at once.
const LEAD_MIN: Duration = Duration::from_secs(3);

impl LeaderTasks {
    /// Compares the nodes, and decides about commands that have panicked.
    pub(super) async fn check_nodes(&self, term: Term) {
        // The mark that waits for its verdict.
        let (mut open, began) = (None, Instant::now());
        let (mut marked_at, mut compared_at) = (Instant::now(), None);
        loop {
            if began.elapsed() >= LEAD_MIN && std::mem::take(&mut self.progress.view.lock().needs_successor) {
                self.make_way_for_freeze().await;
            }
            let view = self.progress.view();
            let decision = if open.is_some() || view.panicked.is_some() {
                self.collect(&mut open).await
            } else if is_due(&view, marked_at.elapsed()) {
                Some(Decision::Mark { with_state: is_state_due(&view, compared_at.as_ref().map(Instant::elapsed)) })
            } else {
                let _no_news = timeout(LOOK_INTERVAL, self.progress.urgent.notified()).await;
                None
            };
            let Some(decision) = decision else { continue };
            match (self.decide(term, decision.clone()).await, decision) {
                (Err(_), _) => sleep(RETRY_PAUSE).await,
                (Ok(index), Decision::Mark { with_state }) => {
                    (open, marked_at) = (Some(index), Instant::now());
                    compared_at = if with_state { Some(marked_at) } else { compared_at };
                }
                (Ok(_), Decision::Verdict(_)) => {
                    open = None;
                    self.hand_over_if_wrong().await;
                }
                (Ok(_), _) => {}
            }
        }
    }

    /// Collects reports until they allow a decision. Returns `None` after a while, since the members may have changed.
    /// Gives the mark up if too many have passed it without digests, as after a snapshot from the leader.
    async fn collect(&self, mark: &mut Option<Index>) -> Option<Decision> {
        let mut poll = Poll::begin(&self.raft, &self.progress);
        let (began, mut disputed_at) = (Instant::now(), None);
        while began.elapsed() < 2 * ANSWER_TIME {
            let known = self.raft.membership().borrow().clone();
            let view = self.progress.view();
            if mark.is_none() && view.panicked.is_none() {
                break;
            }
            let mut reports = poll.reports().clone();
            // Members that cannot report are not compared, and must not hold up snapshots.
            let own = reports[&self.raft.id()].clone();
            reports.extend(poll.unable().iter().map(|node| (*node, own.clone())));
            if let Some(decision) = tally::ending(&reports, &known.membership, view.settled) {
                return Some(decision);
            }
            if let Some((verdict, missing)) = mark.and_then(|mark| tally::verdict(&reports, &known.membership, mark)) {
                let is_final = missing.iter().all(|node| poll.has_failed(*node));
                if is_final || disputed_at.get_or_insert_with(Instant::now).elapsed() >= DISPUTE_WAIT {
                    return Some(Decision::Verdict(verdict));
                }
            }
            mark.take_if(|mark| tally::is_lost(&reports, &known.membership, *mark));
            tokio::select! {
                biased;
                () = poll.next() => {}
                () = self.progress.urgent.notified() => {}
                () = sleep(LOOK_INTERVAL) => {}
            }
        }
        None
    }

    /// A leader sends its state to nodes that are behind, so one that differs from the majority makes way.
    async fn hand_over_if_wrong(&self) {
        if self.progress.view().check.is_some_and(|check| check.agreement == Agreement::Differs) {
            self.hand_over().await;
        }
    }
}

fn is_due(view: &View, since_last: Duration) -> bool {
    let interval = if view.is_open { BUSY_INTERVAL } else { IDLE_INTERVAL };
    view.versions.has_checks() && (since_last >= interval || (view.needs_mark && view.is_open))
}

fn is_state_due(view: &View, since_last: Option<Duration>) -> bool {
    let Some(values) = view.state_values else { return true };
    let is_paid_for = |time: Duration| values as f64 <= time.as_secs_f64() * STATE_VALUES_PER_S as f64;
    view.needs_state || (values <= STATE_VALUES_MAX && since_last.is_none_or(is_paid_for))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn larger_states_are_compared_less_often() {
        let is_due = |values, needs_state, seconds| {
            let view = View { state_values: Some(values), needs_state, ..View::default() };
            is_state_due(&view, Some(Duration::from_secs(seconds)))
        };
        assert!(is_due(100, false, 1) && !is_due(200_000, false, 9) && is_due(200_000, false, 10));
        assert!(!is_due(5_000_000, false, 86_400) && is_due(5_000_000, true, 1));
    }
}
