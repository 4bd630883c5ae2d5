//! What an archiver has heard of the nodes, and which of them it should read.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::rules;
use crate::services::backup::LogPosition;
use crate::services::raft::{ClusterId, Index};

/// A node lags if it lacks what the cluster had this long ago. With the wait for a file, that stays below 5 s.
const LAG_MAX: Duration = Duration::from_millis(1_500);

/// An older answer says nothing about a node, and an older read index nothing about its lag.
const NEWS_AGE_MAX: Duration = Duration::from_secs(3);

/// A node that has not answered counts as down for this long. If it hangs, the next request has ended by then.
const SILENCE_AGE_MAX: Duration = Duration::from_secs(7);

/// A node that has failed the archiver comes after other healthy ones for this long.
const DISTRUST_TIME: Duration = Duration::from_secs(30);

/// An archiver that is further behind than this many read indexes proves nothing.
const READ_INDEXES_MAX: usize = 1_024;

/// The log of the cluster has all that was acknowledged before `asked_at` up to there.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadIndex {
    pub(super) cluster_id: ClusterId,
    pub(super) index: Index,
    pub(super) asked_at: Instant,
    pub(super) answered_at: Instant,
}

/// How well a node suits, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// This spares the leader.
    Follower,
    Leader,
    HasFailed,
    /// It lags, or has a problem.
    Unready,
    NoQuorum,
    Silent,
}

impl Rank {
    pub(super) fn is_fit(self) -> bool {
        self <= Self::HasFailed
    }
}

#[derive(Default)]
pub(super) struct Sources {
    /// By URL.
    answers: BTreeMap<String, (Instant, LogPosition)>,
    /// The URLs whose last request has ended without an answer, and when.
    silences: BTreeMap<String, Instant>,
    failures: BTreeMap<String, Instant>,
    /// In the order of their answers.
    read_indexes: VecDeque<ReadIndex>,
    /// When a read index of this cluster was last below an earlier one.
    regression: Option<(ClusterId, Instant)>,
}

impl Sources {
    /// `None` stands for a node that has not answered.
    pub(super) fn note_answer(&mut self, url: &str, position: Option<LogPosition>, asked_at: Instant, now: Instant) {
        self.answers.retain(|other, (at, _)| other != url && now - *at <= NEWS_AGE_MAX);
        self.silences.retain(|other, at| other != url && now - *at <= SILENCE_AGE_MAX);
        let Some(position) = position else {
            self.silences.insert(url.to_owned(), now);
            return;
        };
        self.answers.insert(url.to_owned(), (now, position));
        if let Some((cluster_id, index)) = position.cluster_id.zip(position.read_index) {
            let mut recent =
                self.read_indexes(cluster_id).take_while(|read_index| now - read_index.answered_at <= NEWS_AGE_MAX);
            let is_regression = recent.any(|read_index| read_index.answered_at < asked_at && read_index.index > index);
            drop(recent);
            if is_regression {
                self.regression = Some((cluster_id, now));
            }
            if self.read_indexes.len() == READ_INDEXES_MAX {
                self.read_indexes.pop_front();
            }
            self.read_indexes.push_back(ReadIndex { cluster_id, index, asked_at, answered_at: now });
        }
    }

    pub(super) fn note_failure(&mut self, url: &str, now: Instant) {
        self.failures.retain(|_, at| now - *at < DISTRUST_TIME);
        self.failures.insert(url.to_owned(), now);
    }

    /// Those from before a fork are of another log.
    pub(super) fn forget_read_indexes(&mut self) {
        self.read_indexes.clear();
    }

    /// Whether the nodes that answer are of two logs, as when copies of a cluster's disks run beside it. The read
    /// indexes of one log never fall.
    pub(super) fn is_split(&self, cluster_id: ClusterId, now: Instant) -> bool {
        self.regression.is_some_and(|(own, at)| own == cluster_id && now - at <= NEWS_AGE_MAX)
    }

    /// The newest first.
    pub(super) fn read_indexes(&self, cluster_id: ClusterId) -> impl Iterator<Item = &ReadIndex> {
        self.read_indexes.iter().rev().filter(move |read_index| read_index.cluster_id == cluster_id)
    }

