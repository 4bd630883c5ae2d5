//! Watches a node and logs what an operator should know: peers that become unreachable or return, and a cluster without
//! a leader. The same task does the leader's periodic chores: it records the time, and the commands that all members
//! understand.

mod commands;
mod foreign_peers;
mod overdue;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use traitwire::log::Excerpt;
use traitwire::{RpcError, RpcResult};

use self::overdue::OverdueWatch;
use super::freshness::Freshness;
use super::metrics::Noted;
use super::observations::{ContactChange, LeaderChange, LeaderWatch, PeerContact};
use super::others::Others;
use super::tasks;
use crate::core::DiskSpace;
use crate::rsm::DynRsm;
use crate::services::raft::{Index, Membership, NodeId};
use crate::shared::contacts::reason;
use crate::shared::problems::MachineProblem;
use crate::{Contacted, KnownMembership, ProblemKind, RaftHandle, SenderRejection};

/// How often the monitor looks at the node.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a peer may take to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A late probe ends after this long. It may be opening a connection, for which no caller has the time.
const LATE_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the time is recorded in the log while no commands arrive. A new leader continues from that time.
const NOTE_TIME_EVERY: Duration = Duration::from_secs(10);

/// A write that takes this long is a problem of the node.
const DISK_STALLS_AFTER: Duration = Duration::from_secs(5);

/// A date that stands still for longer than this is a problem.
const DATE_AHEAD_MAX: Duration = Duration::from_secs(60);

/// The task that watches a node.
pub(super) struct Monitor {
    id: NodeId,
    rsm: Arc<DynRsm>,
    others: Arc<Others>,
    /// The other members, by their ids.
    peers: BTreeMap<NodeId, Peer>,
    /// Empty while the node belongs to no cluster.
    voters: Vec<NodeId>,
    /// The index of the membership that was logged last.
    logged_index: Index,
    leader_watch: LeaderWatch,
    overdue_watch: OverdueWatch,
    freshness: Arc<Freshness>,
    noted: Arc<Noted>,
    /// When this node may note the time again, if it leads.
    notes_at: Instant,
    /// When this node may try again to hand over because of its disk.
    hands_over_at: Instant,
}

impl Monitor {
    pub(super) fn new(rsm: Arc<DynRsm>, others: Arc<Others>, freshness: Arc<Freshness>, noted: Arc<Noted>) -> Self {
        let now = Instant::now();
        Self {
            id: rsm.raft().id(),
            rsm,
            others,
            peers: BTreeMap::new(),
            voters: Vec::new(),
            logged_index: 0,
            leader_watch: LeaderWatch::new(now),
            overdue_watch: OverdueWatch::default(),
            freshness,
            noted,
            notes_at: now,
            hands_over_at: now,
        }
    }

    /// Watches the node until the task is aborted.
    pub(super) async fn run(self) {
        let commands = commands::keep_known(self.rsm.clone(), self.others.clone());
        let foreign_peers = foreign_peers::watch(self.rsm.clone(), self.others.clone());
        tokio::join!(biased; self.watch(), commands, foreign_peers);
    }

