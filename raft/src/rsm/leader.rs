//! What the state machine of a leader does on its own. Each result is an entry in the log, mostly a [`Decision`].
//!
//! | file | the leader |
//! |---|---|
//! | `begin` | gives a new cluster its versions, and makes an old log current |
//! | `versions` | raises the versions |
//! | `checks` | compares the nodes, and decides about commands that have panicked |
//! | `release` | names the binaries in force |
//! | `timers` | lets due timers run |
//! | `tasks` | runs the tasks, and writes their outcomes |
//! | `backpressure` | makes timers and tasks wait while they would fill the memory |
//! | `expiry` | frees stored replies and idempotency keys |
//! | `limits` | says how much memory those and the timers may take |
//! | `handover` | finds a node that should lead instead |

mod backpressure;
mod begin;
mod checks;
mod expiry;
pub(super) mod handover;
mod limits;
mod poll;
mod release;
mod tasks;
mod timers;
mod versions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout_at};

use self::poll::ReportPoll;
use super::log::decision::Decision;
use super::machine::worker::Worker;
use super::state::dyn_machine::MachineType;
use super::state::lock::StateLock;
use super::state::{AppliedState, StateHandles};
use super::status::ApplyStatus;
use super::status::reporter::Reporter;
use super::status::watermark::Watermark;
use super::{deadline, deposed, not_submitted, refused, stopping};
use crate::RaftHandle;
use crate::core::RaftRole;
use crate::services::raft::{Index, NodeId, NodeReport, Term};
use crate::services::rsm::ReplyErr;

/// How long a leader waits for reports that it can do without, so that a dead member delays it little.
const REPORT_WAIT: Duration = Duration::from_millis(300);

/// The pause after the log has refused an entry, as during a transfer of the leadership.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Every node has these, and runs them in the terms in which it leads.
pub(super) struct LeaderTasks {
    raft: Arc<RaftHandle>,
    state: Arc<StateLock<AppliedState>>,
    handles: StateHandles,
    status: Arc<ApplyStatus>,
    reporter: Arc<Reporter>,
    machine_type: &'static MachineType,
    pub(super) worker: Option<Worker>,
    /// The last term in which this leader has applied the earlier terms and begun the overdue timers, or has stopped
    /// leading. Commands wait for it.
    ready_term: Watermark,
    /// Held while the first entry of a new cluster is written, so that concurrent commands cause only one.
    beginning: tokio::sync::Mutex<()>,
    /// Held while an operator's pause is written, and while the leader acts on the pauses that it knows. So it never
    /// replaces or ends a pause of an operator.
    pub(super) changing_pauses: tokio::sync::Mutex<()>,
}

impl LeaderTasks {
    pub(super) fn new(
        raft: Arc<RaftHandle>,
        state: Arc<StateLock<AppliedState>>,
        handles: StateHandles,
        reporter: Arc<Reporter>,
        worker: Option<Worker>,
    ) -> Self {
        let machine_type = state.lock().machine.machine_type();
        Self {
            raft,
            state,
            handles,
            status: reporter.status.clone(),
            reporter,
            machine_type,
            worker,
            ready_term: Watermark::default(),
            beginning: tokio::sync::Mutex::default(),
            changing_pauses: tokio::sync::Mutex::default(),
        }
    }

    /// Does the work of each term in which this node leads, until the node stops.
    pub(super) async fn run(self: Arc<Self>) {
        let mut raft_status = self.raft.watch();
        loop {
            let term = match raft_status.wait_for(|status| status.role == RaftRole::Leader).await {
                Ok(status) => status.term,
                Err(_node_has_stopped) => return,
            };
            // The budget says how many bytes of commands this node may admit. As a follower it has ignored the quotas
            // and the disks of the others, so it is measured again now.
            self.reporter.budget.request_measurement();
            // `tick` keeps reading the log's clock, so that a pause of this process does not count as log time.
            let work = async {
                tokio::join!(self.lead(term), self.hand_over_while_unfit(), self.handles.clock.tick(term));
            };
            let has_stopped = tokio::select! {
                biased;
                ended = raft_status.wait_for(|status| status.role != RaftRole::Leader || status.term != term) => {
                    ended.is_err()
                }
                () = work => false,
            };
            // Commands that still wait go on, and learn that this node does not lead.
            self.ready_term.set(term);
            // The last status of a stopped leader still says that it leads, so the loop would spin.
            if has_stopped {
                return;
            }
        }
    }

