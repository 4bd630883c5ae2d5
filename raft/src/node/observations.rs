//! What to tell an operator, derived from observations of a node. No clock and no I/O: times are arguments.

use std::time::Duration;

use tokio::time::Instant;
use traitwire::sync::Mutex;
use traitwire::{Code, RpcError};

use crate::Contacted;
use crate::services::raft::Index;
use crate::shared::contacts::reason;

/// A peer that answers nothing for this long is unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(1);
/// The same for a peer that was unreachable recently, so that an unstable link does not fill the log.
const UNREACHABLE_AGAIN_AFTER: Duration = Duration::from_secs(10);
/// A peer is out of reach once no call has got through for this long. A lost leader is replaced sooner.
const OUT_OF_REACH_AFTER: Duration = Duration::from_secs(5);

/// How long an outage counts as recent.
const RECENTLY: Duration = Duration::from_secs(60);
/// How many different reasons are reported during one outage. A peer that was down may return with a wrong setup.
const REASONS_MAX: usize = 8;

/// A peer that was sent nothing for this long gets a probe. Followers send each other nothing else.
const PROBE_AFTER: Duration = Duration::from_secs(5);
/// The same for an unreachable peer, whose return should show soon.
const PROBE_UNREACHABLE_AFTER: Duration = Duration::from_secs(1);

/// A cluster without a leader for this long is reported. Elections take less.
const NO_LEADER_AFTER: Duration = Duration::from_secs(3);
/// How often the report is repeated.
const NO_LEADER_REPEAT: Duration = Duration::from_secs(60);

/// How long the node has been behind its leader.
pub(super) struct Lag(Mutex<Target>);

/// The index that the node has to apply next to count as caught up. It was the leader's commit index at the time `at`.
struct Target {
    index: Index,
    at: Instant,
    /// The newest entry when the node first knew a leader. Its start is finished once it has applied that.
    start_end: Option<Index>,
}

impl Lag {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Target { index: 0, at: Instant::now(), start_end: None }))
    }

    /// Makes the leader's commit index the new *target*, if this node has applied the previous one. The age of a target
    /// that is not applied yet says how far the node is behind. A target that moved with each call would be out of
    /// reach under load, even for a node that keeps up.
    pub(super) fn note(&self, now: Instant, committed: Index, applied: Index) {
        let mut target = self.0.lock();
        if applied >= target.index {
            target.index = committed;
            target.at = now;
        }
    }

    /// How many entries the node has yet to apply before its start is finished; 0 ever after. `newest` is the last
    /// entry that it has or knows of. The first call with a leader fixes the end of the start, because without one the
    /// node cannot know of all entries.
    pub(super) fn entries_left_to_start(&self, newest: Index, applied: Index, knows_leader: bool) -> u64 {
        let mut target = self.0.lock();
        // A leader may remove entries that the node had, so the end can still move down.
        let end = target.start_end.unwrap_or(newest).min(newest);
        if knows_leader || target.start_end.is_some() {
            target.start_end = Some(end);
        }
        end.saturating_sub(applied)
    }

    /// How long ago the target was noted, or zero if the node has applied it.
    pub(super) fn behind(&self, now: Instant, applied: Index) -> Duration {
        let target = self.0.lock();
        if applied < target.index { now.saturating_duration_since(target.at) } else { Duration::ZERO }
    }
}

/// What was last reported about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    Unknown,
    Reachable,
    Unreachable,
}

/// Whether a peer is reachable.
pub(super) struct PeerContact {
    reach: Reach,
    /// When `reach` last changed.
    changed: Instant,
    /// When the peer last became unreachable.
    down: Option<Instant>,
    /// The first of the failed calls since the last answer.
    failing: Option<Instant>,
    /// The first of the latest calls that have not got through. A refusal has.
    silent: Option<Instant>,
    /// The last time that something was sent to the peer, approximately.
    contacted: Instant,
    /// What was reported since the last answer.
    reasons: Vec<String>,
}

/// A change to report.
#[derive(Debug, PartialEq)]
pub(super) enum ContactChange {
    /// The peer answers, after an outage of this length if it had one.
    Reachable(Option<Duration>),
    /// The peer no longer answers, or now for another reason. The last call failed with this error.
    Unreachable(RpcError),
}

