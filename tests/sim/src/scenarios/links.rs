//! Slow and long links, and late messages.

use traitwire_raft_core::core::{Core, Input, RaftConfig, Reply, Request, Restored, Time};
use traitwire_raft_core::services::raft::{
    AppendEntriesArgs, Entry, InstallSnapshotArgs, Membership, Payload, SnapshotBytes, SnapshotMeta, SnapshotProgress,
};

use super::{Result, agree, bar, led, takes};
use crate::cluster::Cluster;
use crate::network::{Profile, Span};
use crate::plan::{Plan, SECOND_US, SeededBug};
use crate::violation::{Rule, Violation};

/// With default settings, distant nodes have a leader within ten seconds. Commands are committed in little more than a
/// round trip, and the leader stays. If it crashes, there is another one within ten seconds. Returns how long the first
/// election took.
///
/// # Errors
/// If it is otherwise.
pub fn far_away(nodes: u64, profile: Profile, seed: u64) -> Result<u64> {
    let mut cluster = Cluster::new(Plan { profile, ..Plan::calm(nodes, seed) })?;
    let took_us = cluster.run_until(10 * SECOND_US, "leader", |it| it.leader_of_majority().is_some())?;
    // Another leader that was elected at the same time may still have to learn of this one.
    cluster.run_for(2 * SECOND_US)?;
    let leader = led(&mut cluster, 10 * SECOND_US)?;
    let term = cluster.term();
    for _ in 0..30 {
        let (index, of) = takes(&mut cluster, leader, 1)?;
        let within_us = 3 * profile.delay_us.max + SECOND_US / 10;
        cluster.run_until(within_us, "commit", |it| it.is_committed(index, of))?;
        cluster.run_for(SECOND_US)?;
        let leads = cluster.leader();
        bar(cluster.term() == term && leads == Some(leader), || {
            format!("node {leader} led term {term}, and now {leads:?} leads {}", cluster.term())
        })?;
    }
    cluster.crash_for(leader, SECOND_US / 2);
    let another = |it: &Cluster| it.leader_of_majority().is_some();
    cluster.run_until(10 * SECOND_US, "second leader", another)?;
    Ok(took_us)
}

/// A large entry takes seconds on each link. The leader stays, and sends the entry only once over each link.
///
/// # Errors
/// If it is otherwise.
pub fn large_entry(bytes: usize, bytes_per_s: u64, seed: u64) -> Result {
    let profile = Profile { bytes_per_s, ..Profile::REL };
    let mut cluster = Cluster::new(Plan { profile, ..Plan::calm(3, seed) })?;
    let leader = led(&mut cluster, 5 * SECOND_US)?;
    cluster.run_for(SECOND_US)?;
    let term = cluster.term();
    let before = cluster.counts().bytes;
    let (index, of) = cluster
        .propose_bytes(leader, bytes)?
        .ok_or_else(|| Violation::new(Rule::Liveness, "the entry is refused".to_owned()))?;
    let within_us = 2 * bytes as u64 * SECOND_US / bytes_per_s + 2 * SECOND_US;
    cluster.run_until(within_us, "commit of the entry", |it| it.is_committed(index, of))?;
    cluster.run_until(within_us, "log that all have", Cluster::has_converged)?;
    cluster.run_for(5 * SECOND_US)?;
    let leads = cluster.leader();
    bar(cluster.term() == term && leads == Some(leader), || {
        format!("node {leader} led term {term}, and after the entry {leads:?} leads {}", cluster.term())
    })?;
    let sent = cluster.counts().bytes - before;
    bar(sent < 2 * bytes as u64 + 100_000, || format!("{sent} bytes were sent for {bytes} to two nodes"))
}