    /// Reads the log to its end, and then runs the leader's tasks for this term. Never returns: `run` drops it when the
    /// term ends.
    async fn lead(self: &Arc<Self>, term: Term) {
        // A decision may rely on all that is before it, so the leader first reads the whole log. `begin_cluster` gives
        // a new cluster its versions. `seen.reach` waits until the applier has read an index, and is false if it never
        // will.
        while self.begin_cluster().await.is_err() || !self.status.seen.reach(self.raft.status().last_index).await {
            sleep(RETRY_PAUSE).await;
        }
        // The log cannot be applied past a command that has panicked, so that must be decided meanwhile.
        tokio::select! {
            biased;
            () = self.make_log_current(term) => {}
            () = self.check_nodes(term) => {}
        }
        tokio::join!(
            self.check_nodes(term),
            self.raise_versions(term),
            self.name_binaries_in_force(term),
            self.run_timers(term),
            self.run_tasks(term),
            self.expire_replies(term),
            self.free_keys(term),
            self.update_limits(term)
        );
    }

    /// Writes a decision that an operator has asked for, and waits until it is committed.
    ///
    /// # Errors
    /// If this node does not lead. If the term changes meanwhile, the decision may or may not have taken effect.
    pub(super) async fn decide_on_request(&self, decision: Decision) -> Result<(), ReplyErr> {
        let term = self.raft.status().term;
        self.wait_until_current().await?;
        self.decide(term, decision).await?;
        // In another term, the entry at that index may be another one.
        let status = self.raft.status();
        if status.term != term {
            // The error says that this node has lost the leadership, and names the new leader if that is known.
            return Err(deposed(status.leader));
        }
        Ok(())
    }

    /// Makes a command wait until this new leader is ready: it has read the entries of earlier terms, which may raise a
    /// version, and has begun the timers whose dates have passed during an outage. Returns at once on a follower, and
    /// fails at the time limit of the call.
    pub(super) async fn wait_until_ready(&self) -> Result<(), ReplyErr> {
        let status = self.raft.status();
        if status.role != RaftRole::Leader {
            return Ok(());
        }
        // `deadline` allows extra time for the bytes of a command. This wait sends none, hence the 0.
        match timeout_at(deadline(0), self.ready_term.reach(status.term)).await {
            Ok(_) => Ok(()),
            Err(_) => Err(not_submitted("the new leader is still applying the log")),
        }
    }

    /// The reports of this node and of the members that answer at once.
    pub(super) async fn reports(&self) -> BTreeMap<NodeId, NodeReport> {
        let mut poll = self.poll();
        poll.wait_for_all_within(REPORT_WAIT).await;
        self.note_requests(poll.reports());
        poll.reports().clone()
    }

    fn poll(&self) -> ReportPoll<'_> {
        ReportPoll::begin(&self.raft, &self.reporter)
    }

    /// Writes a decision to the log, waits until the applier has read the committed entry at its index, and returns
    /// that index. There is no time limit. If the term has changed meanwhile, that entry may be another one.
    ///
    /// It waits for `seen` (read) and not for `applied`, because a command that has panicked blocks the latter until
    /// this very leader decides about it.
    async fn decide(&self, term: Term, decision: Decision) -> Result<Index, ReplyErr> {
        // The first decision needs no nonce: the random id of its cluster tells that log from any other.
        let is_first = matches!(decision, Decision::Begin(_) | Decision::Bootstrap { .. });
        let nonce = if is_first { None } else { Some(fastrand::u64(..)) };
        let entry = decision.encode(term, self.handles.clock.log_time_ms(term), nonce);
        let (index, _) = self.raft.propose(vec![entry]).await.map_err(refused)?;
        // The wait gives up, with `false`, only if the node stops.
        if !self.status.seen.reach(index).await {
            return Err(stopping());
        }
        Ok(index)
    }
}