impl PeerContact {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            reach: Reach::Unknown,
            changed: now,
            down: None,
            failing: None,
            silent: None,
            contacted: now,
            reasons: Vec::new(),
        }
    }

    /// Whether the last call to the peer has failed.
    pub(super) fn is_failing(&self) -> bool {
        self.failing.is_some()
    }

    /// Whether no call has got through to the peer for a while.
    pub(super) fn is_out_of_reach(&self, now: Instant) -> bool {
        self.silent.is_some_and(|since| now.saturating_duration_since(since) >= OUT_OF_REACH_AFTER)
    }

    /// Notes the outcome of the requests since the last call. Returns the change to report, if any.
    pub(super) fn observe(&mut self, now: Instant, contacted: Contacted) -> Option<ContactChange> {
        match contacted {
            Contacted::Not => None,
            Contacted::Answered => self.on_answer(now),
            Contacted::Failed(error) => self.on_failure(now, error),
        }
    }

    /// Notes an answer. Returns a change unless the peer was known to be reachable already.
    fn on_answer(&mut self, now: Instant) -> Option<ContactChange> {
        self.contacted = now;
        self.failing = None;
        self.silent = None;
        self.reasons.clear();
        let outage = match self.reach {
            Reach::Reachable => return None,
            Reach::Unreachable => Some(now.saturating_duration_since(self.changed)),
            Reach::Unknown => None,
        };
        self.reach = Reach::Reachable;
        self.changed = now;
        Some(ContactChange::Reachable(outage))
    }

    /// Notes a failed call. Returns a change once the calls have failed for a while, and again for each new reason.
    /// The wait is longer for a peer that was down recently, so that an unstable link does not fill the log.
    fn on_failure(&mut self, now: Instant, error: RpcError) -> Option<ContactChange> {
        self.contacted = now;
        let failing_since = *self.failing.get_or_insert(now);
        let is_unanswered = matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
        self.silent = is_unanswered.then(|| self.silent.unwrap_or(now));
        if self.reach != Reach::Unreachable {
            let was_down_recently = self.down.is_some_and(|at| now.saturating_duration_since(at) < RECENTLY);
            let grace = if was_down_recently { UNREACHABLE_AGAIN_AFTER } else { UNREACHABLE_AFTER };
            if now.saturating_duration_since(failing_since) < grace {
                return None;
            }
            self.reach = Reach::Unreachable;
            self.changed = now;
            self.down = Some(now);
        }
        // Each reason is reported once in an outage.
        let reason = reason(error.message()).to_owned();
        if self.reasons.len() >= REASONS_MAX || self.reasons.contains(&reason) {
            return None;
        }
        self.reasons.push(reason);
        Some(ContactChange::Unreachable(error))
    }

    /// Whether the caller must send a probe now, because nothing was sent for a while. `true` restarts the wait.
    pub(super) fn is_probe_due(&mut self, now: Instant) -> bool {
        let pause = if self.reach == Reach::Reachable { PROBE_AFTER } else { PROBE_UNREACHABLE_AFTER };
        let is_due = now.saturating_duration_since(self.contacted) >= pause;
        if is_due {
            self.contacted = now;
        }
        is_due
    }
}

/// Whether the cluster has a leader.
pub(super) struct LeaderWatch {
    /// When the leader was lost.
    missing: Option<Instant>,
    /// When the loss was last reported.
    logged: Option<Instant>,
}

/// A change to report.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LeaderChange {
    /// There has been no leader for this long.
    Missing(Duration),
    /// There is a leader again, after this long.
    Back(Duration),
}

impl LeaderWatch {
    pub(super) fn new(now: Instant) -> Self {
        Self { missing: Some(now), logged: None }
    }