/// A node returns to a cluster whose logs begin after its own. It receives a large snapshot over a slow link, while
/// commands continue and newer snapshots are saved. Then it has everything, and the leader has stayed. Returns how long
/// that took.
///
/// # Errors
/// If it is otherwise.
pub fn empty_follower(bytes: usize, profile: Profile, seed: u64) -> Result<u64> {
    let mut plan = Plan { profile, ..Plan::calm(3, seed) };
    plan.host.snapshot_every = 20;
    plan.host.ballast_bytes = bytes;
    plan.host.piece_bytes = 1 << 20;
    plan.core.trailing_entries = 5;
    let mut cluster = Cluster::new(plan)?;
    let leader = led(&mut cluster, 10 * SECOND_US)?;
    let away = leader % 3 + 1;
    cluster.cut_off(away, true);
    for _ in 0..50 {
        takes(&mut cluster, leader, 1)?;
        cluster.run_for(SECOND_US / 10)?;
    }
    cluster.run_for(2 * SECOND_US)?;
    let term = cluster.term();
    let before = cluster.counts().bytes;
    cluster.cut_off(away, false);
    let begun = cluster.now_us();
    let on_the_link = bytes as u64 * 4 / 3;
    let within_us = 2 * on_the_link * SECOND_US / profile.bytes_per_s + 30 * SECOND_US;
    while cluster.counts().restores == 0 {
        bar(cluster.now_us() - begun < within_us, || {
            format!("no snapshot of {bytes} bytes in {} s: {:?}", within_us / SECOND_US, cluster.counts())
        })?;
        takes(&mut cluster, leader, 1)?;
        cluster.run_for(SECOND_US / 4)?;
    }
    let took_us = cluster.now_us() - begun;
    cluster.run_until(10 * SECOND_US, "log that all have", Cluster::has_converged)?;
    let sent = cluster.counts().bytes - before;
    bar(sent < on_the_link * 5 / 4 + 1_000_000, || format!("{sent} bytes for a snapshot of {bytes}"))?;
    let leads = cluster.leader();
    bar(cluster.term() == term && leads == Some(leader), || {
        format!("node {leader} led term {term}, and after the snapshot {leads:?} leads {}", cluster.term())
    })?;
    Ok(took_us)
}

/// Pipelined entries overtake each other. That causes no conflicts, and nothing is sent twice.
///
/// # Errors
/// If it is otherwise.
pub fn overtaking(seed: u64) -> Result {
    overtaking_in_window(seed, 4, Span::new(500, 10_000))?;
    // Only a distant node gets the whole window.
    overtaking_in_window(seed, 16, Span::new(8_000, 16_000))
}

fn overtaking_in_window(seed: u64, window: usize, delay_us: Span) -> Result {
    let mut plan = Plan::calm(3, seed);
    plan.core.append_entries_max = 1;
    plan.core.inflight_appends_max = window;
    plan.core.eager_append_entries = 0;
    let mut cluster = Cluster::new(plan)?;
    let leader = led(&mut cluster, 5 * SECOND_US)?;
    cluster.run_for(SECOND_US)?;
    cluster.set_profile(Profile { delay_us, ..Profile::REL });
    cluster.run_for(SECOND_US)?;
    let before = cluster.counts();
    for _ in 0..100 {
        takes(&mut cluster, leader, window as u64)?;
        cluster.run_for(SECOND_US / 20)?;
    }
    cluster.run_until(SECOND_US, "log that all have", Cluster::has_converged)?;
    let conflicts = cluster.counts().conflicts - before.conflicts;
    let bytes = cluster.counts().bytes - before.bytes;
    let once: u64 = 2 * cluster.bytes_of_last(leader, 100 * window as u64);
    bar(conflicts == 0 && bytes == once, || {
        format!("{conflicts} conflicts, and {bytes} bytes were sent instead of {once}")
    })
}

/// After a slow period, elections are as fast as before.
///
/// # Errors
/// If they are not.
pub fn slow_period(seed: u64) -> Result<u64> {
    let mut cluster = Cluster::new(Plan { profile: Profile::FAR, ..Plan::calm(3, seed) })?;
    led(&mut cluster, 10 * SECOND_US)?;
    cluster.run_for(20 * SECOND_US)?;
    cluster.set_profile(Profile::REL);
    cluster.run_for(60 * SECOND_US)?;
    let leader = led(&mut cluster, 10 * SECOND_US)?;
    cluster.crash_for(leader, 60 * SECOND_US);
    let another = |it: &Cluster| it.leader_of_majority().is_some();
    let took_us = cluster.run_until(5 * SECOND_US, "leader", another)?;
    bar(took_us <= SECOND_US, || format!("it took {} ms to elect a leader", took_us / 1_000))?;
    agree(&mut cluster, 5 * SECOND_US, 2)?;
    Ok(took_us)
}

/// A late piece of an older snapshot arrives during the transfer of a newer one, which continues.
///
/// # Errors
/// If it does not.
pub fn late_piece(seed: u64, bug: Option<SeededBug>) -> Result {
    let mut follower = core(2, seed, bug);
    let mut random = fastrand::Rng::with_seed(seed);
    let piece_bytes = random.usize(1..1_000);
    let mut takes = |last_index, offset: usize, is_last| {
        let snapshot = SnapshotMeta { last_index, last_term: 1, membership: Box::new(Membership::from_voters(1..=3)) };
        let offset = offset as u64;
        let data = SnapshotBytes(vec![7; piece_bytes].into());
        let args = InstallSnapshotArgs { term: 1, round: 1, snapshot, offset, data, last: is_last };
        follower.step_and_write(Input::Request { from: 1, token: 1, request: Request::Snapshot(args) })
    };
    takes(10, 0, false);
    let pieces = random.usize(2..20);
    for piece in 0..pieces {
        let is_last = piece + 1 == pieces;
        let progress = takes(20, piece * piece_bytes, is_last);
        let next = SnapshotProgress::Next(((piece + 1) * piece_bytes) as u64);
        let expected = if is_last { SnapshotProgress::Installed } else { next };
        bar(progress.as_ref() == Some(&expected), || {
            format!("piece {piece} of {pieces} is answered by {progress:?} instead of {expected:?}")
        })?;
        takes(10, random.usize(..2) * piece_bytes, random.bool());
    }
    Ok(())
}