    fn answer(&self, url: &str, now: Instant) -> Option<&(Instant, LogPosition)> {
        self.answers.get(url).filter(|(at, _)| now - *at <= NEWS_AGE_MAX)
    }

    /// The cluster of a node that has just answered.
    pub(super) fn cluster_at(&self, url: &str, now: Instant) -> Option<ClusterId> {
        self.answer(url, now).and_then(|(_, position)| position.cluster_id)
    }

    /// What the clock of a node that has just answered shows at least.
    pub(super) fn clock_of(&self, url: &str, now: Instant) -> Option<u64> {
        let (at, position) = self.answer(url, now)?;
        Some(position.time_ms.saturating_add((now - *at).as_millis() as u64))
    }

    /// Whether a node with this applied index was lagging at that time.
    fn lags(&self, cluster_id: ClusterId, applied: Index, at: Instant) -> bool {
        let is_due =
            |read_index: &&ReadIndex| (LAG_MAX..=LAG_MAX + NEWS_AGE_MAX).contains(&(at - read_index.answered_at));
        self.read_indexes(cluster_id).find(is_due).is_some_and(|read_index| read_index.index > applied)
    }

    pub(super) fn rank(&self, url: &str, now: Instant) -> Rank {
        let Some((at, position)) = self.answer(url, now) else { return Rank::Silent };
        let (Some(cluster_id), Some(_)) = (position.cluster_id, position.read_index) else {
            return Rank::NoQuorum;
        };
        if !position.is_ready || self.lags(cluster_id, position.applied, *at) {
            Rank::Unready
        } else if self.failures.get(url).is_some_and(|at| now - *at < DISTRUST_TIME) {
            Rank::HasFailed
        } else if position.is_leader {
            Rank::Leader
        } else {
            Rank::Follower
        }
    }

    /// The clusters that have a quorum, once for each of their nodes that says so.
    fn serving(&self, now: Instant) -> impl Iterator<Item = ClusterId> {
        let serving = self.answers.keys().filter(move |url| self.rank(url, now) < Rank::NoQuorum);
        serving.filter_map(move |url| self.cluster_at(url, now))
    }

    /// Whether another cluster serves beside the followed one. Only the operator knows which is the right one.
    pub(super) fn has_rival(&self, followed: ClusterId, now: Instant) -> bool {
        self.serving(now).any(|own| own == followed) && self.serving(now).any(|other| other != followed)
    }

    /// Whether the archiver may go from its cluster to the one at this URL. That must serve, and its own must not,
    /// which it knows only once it has asked all URLs that are `known`.
    pub(super) fn may_replace(&self, followed: ClusterId, url: &str, known: &[String], now: Instant) -> bool {
        let is_silent = |url: &str| self.silences.get(url).is_some_and(|at| now - *at <= SILENCE_AGE_MAX);
        let has_asked = |url: &String| self.answer(url, now).is_some() || is_silent(url);
        let own_serves = self.serving(now).any(|own| own == followed);
        self.rank(url, now) < Rank::NoQuorum && known.iter().all(has_asked) && !own_serves
    }