    /// For how long there has been no leader.
    pub(super) fn missing_for(&self, now: Instant) -> Duration {
        self.missing.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Notes whether there is a leader. Returns what is to be reported, if anything.
    pub(super) fn observe(&mut self, now: Instant, has_leader: bool) -> Option<LeaderChange> {
        if has_leader {
            let missing_since = self.missing.take()?;
            // A return is only worth a line if the loss had one.
            let was_logged = self.logged.take().is_some();
            return was_logged.then(|| LeaderChange::Back(now.saturating_duration_since(missing_since)));
        }
        let missing = now.saturating_duration_since(*self.missing.get_or_insert(now));
        let is_due = self.logged.is_none_or(|at| now.saturating_duration_since(at) >= NO_LEADER_REPEAT);
        if missing < NO_LEADER_AFTER || !is_due {
            return None;
        }
        self.logged = Some(now);
        Some(LeaderChange::Missing(missing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time between two observations.
    const POLL_INTERVAL: Duration = Duration::from_millis(200);

    fn failed() -> Contacted {
        Contacted::Failed(RpcError::unavailable("refused"))
    }

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_peer_is_out_of_reach_after_five_seconds_without_an_answer_or_a_refusal() {
        let start = Instant::now();
        let mut peer = PeerContact::new(start);
        let refused = Contacted::Failed(RpcError::new(Code::PermissionDenied, "no"));
        for (second, contacted, is_out_of_reach) in [
            (0, failed(), false),
            (4, failed(), false),
            (5, Contacted::Not, true),
            (6, refused, false),
            (7, failed(), false),
            (12, failed(), true),
            (13, Contacted::Answered, false),
        ] {
            peer.observe(start + secs(second), contacted);
            assert_eq!(peer.is_out_of_reach(start + secs(second)), is_out_of_reach, "{second}");
        }
    }

    #[test]
    fn a_peer_is_reported_once_when_it_goes_and_once_when_it_returns() {
        let start = Instant::now();
        let mut peer = PeerContact::new(start);
        assert_eq!(peer.observe(start, Contacted::Answered), Some(ContactChange::Reachable(None)));
        let gone = start + RECENTLY;
        let mut lines = Vec::new();
        for tick in 0..100 {
            lines.extend(peer.observe(gone + POLL_INTERVAL * tick, failed()));
        }
        assert_eq!(lines, [ContactChange::Unreachable(RpcError::unavailable("refused"))]);
        let back = gone + secs(21);
        let after = ContactChange::Reachable(Some(secs(20)));
        assert_eq!(peer.observe(back, Contacted::Answered), Some(after));
        assert_eq!(peer.observe(back, Contacted::Answered), None);
    }

    #[test]
    fn a_lost_message_is_not_an_unreachable_peer_and_one_that_flaps_is_reported_rarely() {
        let start = Instant::now();
        let mut peer = PeerContact::new(start);
        let mut lines = 0;
        for tick in 0..3_000 {
            // Two seconds without an answer, and two with answers, for ten minutes.
            let contacted = if tick / 10 % 2 == 0 { failed() } else { Contacted::Answered };
            lines += usize::from(peer.observe(start + POLL_INTERVAL * tick, contacted).is_some());
        }
        assert!(lines <= 2 * 10 + 2, "{lines} lines in ten minutes");
        let mut peer = PeerContact::new(start);
        for tick in 0..3_000 {
            let contacted = if tick % 4 == 0 { Contacted::Answered } else { failed() };
            let change = peer.observe(start + POLL_INTERVAL * tick, contacted);
            assert!(tick == 0 || change.is_none(), "{change:?}");
        }
    }

    #[test]
    fn each_reason_of_an_outage_is_reported_once_up_to_a_limit() {
        let start = Instant::now();
        let mut peer = PeerContact::new(start);
        for outage in [start, start + RECENTLY * 2] {
            peer.observe(outage, Contacted::Answered);
            peer.observe(outage, failed());
            let mut is_reported = |why: &str| {
                peer.observe(outage + secs(1), Contacted::Failed(RpcError::unavailable(why.to_owned()))).is_some()
            };
            assert_eq!(["refused", "wiped", "refused", "wiped"].map(&mut is_reported), [true, true, false, false]);
            assert_eq!((0..100).filter(|number| is_reported(&number.to_string())).count(), REASONS_MAX - 2);
        }
    }

    #[test]
    fn a_silent_link_is_probed() {
        let start = Instant::now();
        let mut peer = PeerContact::new(start);
        peer.observe(start, Contacted::Answered);
        let probes = (0..100).filter(|tick| peer.is_probe_due(start + POLL_INTERVAL * *tick)).count();
        assert_eq!(probes, 3, "in 20 seconds");
    }

    #[test]
    fn a_missing_leader_is_reported_after_a_while_and_then_rarely() {
        let start = Instant::now();
        let mut watch = LeaderWatch::new(start);
        assert_eq!(watch.observe(start + secs(2), false), None);
        assert_eq!(watch.observe(start + secs(2), true), None, "an election is not an outage");
        let lines: Vec<_> = (10..140).filter_map(|at| watch.observe(start + secs(at), false)).collect();
        assert_eq!(lines, [3, 63, 123].map(|at| LeaderChange::Missing(secs(at))));
        assert_eq!(watch.observe(start + secs(140), true), Some(LeaderChange::Back(secs(130))));
        assert_eq!(watch.observe(start + secs(141), true), None);
    }

    #[test]
    fn a_start_is_finished_once_the_node_has_what_its_first_leader_had() {
        let lag = Lag::new();
        assert_eq!(lag.entries_left_to_start(9_000, 0, false), 9_000);
        assert_eq!(lag.entries_left_to_start(9_000, 9_000, false), 0);
        assert_eq!(lag.entries_left_to_start(50_000, 9_000, true), 41_000);
        assert_eq!(lag.entries_left_to_start(51_000, 49_500, true), 500);
        assert_eq!(lag.entries_left_to_start(51_000, 50_000, true), 0);
        // A later burst is a matter of time, not of entries.
        assert_eq!(lag.entries_left_to_start(90_000, 50_000, true), 0);
    }

    #[test]
    fn a_node_is_behind_while_it_lacks_what_was_committed_a_while_ago() {
        let start = Instant::now();
        let lag = Lag::new();
        lag.note(start, 100, 0);
        lag.note(start + secs(1), 5_000, 99);
        assert_eq!(lag.behind(start + secs(2), 99), secs(2));
        // Under load it never has the newest entry, yet it does not count as behind.
        lag.note(start + secs(3), 9_000, 4_000);
        assert_eq!((lag.behind(start + secs(4), 4_000), lag.behind(start + secs(4), 9_000)), (secs(1), secs(0)));
    }
}