/// The followers commit entries that the leader's disk does not have yet, and a snapshot is due. The leader crashes,
/// and restarts from the content of its disk.
///
/// # Errors
/// If it cannot, or anything of it is wrong.
pub fn snapshot_ahead_of_disk(seed: u64, bug: Option<SeededBug>) -> Result {
    let mut plan = Plan { bug, ..Plan::calm(3, seed) };
    plan.host.snapshot_every = 2;
    let mut cluster = Cluster::new(plan)?;
    let leader = led(&mut cluster, 5 * SECOND_US)?;
    agree(&mut cluster, 5 * SECOND_US, 3)?;
    cluster.stall_disk(leader, SECOND_US / 2);
    let (index, term) = takes(&mut cluster, leader, 5)?;
    cluster.run_until(SECOND_US, "commit", |it| it.is_committed(index + 4, term))?;
    cluster.run_for(SECOND_US / 10)?;
    let named = cluster.core(leader).and_then(|core| core.snapshot_meta(core.commit_index()));
    bar(named.is_none(), || format!("node {leader} names a snapshot that its disk does not have: {named:?}"))?;
    cluster.crash_for(leader, SECOND_US / 10);
    cluster.run_for(5 * SECOND_US)?;
    agree(&mut cluster, 5 * SECOND_US, 3).map(drop)
}

/// A snapshot arrives after the entries that it covers, and after later ones. The node has acknowledged those, so it
/// must keep them (Raft, figure 13). Fewer than one in a thousand random runs depend on that.
///
/// # Errors
/// If the node does not install the snapshot, or loses entries.
pub fn late_snapshot(seed: u64, bug: Option<SeededBug>) -> Result {
    let mut node = core(2, seed, bug);
    let mut random = fastrand::Rng::with_seed(seed);
    let covered = random.u64(1..20);
    let later = random.u64(1..20);
    let entries = (0..covered + later).map(|_| Entry { term: 1, payload: Payload::Blank }).collect();
    let append = AppendEntriesArgs { term: 1, round: 2, prev_index: 0, prev_term: 0, entries, commit: 0, delay: None };
    node.step_and_write(Input::Request { from: 1, token: 1, request: Request::Append(append) });
    let snapshot =
        SnapshotMeta { last_index: covered, last_term: 1, membership: Box::new(Membership::from_voters(1..=3)) };
    let install =
        InstallSnapshotArgs { term: 1, round: 1, snapshot, offset: 0, data: SnapshotBytes::default(), last: true };
    node.step_and_write(Input::Request { from: 1, token: 2, request: Request::Snapshot(install) });
    let log = node.core.base_index() + 1..=node.core.last_index();
    bar(log == (covered + 1..=covered + later), || format!("{later} entries after {covered} have become {log:?}"))
}

/// One node and its disk, without a cluster.
struct Alone {
    core: Core,
}

fn core(id: u64, seed: u64, bug: Option<SeededBug>) -> Alone {
    let bug = bug.and_then(|bug| match bug {
        SeededBug::Core(bug) => Some(bug),
        SeededBug::Host(_) | SeededBug::Rsm(_) | SeededBug::Service(_) => None,
    });
    let config = RaftConfig::new(id, Membership::from_voters(1..=3), seed).bug(bug);
    Alone { core: Core::new(config, Restored::default(), Time(0)) }
}

impl Alone {
    /// Its reply to a piece of a snapshot, once its disk has synced everything.
    fn step_and_write(&mut self, input: Input) -> Option<SnapshotProgress> {
        let mut effects = self.core.step(Time(0), input);
        if let Some(persist) = effects.persist.take() {
            let more = self.core.step(Time(0), Input::Durable(persist.position));
            effects.replies.extend(more.replies);
        }
        effects.replies.into_iter().find_map(|(_, reply)| match reply {
            Reply::Snapshot(reply) => Some(reply.progress),
            _ => None,
        })
    }
}
