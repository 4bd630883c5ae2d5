//! Elections: how soon there is a leader, how long it stays, and how many messages that takes.

use super::{Result, agree, bar, calm, led};
use crate::cluster::Cluster;
use crate::network::{Profile, Span};
use crate::plan::{HostSettings, Plan, SECOND_US, SeededBug};

/// Returns how long three nodes take to elect their first leader, which then leads the same term for a minute.
///
/// # Errors
/// If the term changes, or a rule is broken.
pub fn first_leader(seed: u64, bug: Option<SeededBug>) -> Result<u64> {
    let mut cluster = calm(3, seed, bug)?;
    let leader = led(&mut cluster, 5 * SECOND_US)?;
    let after_us = cluster.now_us();
    let term = cluster.term();
    cluster.run_for(60 * SECOND_US)?;
    let later = cluster.term();
    let leads = cluster.leader();
    bar(later == term && leads == Some(leader), || {
        format!("node {leader} led term {term}; after a minute of rest {leads:?} leads term {later}")
    })?;
    Ok(after_us)
}

/// The disks take longer to sync than nodes wait for a leader. There is one all the same, and it takes commands.
/// Returns how long the election took.
///
/// # Errors
/// If there is no leader within ten seconds. Votes are easily split, so the first one may be deposed; one must lead for
/// good ten seconds later.
pub fn slow_disks(nodes: u64, sync_us: Span, seed: u64) -> Result<u64> {
    let calm = Plan::calm(nodes, seed);
    let mut cluster = Cluster::new(Plan { host: HostSettings { sync_us, ..calm.host }, ..calm })?;
    led(&mut cluster, 10 * SECOND_US)?;
    let after_us = cluster.now_us();
    cluster.run_for(10 * SECOND_US)?;
    let term = cluster.term();
    for _ in 0..10 {
        agree(&mut cluster, 10 * SECOND_US, 1)?;
        cluster.run_for(5 * SECOND_US)?;
    }
    bar(cluster.term() == term, || format!("term {term} was followed by {}, without any fault", cluster.term()))?;
    Ok(after_us)
}

/// The leader and others are cut off, again and again, and each time there is soon a new leader. Calls to disconnected
/// nodes hang.
///
/// # Errors
/// If it takes longer than five seconds.
pub fn many_elections(nodes: u64, cut: u64, rounds: u64, seed: u64) -> Result {
    let mut cluster = calm(nodes, seed, None)?;
    cluster.set_profile(Profile::H7);
    for round in 0..rounds {
        let leader = led(&mut cluster, 5 * SECOND_US)?;
        let first_term = cluster.term();
        let away: Vec<_> = (0..cut).map(|place| (leader - 1 + place * (1 + round % 2)) % nodes + 1).collect();
        for id in &away {
            cluster.cut_off(*id, true);
        }
        let begun = cluster.now_us();
        let is_replaced = |it: &Cluster| it.leader_of_majority().is_some_and(|next| !away.contains(&next));
        cluster.run_until(5 * SECOND_US, "leader that is not cut off", is_replaced)?;
        let term = cluster.term();
        bar(term > first_term, || format!("term {term} has a second leader"))?;
        let rest_us = (2 * SECOND_US).saturating_sub(cluster.now_us() - begun);
        cluster.run_for(rest_us)?;
        bar(cluster.term() <= term + 1, || "a minority without links has ended leaderships".to_owned())?;
        for id in &away {
            cluster.cut_off(*id, false);
        }
    }
    Ok(())
}

/// The leader of five nodes loses its power, again and again. Returns the times without a leader, shortest first.
///
/// # Errors
/// If a rule is broken.
pub fn killed_leaders(times: usize, seed: u64) -> Result<Vec<u64>> {
    let mut cluster = calm(5, seed, None)?;
    let mut gaps_us = Vec::new();
    for _ in 0..times {
        let leader = led(&mut cluster, 5 * SECOND_US)?;
        cluster.run_for(SECOND_US)?;
        cluster.crash_for(leader, SECOND_US / 2);
        let another = |it: &Cluster| it.leader_of_majority().is_some();
        gaps_us.push(cluster.run_until(5 * SECOND_US, "leader", another)?);
    }
    gaps_us.sort_unstable();
    Ok(gaps_us)
}

/// Counts the requests until three nodes have a leader, and those in each idle second.
///
/// # Errors
/// If there are more than 30, or more than 60.
pub fn rpc_counts(seed: u64) -> Result<(u64, u64)> {
    let mut cluster = calm(3, seed, None)?;
    led(&mut cluster, 5 * SECOND_US)?;
    let first = cluster.counts().requests;
    bar(first <= 30, || format!("{first} requests until there was a leader"))?;
    cluster.run_for(10 * SECOND_US)?;
    let idle = (cluster.counts().requests - first) / 10;
    bar(idle <= 60, || format!("{idle} requests a second without anything to do"))?;
    Ok((first, idle))
}