    /// Why the archiver should leave the node whose stream says that it has come this far. It stays unless some node is
    /// fit. Behind a load balancer, that may answer at the same URL.
    pub(super) fn reason_to_leave(
        &self,
        url: &str,
        cluster_id: ClusterId,
        applied: Index,
        now: Instant,
    ) -> Option<&'static str> {
        let reason = match self.rank(url, now) {
            _ if self.lags(cluster_id, applied, now) => "it lags behind its cluster",
            Rank::Follower | Rank::Leader | Rank::HasFailed => return None,
            Rank::Unready => "it is not ready",
            Rank::NoQuorum => "it reaches no quorum",
            Rank::Silent => "it does not answer",
        };
        let is_better =
            |other: &String| self.rank(other, now).is_fit() && self.cluster_at(other, now) == Some(cluster_id);
        if rules::archive::leaves_source(self.answers.keys().any(is_better)) { Some(reason) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(1);
    const HEALTHY: LogPosition = LogPosition {
        cluster_id: Some(CLUSTER),
        applied: 50,
        read_index: Some(50),
        is_leader: false,
        is_ready: true,
        time_ms: 0,
    };

    /// Two seconds ago, the cluster had come to revision 40.
    fn heard(answers: &[(&str, LogPosition)]) -> (Sources, Instant) {
        let earlier = Instant::now();
        let now = earlier + Duration::from_secs(2);
        let mut sources = Sources::default();
        sources.note_answer(answers[0].0, Some(LogPosition { read_index: Some(40), ..HEALTHY }), earlier, earlier);
        for (url, position) in answers {
            sources.note_answer(url, Some(*position), now, now);
        }
        (sources, now)
    }

    #[test]
    fn a_node_that_lags_or_has_failed_comes_after_the_leader() {
        let (mut sources, now) = heard(&[
            ("follower", LogPosition { applied: 40, ..HEALTHY }),
            ("leader", LogPosition { is_leader: true, ..HEALTHY }),
            ("failed", HEALTHY),
            ("lagging", LogPosition { applied: 39, ..HEALTHY }),
            ("unready", LogPosition { is_ready: false, ..HEALTHY }),
            ("cut off", LogPosition { read_index: None, ..HEALTHY }),
        ]);
        sources.note_failure("failed", now);
        let urls = ["follower", "leader", "failed", "lagging", "unready", "cut off", "dead"];
        use Rank::{Follower, HasFailed, Leader, NoQuorum, Silent, Unready};
        let expected = [Follower, Leader, HasFailed, Unready, Unready, NoQuorum, Silent];
        assert_eq!(urls.map(|url| sources.rank(url, now)), expected);
        assert_eq!(sources.rank("follower", now + 2 * NEWS_AGE_MAX), Silent);
    }

    #[test]
    fn only_a_read_index_below_one_from_before_its_request_shows_two_logs() {
        for (case, index, asked_ms, expected) in
            [("it grows", 51, 1, false), ("it falls", 49, 1, true), ("both were asked at once", 49, 0, false)]
        {
            let (mut sources, now) = heard(&[("one", HEALTHY)]);
            let asked_at = now + Duration::from_millis(asked_ms);
            sources.note_answer("other", Some(LogPosition { read_index: Some(index), ..HEALTHY }), asked_at, asked_at);
            assert_eq!(sources.is_split(CLUSTER, asked_at), expected, "{case}");
            assert!(!sources.is_split(CLUSTER, asked_at + 2 * NEWS_AGE_MAX), "{case}");
        }
    }

    #[test]
    fn another_cluster_takes_the_place_of_the_followed_one_only_if_no_known_node_of_that_serves() {
        let foreign = LogPosition { cluster_id: Some(ClusterId(2)), ..HEALTHY };
        let cut_off = LogPosition { read_index: None, ..HEALTHY };
        let known = ["given", "member"].map(str::to_owned);
        for (case, member, may_replace, has_rival) in [
            ("it has not been asked", None, false, false),
            ("it is down", Some(None), true, false),
            ("it has no quorum", Some(Some(cut_off)), true, false),
            ("it serves", Some(Some(HEALTHY)), false, true),
        ] {
            let (mut sources, now) = heard(&[("given", foreign)]);
            if let Some(answer) = member {
                sources.note_answer("member", answer, now, now);
            }
            assert_eq!(sources.may_replace(CLUSTER, "given", &known, now), may_replace, "{case}");
            assert_eq!(sources.has_rival(CLUSTER, now), has_rival, "{case}");
        }
    }

    #[test]
    fn the_archiver_leaves_a_node_only_for_a_fit_one_of_its_cluster() {
        let unready = LogPosition { is_ready: false, ..HEALTHY };
        let foreign = LogPosition { cluster_id: Some(ClusterId(2)), ..HEALTHY };
        for (case, answers, applied, leaves) in [
            ("all is well", &[("source", HEALTHY), ("other", HEALTHY)][..], 40, false),
            ("a load balancer hides the lag", &[("source", HEALTHY)], 39, true),
            ("the source is unready", &[("source", unready), ("other", HEALTHY)], 50, true),
            ("all are", &[("source", unready), ("other", unready)], 39, false),
            ("the other is of another cluster", &[("source", unready), ("other", foreign)], 50, false),
        ] {
            let (sources, now) = heard(answers);
            assert_eq!(sources.reason_to_leave("source", CLUSTER, applied, now).is_some(), leaves, "{case}");
        }
    }
}