    async fn watch(mut self) {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut membership = self.rsm.raft().membership();
        let known = membership.borrow_and_update().clone();
        self.follow(&known.membership);
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => self.on_tick(),
                Ok(()) = membership.changed() => {
                    let known = membership.borrow_and_update().clone();
                    self.log_membership(&known);
                    self.follow(&known.membership);
                }
            }
        }
    }

    /// Updates the problems of the node and what is known of its lag, logs what has changed, and starts the leader's
    /// chores that are due.
    fn on_tick(&mut self) {
        let now = Instant::now();
        let status = self.rsm.raft().status();
        let applied = self.rsm.applied_index();
        // This notes when the leader had committed an index, which later shows how long this node has lacked it.
        self.freshness.lag.note(now, status.leader_commit_index, applied);
        // This is called for its side effect: it fixes the index that the node must apply before it counts as started.
        // That must happen even if nobody asks for `/readyz`.
        self.freshness.lag.entries_left_to_start(status.newest_index(), applied, status.leader.is_some());
        self.observe_peers(now);
        let is_out_of_reach = |leader| self.peers.get(&leader).is_some_and(|peer| peer.contact.is_out_of_reach(now));
        *self.noted.leader_out_of_reach.lock() = status.leader.filter(|leader| is_out_of_reach(*leader));
        self.observe_disk();
        self.observe_time(now);
        self.rsm.raft().problems().set(self.id, MachineProblem::Tasks, tasks::problem(&self.rsm));
        self.rsm.raft().problems().set(self.id, MachineProblem::Backpressure, self.rsm.describe_waits());
        // A node that has a leader is a member after all, even if a peer has refused it.
        if status.leader.is_some() {
            self.rsm.raft().problems().resolve(ProblemKind::Refused);
        }
        self.note_time_if_due(now);
        // A node that belongs to no cluster misses no leader. It reports elsewhere what it waits for.
        let is_led = status.leader.is_some() || self.voters.is_empty();
        if let Some(change) = self.leader_watch.observe(now, is_led) {
            self.log_leader_change(change, status.term, status.leader);
        }
        // This closes the streams of the state if that may be stale by now.
        self.freshness.observe(&self.rsm, self.leader_watch.missing_for(now));
    }

    /// Records the time in the log, if this node leads and the log has had no entry for a while. A new leader continues
    /// from the last recorded time, and would otherwise lose the whole idle period.
    fn note_time_if_due(&mut self, now: Instant) {
        // Only a leader has a time since the last entry.
        let is_idle = self.rsm.time_since_last_entry().is_some_and(|time| time >= NOTE_TIME_EVERY);
        if !is_idle || now < self.notes_at {
            return;
        }
        self.notes_at = now + NOTE_TIME_EVERY;
        let rsm = self.rsm.clone();
        tokio::spawn(async move {
            // If this fails, the node does not lead any more.
            let _ = rsm.append_time_entry().await;
        });
    }

    /// Reports a disk that is full or stalled. A leader with a stalled disk hands over.
    fn observe_disk(&mut self) {
        let raft = self.rsm.raft();
        let is_full = raft.status().disk == DiskSpace::Full;
        let problem = is_full.then(|| "the disk is full, and the log takes no entries: add space".to_owned());
        // `set` reports a problem with this text, and clears it with `None`.
        raft.problems().set(self.id, MachineProblem::Disk, problem);

        let stalled = raft.disk_busy_for().filter(|busy| *busy >= DISK_STALLS_AFTER);
        let problem =
            stalled.map(|busy| format!("the disk has not finished a write in {} s: check it", busy.as_secs()));
        raft.problems().set(self.id, MachineProblem::Stalled, problem);
        if stalled.is_some() && raft.is_leader() && Instant::now() >= self.hands_over_at {
            self.hands_over_at = Instant::now() + DISK_STALLS_AFTER;
            let rsm = self.rsm.clone();
            tokio::spawn(async move { rsm.hand_over().await });
        }
    }

    /// Reports timers that are overdue or have failed, and a date that stands still. The date that commands see never
    /// goes back, so it stands still while it is ahead of the leader's clock.
    fn observe_time(&mut self, now: Instant) {
        let problems = self.rsm.raft().problems();
        let overdue = self.overdue_watch.observe(now, self.rsm.overdue_timer());
        problems.set(self.id, MachineProblem::OverdueTimers, overdue);
        let failed = self.rsm.effects().failed_count();
        let ahead = self.rsm.date_ahead();
        let text = || format!("timers have failed ({failed}): release a new version, or run `debug retry-timers`");
        // `set` reports a problem with this text, and clears it with `None`.
        problems.set(self.id, MachineProblem::FailedTimers, (failed > 0).then(text));
        let text = || {
            format!(
                "the date that commands see stands still, {} s ahead of the leader's clock: correct the clocks, and \
                 then run `debug reset-date` if this remains",
                ahead.as_secs()
            )
        };
        problems.set(self.id, MachineProblem::Date, (ahead > DATE_AHEAD_MAX).then(text));
    }

    /// Updates the clients for the other nodes and the list of watched peers after a change of the membership. A peer
    /// with a new URL counts as a new peer.
    fn follow(&mut self, membership: &Membership) {
        self.others.follow(membership);
        self.voters.clone_from(&membership.voters);
        let now = Instant::now();
        let urls = self.others.urls();
        let nodes = membership.nodes();
        self.peers.retain(|peer, state| nodes.contains(peer) && urls.get(peer) == Some(&state.url));
        for peer in nodes.into_iter().filter(|peer| *peer != self.id) {
            if let Some(url) = urls.get(&peer) {
                self.peers.entry(peer).or_insert_with(|| Peer::new(url.clone(), now));
            }
        }
        self.note_silent_voters();
    }

    /// Logs a new membership, once.
    fn log_membership(&mut self, known: &KnownMembership) {
        let KnownMembership { index, membership, .. } = known;
        // The same membership comes again once it is committed.
        if self.logged_index == *index {
            return;
        }
        self.logged_index = *index;
        let ids = |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        // The line leaves out a field that is `None`.
        let ids_if_any = |nodes: &[NodeId]| if nodes.is_empty() { None } else { Some(ids(nodes)) };
        let id = self.id;
        let voters = ids(&membership.voters);
        let outgoing = ids_if_any(&membership.outgoing);
        let learners = ids_if_any(&membership.learners);
        tracing::info!(id, index, voters, outgoing, learners, "membership changed");
    }

    /// Logs which peers have become reachable or unreachable, and probes those to which nothing was sent for a while.
    fn observe_peers(&mut self, now: Instant) {
        let id = self.id;
        for (peer, state) in &mut self.peers {
            // This is the outcome of the calls to the peer since the last tick.
            let contacted = self.rsm.raft().contacts().take(*peer);
            let url = state.url.as_str();
            note_rejection(self.rsm.raft(), *peer, url, &contacted);
            match state.contact.observe(now, contacted) {
                Some(ContactChange::Reachable(after)) => {
                    let after_ms = after.map(millis);
                    tracing::info!(id, peer, url, after_ms, "peer reachable");
                }
                Some(ContactChange::Unreachable(error)) => {
                    let code = error.code();
                    let error = reason(error.message()).to_owned();
                    tracing::warn!(id, peer, url, %code, error = %Excerpt(&error), "peer unreachable");
                }
                None => {}
            }
            if state.contact.is_probe_due(now)
                && let Some(probe) = self.others.probe_within(*peer, LATE_PROBE_TIMEOUT)
            {
                // In a task, so that a peer that hangs does not delay the others.
                tokio::spawn(run_probe(self.rsm.clone(), *peer, probe));
            }
        }
        self.note_silent_voters();
    }

    fn note_silent_voters(&self) {
        let is_silent = |voter: &&NodeId| self.peers.get(voter).is_some_and(|peer| peer.contact.is_failing());
        let silent = self.voters.iter().filter(is_silent).count();
        self.noted.silent_voters.store(silent as u64, Ordering::Relaxed);
    }

    /// Logs that the leader is missing, or that there is one again.
    fn log_leader_change(&self, change: LeaderChange, term: u64, leader: Option<NodeId>) {
        let id = self.id;
        match change {
            LeaderChange::Missing(duration) => {
                let unreachable: Vec<_> = self
                    .peers
                    .iter()
                    .filter(|(_, peer)| peer.contact.is_failing())
                    .map(|(peer, state)| format!("{peer}={}", state.url))
                    .collect();
                let unreachable = unreachable.join(",");
                let voters = self.voters.len();
                tracing::warn!(
                    id,
                    term,
                    for_ms = millis(duration),
                    unreachable,
                    voters,
                    "no leader: reads and writes fail until a quorum of the voters can reach each other"
                );
            }
            LeaderChange::Back(after) => {
                tracing::info!(id, term, leader, after_ms = millis(after), "there is a leader again");
            }
        }
    }
}