/// Two idle minutes in which half of all requests and half of all replies are lost. Returns the thousandths of the time
/// in which there was a leader, and how often the term changed.
///
/// # Errors
/// If there was none for more than a twentieth of the time, or the term changed more than three times a minute.
pub fn idle_under_heavy_loss(seed: u64, bug: Option<SeededBug>) -> Result<(u64, u64)> {
    const STEP_US: u64 = 10_000;
    const STEPS: u64 = 120 * SECOND_US / STEP_US;
    let mut cluster = calm(5, seed, bug)?;
    cluster.set_profile(Profile::U50);
    led(&mut cluster, 10 * SECOND_US)?;
    let begun = cluster.term();
    let mut with_leader = 0;
    for _ in 0..STEPS {
        cluster.run_for(STEP_US)?;
        with_leader += u64::from(cluster.leader_of_majority().is_some());
    }
    let thousandths = with_leader * 1_000 / STEPS;
    let changes = cluster.term() - begun;
    bar(thousandths >= 950 && changes <= 6, || {
        format!("a leader for {thousandths} thousandths of the time, {changes} changes of the term in two minutes")
    })?;
    Ok((thousandths, changes))
}

/// One follower does not hear the leader, but all nodes hear the follower. It must not end the leadership.
///
/// # Errors
/// If it does.
pub fn partial_cut(seed: u64, bug: Option<SeededBug>) -> Result {
    let mut cluster = calm(5, seed, bug)?;
    let leader = led(&mut cluster, 5 * SECOND_US)?;
    cluster.run_for(SECOND_US)?;
    let term = cluster.term();
    let deaf = leader % 5 + 1;
    cluster.cut_link(leader, deaf, true);
    cluster.cut_link(deaf, leader, true);
    for _ in 0..20 {
        cluster.run_for(SECOND_US)?;
        let leads = cluster.leader_of_majority();
        bar(leads == Some(leader) && cluster.term() == term, || {
            format!(
                "node {deaf} lost its link to the leader, {leader} of term {term}; {leads:?} leads {}",
                cluster.term()
            )
        })?;
    }
    agree(&mut cluster, SECOND_US, 4)?;
    cluster.heal();
    agree(&mut cluster, 5 * SECOND_US, 5)?;
    bar(cluster.term() == term, || format!("the return of node {deaf} has ended term {term}"))
}

/// A node that was cut off returns, and the leadership continues.
///
/// # Errors
/// If it does not.
pub fn returning_node(seed: u64, bug: Option<SeededBug>) -> Result {
    let mut cluster = calm(3, seed, bug)?;
    let leader = led(&mut cluster, 5 * SECOND_US)?;
    cluster.run_for(SECOND_US)?;
    let term = cluster.term();
    let away = leader % 3 + 1;
    cluster.cut_off(away, true);
    cluster.run_for(5 * SECOND_US)?;
    cluster.cut_off(away, false);
    cluster.run_for(5 * SECOND_US)?;
    let leads = cluster.leader();
    bar(leads == Some(leader) && cluster.term() == term, || {
        format!("node {away} came back, and instead of {leader} in term {term} {leads:?} leads {}", cluster.term())
    })
}

/// Two nodes with shorter logs and fast clocks ask for votes that they cannot get. They must not restart the timer of
/// the only node that can win.
///
/// # Errors
/// If there is no leader soon.
pub fn outdated_candidates(seed: u64, bug: Option<SeededBug>) -> Result {
    let mut cluster = calm(5, seed, bug)?;
    let leader = led(&mut cluster, 5 * SECOND_US)?;
    let behind: Vec<_> = (0..2).map(|place| (leader + place) % 5 + 1).collect();
    for id in &behind {
        cluster.cut_off(*id, true);
    }
    super::agree(&mut cluster, 5 * SECOND_US, 3)?;
    for id in &behind {
        cluster.cut_off(*id, false);
        cluster.set_clock_rate(*id, 4_000_000);
    }
    cluster.crash_for(leader, 60 * SECOND_US);
    // Of the four remaining nodes, two can win.
    let took_us = cluster.run_until(20 * SECOND_US, "leader", |it| it.leader_of_majority().is_some())?;
    bar(took_us <= 3 * SECOND_US, || format!("it took {} ms to elect a leader", took_us / 1_000))
}

/// A leader that is cut off steps down, and no longer accepts commands that it cannot commit.
///
/// # Errors
/// If it still leads after a second, or has begun another term.
pub fn stands_alone(seed: u64, bug: Option<SeededBug>) -> Result {
    let mut cluster = calm(3, seed, bug)?;
    let leader = led(&mut cluster, 5 * SECOND_US)?;
    let term = cluster.term();
    cluster.cut_off(leader, true);
    cluster.run_for(SECOND_US)?;
    let taken = cluster.propose(leader, 1)?;
    bar(taken.is_none(), || format!("node {leader}, cut off for a second, takes a command"))?;
    let keeps_term = cluster.core(leader).is_some_and(|core| core.term() == term);
    bar(keeps_term, || format!("node {leader} has left term {term}, although it reaches nobody"))
}
