//! Raises the versions once all members offer the next.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::{LeaderTasks, RETRY_PAUSE};
use crate::rsm::log::decision::Decision;
use crate::rsm::machine::version::is_service;
use crate::rsm::status::StateSummary;
use crate::rules;
use crate::services::raft::{NodeReport, Term};

/// How often a leader asks the members whether they are ready for a version that its own binary has.
const RAISE_INTERVAL: Duration = Duration::from_secs(1);

impl LeaderTasks {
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
        if is_service(name) {
            binaries.extend(reports.values().filter_map(|report| report.binary));
        }
        Some(Raise { name, to, binaries })
    }
}

/// The next version of a service, of a table or of `rsm`.
struct Raise<'a> {
    name: &'a str,
    to: u32,
    /// Those of the members, if an upgrade method runs, which may be aborted.
    binaries: BTreeSet<u64>,
}

fn offers(report: &NodeReport, name: &str, version: u32) -> bool {
    report.offers.get(name).is_some_and(|offered| *offered >= version)
}