/// Notes the outcome of a probe. A later tick finds it, like that of any other call.
async fn run_probe(rsm: Arc<DynRsm>, peer: NodeId, probe: impl Future<Output = RpcResult<()>>) {
    let contacts = rsm.raft().contacts();
    let mut probe = pin!(probe);
    if let Ok(answer) = timeout(PROBE_TIMEOUT, &mut probe).await {
        contacts.note(peer, answer.as_ref());
        return;
    }
    contacts.note(peer, Err::<&(), _>(&RpcError::deadline_exceeded("no answer in time")));
    // Its connection then stays open for other calls. The next probe shows whether the peer is fast enough on it.
    let _ = probe.await;
}

/// Reports a problem if a peer has rejected this node as expelled, or as a node of another cluster. An answer from that
/// peer clears the latter problem.
fn note_rejection(raft: &RaftHandle, peer: NodeId, url: &str, contacted: &Contacted) {
    let problems = raft.problems();
    match contacted {
        Contacted::Not => {}
        Contacted::Answered => {
            problems.resolve(ProblemKind::OtherCluster(peer));
        }
        Contacted::Failed(error) => {
            let said = Excerpt(error.message());
            match SenderRejection::from_error(error) {
                // A node that still hears of a leader may have been refused by a peer that lags behind.
                Some(SenderRejection::Expelled) if raft.status().leader.is_none() => {
                    let text = format!(
                        "node {peer} ({url}) refuses this node: {said}; stop it, or start it with an empty directory \
                         and `--join`"
                    );
                    problems.report(raft.id(), ProblemKind::Refused, text);
                }
                Some(SenderRejection::OtherCluster) => {
                    let text =
                        format!("node {peer} ({url}) belongs to another cluster: {said}; check the URLs of the peers");
                    problems.report(raft.id(), ProblemKind::OtherCluster(peer), text);
                }
                Some(SenderRejection::Expelled) | None => {}
            }
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A peer at the URL that this node uses for it. With a new URL, the observations begin again.
struct Peer {
    url: String,
    contact: PeerContact,
}

impl Peer {
    fn new(url: String, now: Instant) -> Self {
        Self { url, contact: PeerContact::new(now) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_comes_without_the_url() {
        let message = "error sending request for url (http://a:1/x): client error (Connect): dns error: no such host";
        assert_eq!(reason(message), "client error (Connect): dns error: no such host");
        assert_eq!(reason("this node belongs to another cluster"), "this node belongs to another cluster");
    }
}
