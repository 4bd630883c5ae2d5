//! Gives a new cluster its versions, and raises them once all members offer the next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::sleep;

use super::poll::ReportPoll;
use super::{LeaderTasks, RETRY_PAUSE};
use crate::rsm::guard::release::{Binaries, Release};
use crate::rsm::log::decision::Decision;
use crate::rsm::machine::version::{Versions, is_service};
use crate::rsm::status::StateSummary;
use crate::rsm::{refused, stopping};
use crate::rules;
use crate::services::raft::{MemoryLimits, NodeReport, Term};
use crate::services::rsm::ReplyErr;

/// How long the leader of a new cluster waits to learn whether a member runs an older binary. The first commands wait
/// too.
const BEGIN_WAIT: Duration = Duration::from_millis(300);

/// How often a leader asks the members whether they are ready for a version that its own binary has.
const RAISE_INTERVAL: Duration = Duration::from_secs(1);

impl LeaderTasks {
    /// Writes the first decision of a new cluster, which sets its versions, and waits for it. Commands must not enter
    /// the log before that. Returns at once if the cluster has begun already.
    ///
    /// # Errors
    /// If it has not, and this node does not lead or stops.
    pub(in crate::rsm) async fn begin_cluster(&self) -> Result<(), ReplyErr> {
        if self.status.has_begun() {
            return Ok(());
        }
        // Concurrent commands must cause only one entry. Another may begin the cluster while this one waits.
        let _alone = self.beginning.lock().await;
        let term = self.raft.status().term;
        if !self.status.has_begun() {
            // The versions may be in an entry that this node has yet to read. So it waits until its applier has read
            // all that is committed, which fails only if the node stops.
            let committed = self.raft.read_index().await.map_err(refused)?;
            if !self.status.seen.reach(committed).await {
                return Err(stopping());
            }
        }
        if self.status.has_begun() {
            return Ok(());
        }

        let mut poll = self.poll();
        poll.wait_for_all_within(BEGIN_WAIT).await;
        let versions = self.first_versions(&mut poll);
        let limits = self.lowest_limits(poll.reports());
        let membership = self.raft.membership().borrow().membership.clone();
        let in_force = Release::new(Versions::from(versions.clone()).rsm(), None).next(poll.reports(), &membership);
        drop(poll);
        if versions.is_empty() {
            // The map leaves out names with version 1, and version 1 of everything needs no entry.
            self.status.note_begun();
            return Ok(());
        }
        self.decide(term, self.first_decision(versions, limits, in_force)).await?;
        if !self.status.has_begun() {
            // The term has changed, so the decision does not count.
            return Err(ReplyErr::WrongLeader { leader: None, submitted: false });
        }
        Ok(())
    }

    /// The newest versions that all members have. Those that do not answer are taken to run this binary, as the nodes
    /// of a new cluster should.
    fn first_versions(&self, poll: &mut ReportPoll<'_>) -> BTreeMap<String, u32> {
        let supported = &self.reporter.supported;
        let mut versions = BTreeMap::from(supported.newest());
        for report in poll.reports().values() {
            // A member with `hold_version` offers no versions, so that the previous release can return. It is ignored,
            // because a new cluster has no such release.
            if report.offers.is_empty() {
                continue;
            }
            let common = lowered_to_offers(&versions, report);
            // A member that is too old for this binary is ignored, and will exit.
            if supported.can_run(&common).is_ok() {
                versions = common.into();
            }
        }
        if !poll.unable().is_empty() {
            // Some member's binary is too old to send reports. It knows only version 1 of `rsm`, and has no tables. So
            // their names are dropped, which means version 1.
            versions.retain(|name, _| is_service(name));
        }
        versions
    }

