//! What the state machine of a leader does of its own accord: it gives a new cluster its versions, raises them,
//! compares the nodes, and decides about commands that have panicked. Each result is a [`Decision`] in the log.
//! It also lets the timers run.

mod checks;
mod poll;
mod successor;
mod timers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::poll::Poll;
use super::log::clock::LogClock;
use super::log::decision::Decision;
use super::machine::version::{MACHINERY, TABLE, Versions};
use super::state::AppliedState;
use super::status::Progress;
use super::{deadline, deposed, refused, stopping};
use crate::RaftHandle;
use crate::bugs::versions::VersionBug;
use crate::core::RaftRole;
use crate::rsm::state::lock::StateLock;
use crate::services::raft::{Index, NodeId, NodeReport, Term};
use crate::services::rsm::ReplyErr;

/// How long the leader of a new cluster waits to learn whether a member runs a program without versions.
const BEGIN_WAIT: Duration = Duration::from_millis(300);

/// How often a leader asks the members whether they are ready for a version that its own program has.
const RAISE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a leader waits for reports that it can do without.
const REPORT_WAIT: Duration = Duration::from_millis(300);

/// The pause after the log has refused a decision.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// An idle session keeps its replies for between this time and twice this time: usually, and while space is short.
const REPLY_TIME: Duration = Duration::from_secs(300);
const SHORT_REPLY_TIME: Duration = Duration::from_secs(5);

/// How often a leader looks for idempotency keys that have expired.
const FREE_KEYS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct LeaderTasks {
    raft: Arc<RaftHandle>,
    progress: Arc<Progress>,
    clock: LogClock,
    replica: Arc<StateLock<AppliedState>>,
    beginning: tokio::sync::Mutex<()>,
}

impl LeaderTasks {
    pub(super) fn new(
        raft: Arc<RaftHandle>,
        progress: Arc<Progress>,
        clock: LogClock,
        replica: Arc<StateLock<AppliedState>>,
    ) -> Self {
        Self { raft, progress, clock, replica, beginning: tokio::sync::Mutex::default() }
    }

    /// Does the work of each term in which this node leads, until the node ends.
    pub(super) async fn run(self: Arc<Self>) {
        let mut status = self.raft.watch();
        loop {
            let Ok(term) = status.wait_for(|it| it.role == RaftRole::Leader).await.map(|it| it.term) else { return };
            // The budget of a follower lacks the quotas and the disks of the others.
            self.progress.budget.request.notify_one();
            tokio::select! {
                biased;
                _ = status.wait_for(|it| it.role != RaftRole::Leader || it.term != term) => {}
                _ = async { tokio::join!(self.lead(term), self.make_way_while_behind(), self.clock.tick(term)) } => {}
            }
            self.progress.ready_term.advance(term);
        }
    }

    async fn lead(&self, term: Term) {
        while self.begin().await.is_err() || !self.progress.seen.reach(self.raft.status().last_index).await {
            sleep(RETRY_PAUSE).await;
        }
        tokio::join!(
            self.check_nodes(term),
            self.raise_versions(term),
            self.run_timers(term),
            self.expire_replies(term),
            self.free_keys(term)
        );
    }

    /// Makes sure that the log has the versions of a new cluster. Commands must wait for that.
    ///
    /// # Errors
    /// If this node does not lead.
    pub(super) async fn begin(&self) -> Result<(), ReplyErr> {
        let has_begun = || self.progress.has_begun.load(Ordering::Acquire);
        if has_begun() {
            return Ok(());
        }
        let _alone = self.beginning.lock().await;
        let term = self.raft.status().term;
        // Not `applied`: a command that has panicked waits for this leader.
        if !has_begun() && !self.progress.seen.reach(self.raft.read_index().await.map_err(refused)?).await {
            return Err(stopping());
        }
        if has_begun() {
            return Ok(());
        }
        // Members that do not answer are taken to run this program, as the nodes of a new cluster should.
        let mut poll = Poll::begin(&self.raft, &self.progress);
        let _some_are_silent = timeout(BEGIN_WAIT, poll.until_all_have_ended()).await;
        let mut versions = BTreeMap::from(self.progress.program.newest());
        // A member that holds the version offers nothing yet.
        for NodeReport { offers, .. } in poll.reports().values().filter(|report| !report.offers.is_empty()) {
            let common = versions.iter().map(|(name, own)| (name.clone(), *own.min(offers.get(name).unwrap_or(&1))));
            let common = Versions::from(common.collect::<BTreeMap<_, _>>());
            if self.progress.program.can_run(&common).is_ok() {
                versions = common.into();
            }
        }
        if !poll.unable().is_empty() {
            versions.retain(|name, _| name != MACHINERY && !name.starts_with(TABLE));
        }
        drop(poll);
        if versions.is_empty() {
            self.progress.has_begun.store(true, Ordering::Release);
            return Ok(());
        }
        self.decide(term, self.first_decision(versions)).await?;
        if has_begun() { Ok(()) } else { Err(ReplyErr::WrongLeader { leader: None, submitted: false }) }
    }

