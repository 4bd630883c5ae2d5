//! What comes before the first command: a new cluster gets its versions, and an old log is made current.
//!
//! A log is *current* once it has limits, and a version of `rsm` that is still written. Until then, a leader writes
//! only what gets it there. So no other code asks whether the members can read an entry of today.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{sleep, timeout_at};

use super::poll::ReportPoll;
use super::{LeaderTasks, RETRY_PAUSE};
use crate::rsm::guard::release::{Binaries, Release};
use crate::rsm::log::decision::Decision;
use crate::rsm::machine::version::{MACHINERY, Versions};
use crate::rsm::{deadline, not_submitted, refused, stopping};
use crate::services::raft::{MemoryLimits, NodeReport, Term};
use crate::services::rsm::ReplyErr;

/// How long the leader of a new cluster waits to learn whether a member runs an older binary. The first commands wait
/// too.
const BEGIN_WAIT: Duration = Duration::from_millis(300);

impl LeaderTasks {
    /// Writes the first decision of a new cluster, which sets its versions, and waits for it. Commands must not enter
    /// the log before that. Returns at once if the cluster has begun already.
    ///
    /// # Errors
    /// If it has not, and this node does not lead or stops.
    pub(super) async fn begin_cluster(&self) -> Result<(), ReplyErr> {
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
        let in_force = Release::Unnamed.next(poll.reports(), &membership);
        drop(poll);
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
            if !common.is_legacy() && supported.can_run(&common).is_ok() {
                versions = common.into();
            }
        }
        versions
    }

    /// The decision that begins a cluster with these versions: `Bootstrap` with the initial state if that can be
    /// saved, and `Begin` otherwise. `Bootstrap` has the limits and the binaries in force too, so that they hold for
    /// the first command.
    fn first_decision(
        &self,
        versions: BTreeMap<String, u32>,
        limits: MemoryLimits,
        in_force: Option<Binaries>,
    ) -> Decision {
        let initial_state = self.state.lock().initial_state();
        match initial_state {
            Ok(state) => Decision::Bootstrap { versions, state, limits: Some(limits), in_force },
            Err(error) => {
                tracing::warn!(%error, "the initial state cannot be saved, so later releases must keep it as it is");
                Decision::Begin(versions)
            }
        }
    }

    /// Raises an old log step by step, and gives it limits. Returns once it is current, or the node stops.
    ///
    /// A quorum is enough, whatever the members offer: every release that may run beside this one has these versions.
    /// Waiting for all would keep a cluster with a dead member from ever serving again.
    pub(super) async fn make_log_current(&self, term: Term) {
        let mut last_written = self.raft.status().last_index;
        while !self.status.is_current() {
            // An earlier entry may be the next step. This wait fails only if the node stops.
            if !self.status.applied.reach(last_written).await || self.status.is_current() {
                return;
            }
            let decision = self.step_to_current().await;
            match self.decide(term, decision).await {
                Ok(index) => last_written = index,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn step_to_current(&self) -> Decision {
        let versions = self.status.versions();
        if !versions.is_legacy() {
            return Decision::Limits(self.lowest_limits(&self.reports().await));
        }
        let to = versions.get(MACHINERY) + 1;
        tracing::info!(version = to, "raises the version of `rsm` in the log of an earlier release");
        Decision::Raise { service: MACHINERY.to_owned(), to, binaries: BTreeSet::new() }
    }

    /// Waits until the log is current, so that this node may write to it.
    ///
    /// # Errors
    /// If that takes too long, or if it is not and this node does not lead. The caller's entry is then in no log.
    pub(in crate::rsm) async fn wait_until_current(&self) -> Result<(), ReplyErr> {
        if self.status.is_current() {
            return Ok(());
        }
        // This wait is rare, and the future of every command would otherwise have room for it.
        Box::pin(async {
            self.wait_until_ready().await?;
            // This node may have been elected a moment ago.
            match timeout_at(deadline(0), self.begin_cluster()).await {
                Ok(Ok(())) if self.status.is_current() => Ok(()),
                Ok(Ok(())) => Err(ReplyErr::WrongLeader { leader: self.raft.status().leader, submitted: false }),
                Ok(Err(ReplyErr::NoAnswer { message, .. })) => Err(not_submitted(message)),
                Ok(Err(error)) => Err(error),
                Err(_) => Err(not_submitted("no quorum has answered in time")),
            }
        })
        .await
    }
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