    /// The decision that begins a cluster with these versions: `Bootstrap` with the initial state if they allow that
    /// and the state can be saved, and `Begin` otherwise. `Bootstrap` has the limits and the binaries in force too,
    /// so that they hold for the first command.
    fn first_decision(
        &self,
        versions: BTreeMap<String, u32>,
        limits: MemoryLimits,
        in_force: Option<Binaries>,
    ) -> Decision {
        let rsm = Versions::from(versions.clone()).rsm();
        if !rsm.logs_initial_state() {
            return Decision::Begin(versions);
        }
        let initial_state = self.state.lock().initial_state();
        match initial_state {
            Ok(state) => {
                Decision::Bootstrap { versions, state, limits: rsm.has_limits_in_log().then_some(limits), in_force }
            }
            Err(error) => {
                tracing::warn!(%error, "the initial state cannot be saved, so later releases must keep it as it is");
                Decision::Begin(versions)
            }
        }
    }

    /// Raises the versions step by step, as all members offer them. Returns once they are those of this binary.
    pub(super) async fn raise_versions(&self, term: Term) {
        let mut last_written = self.raft.status().last_index;
        // An earlier entry may raise a version, and wait to be aborted. That wait fails only if the node stops.
        while self.status.applied.reach(last_written).await {
            if self.reporter.supported.are_reached_by(&self.status.versions()) {
                return;
            }
            let Some(Raise { name, to, binaries }) = self.next_raise().await else {
                sleep(RAISE_INTERVAL).await;
                continue;
            };
            let decided = self.decide(term, Decision::Raise { service: name.to_owned(), to, binaries }).await;
            last_written = decided.unwrap_or(last_written);
            // The entry does not count if the term has changed, so only the version itself shows that it has risen.
            if self.status.versions().get(name) == to {
                let message = "all members know the next version, and it applies from now on";
                tracing::info!(service = name, version = to, "{message}");
            } else {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Polls the members, and returns a step that all of them offer. A member without it would exit at the entry.
    /// `None` if no version can rise now.
    async fn next_raise(&self) -> Option<Raise<'_>> {
        let supported = &self.reporter.supported;
        let StateSummary { versions, failed_upgrade, .. } = self.status.summary().state.clone();
        let has_failed = |report: &NodeReport| {
            failed_upgrade.as_ref().zip(report.binary).is_some_and(|(failed, binary)| failed.has_binary(binary))
        };
        // `supported.next` finds the next step of a version that the closure accepts. The first call only tests this
        // node: if it offers no step, as with `hold_version`, the others need not be asked.
        let own = self.reporter.report();
        supported.next(&versions, |name, to| offers(&own, name, to) && !has_failed(&own))?;

        let mut poll = self.poll();
        poll.wait_for_all().await;
        let members = self.raft.membership().borrow().membership.nodes();
        let reports = poll.reports();
        // The release in force could not come back after a new version.
        let release = self.status.release();
        if reports.values().any(|report| release.has_rejected(report)) {
            return None;
        }
        let (name, to) = supported.next(&versions, |name, to| {
            let is_ready =
                |member| reports.get(member).is_some_and(|report| offers(report, name, to) && !has_failed(report));
            rules::versions::may_raise_version(members.iter().all(is_ready))
        })?;
        let mut binaries = BTreeSet::new();
        if is_service(name) && versions.rsm().aborts_panicked_upgrades() {
            binaries.extend(reports.values().filter_map(|report| report.binary));
        }
        Some(Raise { name, to, binaries })
    }
}

/// The next version of a service, of a table or of `rsm`.
struct Raise<'a> {
    name: &'a str,
    to: u32,
    /// Those of the members, if an upgrade method runs that may be aborted.
    binaries: BTreeSet<u64>,
}

fn offers(report: &NodeReport, name: &str, version: u32) -> bool {
    report.offers.get(name).is_some_and(|offered| *offered >= version)
}

/// Lowers each version to what a member offers. A name that it does not list has version 1.
fn lowered_to_offers(versions: &BTreeMap<String, u32>, report: &NodeReport) -> Versions {
    let mut lowered = versions.clone();
    for (name, version) in &mut lowered {
        let offered = report.offers.get(name).copied().unwrap_or(1);
        *version = offered.min(*version);
    }
    lowered.into()
}