    fn first_decision(&self, versions: BTreeMap<String, u32>) -> Decision {
        let has_state = Versions::from(versions.clone()).has_format_4();
        match has_state.then(|| self.replica.lock().initial_state()) {
            Some(Ok(state)) => Decision::Bootstrap { versions, state },
            Some(Err(error)) => {
                tracing::warn!(%error, "the initial state cannot be saved, so later releases must keep it as it is");
                Decision::Begin(versions)
            }
            None => Decision::Begin(versions),
        }
    }

    /// Drops the replies that no client has asked for again. They may hold data that was deleted since.
    async fn expire_replies(&self, term: Term) {
        let (mut index, mut noted_at) = (self.progress.applied.index(), Instant::now());
        loop {
            sleep(SHORT_REPLY_TIME).await;
            if noted_at.elapsed() < REPLY_TIME && !self.progress.budget.measured().is_filled_by_replies {
                continue;
            }
            let view = self.progress.view();
            if view.reply_bytes > 0 && view.versions.has_format_4() {
                let _repeated_later = self.decide(term, Decision::ExpireReplies { index }).await;
            }
            (index, noted_at) = (self.progress.applied.index(), Instant::now());
        }
    }

    /// Frees expired keys in turns. That takes an entry, because log time stands still without one.
    async fn free_keys(&self, term: Term) {
        loop {
            let frees_at_ms = self.progress.view.lock().keys.frees_at_ms;
            if frees_at_ms.is_some_and(|at_ms| at_ms <= self.clock.stamp(term))
                && let Ok(index) = self.decide(term, Decision::FreeKeys).await
                && self.progress.applied.reach(index).await
            {
                continue;
            }
            sleep(FREE_KEYS_INTERVAL).await;
        }
    }

    /// Writes a decision that an operator has asked for.
    pub(super) async fn decide_on_request(&self, decision: Decision) -> Result<(), ReplyErr> {
        let term = self.raft.status().term;
        self.begin().await?;
        if !self.progress.view().versions.has_format_4() {
            return Err(ReplyErr::NotYetKnown("this needs version 4 of `rsm`: finish the upgrade of all nodes".into()));
        }
        self.decide(term, decision).await?;
        let status = self.raft.status();
        if status.term == term { Ok(()) } else { Err(deposed(status.leader)) }
    }

    /// Makes a command wait while this new leader does not know yet whether entries have callers, or has timers whose
    /// dates may have passed during an outage.
    pub(super) async fn ready(&self) -> Result<(), ReplyErr> {
        let ((term, leads), ready) = (self.raft.get_state(), &self.progress.ready_term);
        if leads && timeout_at(deadline(0), ready.reach(term)).await.is_err() {
            let message = "the new leader is still applying the log".into();
            return Err(ReplyErr::NoAnswer { message, submitted: false, cause: None });
        }
        Ok(())
    }

    /// The reports of the members that answer at once.
    pub(super) async fn reports(&self) -> BTreeMap<NodeId, NodeReport> {
        let mut poll = Poll::begin(&self.raft, &self.progress);
        let _some_are_silent = timeout(REPORT_WAIT, poll.until_all_have_ended()).await;
        poll.reports().clone()
    }

    /// Raises the versions towards those of this program, as far as all members offer them.
    async fn raise_versions(&self, term: Term) {
        loop {
            let versions = self.progress.view().versions;
            if self.progress.program.next(&versions, |_, _| true).is_none() {
                return;
            }
            let Some((service, to)) = self.next_version().await else {
                sleep(RAISE_INTERVAL).await;
                continue;
            };
            let raised = self.decide(term, Decision::Raise { service: service.to_owned(), to }).await;
            if raised.is_ok() && self.progress.view().versions.get(service) == to {
                tracing::info!(service, version = to, "all members know the next version, and it applies from now on");
            } else {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn next_version(&self) -> Option<(&str, u32)> {
        let versions = self.progress.view().versions;
        let offers = |report: &NodeReport, service: &str, to| report.offers.get(service).is_some_and(|it| *it >= to);
        let own = self.progress.report();
        self.progress.program.next(&versions, |service, to| offers(&own, service, to))?;
        let mut poll = Poll::begin(&self.raft, &self.progress);
        poll.until_all_have_ended().await;
        let members = self.raft.membership().borrow().membership.nodes();
        let reports = poll.reports();
        self.progress.program.next(&versions, |service, to| {
            let is_ready = |member| reports.get(member).is_some_and(|report| offers(report, service, to));
            // A version is raised only once all members know it. The others would stop at its entry.
            members.iter().all(is_ready) || VersionBug::RaiseWithoutAsking.is_seeded()
        })
    }

    /// Writes a decision to the log, and waits until this node has read the entry at its index.
    async fn decide(&self, term: Term, decision: Decision) -> Result<Index, ReplyErr> {
        let entry = decision.encode(term, self.clock.stamp(term));
        let (index, _) = self.raft.propose(vec![entry]).await.map_err(refused)?;
        if self.progress.seen.reach(index).await { Ok(index) } else { Err(stopping()) }
    }
}
