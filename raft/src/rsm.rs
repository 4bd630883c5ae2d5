//! A replicated state machine: commands go in at the leader, and every node's state goes through the same ones in the
//! same order.
//!
//! Implement [`StateMachine`] for a state of your own. An [`RsmHandle`] runs it on the log of this node: `submit`
//! replies once a command cannot be lost, and `query` sees every command that was acknowledged before it. Most programs
//! use a [`Node`](crate::node::Node), which also serves clients and forwards their calls to the leader.
//!
//! - Each entry has an id of its own, so that a caller never receives the reply to another command, even if the text of
//!   both is the same or an index was used twice.
//! - A wait ends with the reply, when the node stops leading, at a time limit, when the node stops, or when the caller
//!   leaves. [`ReplyErr`] says whether the command may still take effect.
//! - Reads do not pass through the log. The leader asks the others whether it still leads, and waits until it has
//!   applied everything that was committed by then.
//! - With a request id ([`Ticket`](crate::services::rsm::Ticket)), a command runs exactly once, however often it is
//!   sent. The `sessions` are a part of the state.
//! - A snapshot replaces the log once that has grown. Commands continue meanwhile.
//! - About once a second, a *consistency check* compares the replies of the nodes, and less often their states; see
//!   [`Digest`]. A node whose replies differ from those of a majority stops, since it would answer wrongly.
//! - The version of each service is a part of the state, and rises once all members know the next one.
//! - A command that panics on a majority is aborted: the nodes rebuild their state without it.

// The pages under docs/internals/ explain this module, and have its glossary.

mod apply;
mod backpressure;
mod calls;
mod checks;
mod config;
pub(crate) mod dispatcher;
pub(crate) mod effects;
mod error;
mod guard;
#[cfg(feature = "bugs")]
#[doc(hidden)]
pub mod guard_search;
mod handle;
pub(crate) mod idempotency;
pub(crate) mod inspect;
mod join;
mod large;
mod leader;
pub(crate) mod legacy;
mod log;
pub(crate) mod machine;
mod memory;
mod open;
mod outcome;
mod repair;
mod resume;
pub(crate) mod runner;
mod snapshots;
mod space;
mod state;
mod status;
mod waiters;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use traitwire::CallContext;

use self::apply::replay::{new_row_store, open_base};
use self::apply::transfers::Transfers;
use self::apply::{Applier, Start, StopRequest};
use self::calls::admission::Admission;
use self::calls::rows::SlowQueries;
use self::large::LargeAnswers;
use self::leader::LeaderTasks;
use self::log::calendar::system_ms;
use self::log::decision::Decision;
use self::log::entry::Action;
pub(crate) use self::log::entry::runs_command;
#[cfg(any(feature = "cli", feature = "bugs"))]
pub(crate) use self::log::nonce::{Nonce, nonce_value};
use self::log::variants::Variants;
use self::space::budget::Budget;
use self::state::dropped::{DropRules, KnownFields};
use self::state::dyn_machine::invalid;
use self::state::lock::StateLock;
use self::state::{AppliedState, StateHandles};
use self::status::ApplyStatus;
use self::status::reporter::Reporter;
use self::waiters::Waiters;
use crate::bugs::bounds::tiny_limits;
use crate::core::{ClientRefusal, RaftRole};
use crate::rules;
use crate::services::backup::LogCalendar;
use crate::services::raft::{Index, NodeId};
use crate::services::rsm::{ReplyErr, SpaceReply, StateCheck, VersionsReply};
use crate::{ApplyStream, Caller, FatalError, RaftError, RaftHandle};

#[cfg(feature = "bugs")]
#[doc(hidden)]
pub use self::repair::rejoin::rejoin_from_peers;
#[cfg(feature = "cli")]
pub(crate) use apply::replay::read_tables_header;
pub(crate) use apply::replay::{inspect_state, replay};
pub(crate) use calls::batch_room::BatchRoom;
pub use calls::freeze::Frozen;
pub use calls::limits::WAIT_MAX;
pub(crate) use calls::limits::{commit_deadline, deadline, deadline_within};
pub(crate) use calls::submission::Submission;
pub use config::{ConfigError, NodeConfig, RsmConfig};
pub use effects::{EVENT_BYTES_MAX, TIMERS_MAX};
#[doc(hidden)]
pub use effects::{EventLog, events_gone};
pub use error::OpenError;
pub(crate) use guard::standing::Readiness;
pub use handle::RsmHandle;
pub use machine::context::ApplyContext;
#[doc(hidden)]
pub use machine::context::Effect;
pub use machine::digest::Digest;
#[doc(hidden)]
pub use machine::hints;
pub use machine::snapshot::Snapshot;
pub use machine::state_machine::{RawStateMachine, StateMachine};
pub use machine::supported::program_versions;
pub use machine::version::MACHINERY;
#[doc(hidden)]
pub use machine::{cbor::Survey, parts::PartType, parts::Tree};
#[doc(hidden)]
pub use memory::is_short_of_memory;
pub(crate) use memory::{HeldAtFreeze, memory_limit, physical_memory_limit};
pub(crate) use space::shares::{backups_max, server_limits};
#[cfg(feature = "cli")]
pub(crate) use state::dyn_machine::CheckedSnapshot;
pub(crate) use state::dyn_machine::{DynMachine, MachineType, Use};
pub(crate) use state::parts::Parts;
#[cfg(feature = "cli")]
pub(crate) use state::pauses::ALL_METHODS;
pub(crate) use state::pauses::Pauses;
#[cfg(any(feature = "cli", feature = "bugs"))]
pub(crate) use state::playback;
#[cfg(feature = "cli")]
pub(crate) use state::rerun;
pub(crate) use state::run::silence_tracing;
#[cfg(any(feature = "cli", feature = "bugs"))]
pub(crate) use state::upcoming::Upcoming;

pub use crate::services::rsm::input::{InvalidInput, time_for};

/// How long a stopping node waits for its last snapshot. Supervisors commonly kill a process after ten seconds.
const STOP_WAIT_MAX: Duration = Duration::from_secs(7);

/// An [`RsmHandle`] without the type of its state machine. The rest of the node works with this, and is compiled once.
/// Methods that both have are documented in full there.
pub(crate) struct DynRsm {
    machine_type: &'static MachineType,
    raft: Arc<RaftHandle>,
    state: Arc<StateLock<AppliedState>>,
    handles: StateHandles,
    status: Arc<ApplyStatus>,
    budget: Arc<Budget>,
    reporter: Arc<Reporter>,
    leader: Arc<LeaderTasks>,
    waiters: Waiters,
    admission: Admission,
    large: LargeAnswers,
    slow_queries: SlowQueries,
    /// Held while a page of rows is read for an operator.
    inspections: Arc<tokio::sync::Mutex<()>>,
    /// The secret from which this node derives the names of new sessions.
    session_secret: (u64, u64),
    stops: mpsc::Sender<StopRequest>,
    /// The result of the applier, once that has ended.
    ended: watch::Receiver<Option<Result<(), FatalError>>>,
}

/// Starting and stopping.
impl DynRsm {
    /// Starts a state machine on a log that the caller has opened. It has no quota, scrub or applied marker.
    pub(crate) fn start(
        raft: Arc<RaftHandle>,
        apply_stream: ApplyStream,
        machine: Box<dyn DynMachine>,
        config: RsmConfig,
    ) -> Arc<Self> {
        if let Some(message) = open::lack_of_worker(&*machine) {
            panic!("{message}");
        }
        let snapshots = &raft.snapshot_access().snapshots;
        // `None` says that the node's memory is unknown, so the cache of the tables gets its largest size.
        let rows = new_row_store(snapshots, None);
        // If this fails, so does the restore of the snapshot, which stops the node.
        let _ = open_base(&rows, snapshots);
        // The empty set says that no entry is skipped.
        let state = AppliedState::new(machine, BTreeSet::new(), rows);
        let start = Start::new(state, raft.newest_snapshot().as_ref());
        Self::start_with(raft, apply_stream, start, config)
    }

    /// Spawns the applier, the leader's tasks and their supervisor, and returns the handle to them.
    fn start_with(raft: Arc<RaftHandle>, apply_stream: ApplyStream, start: Start, config: RsmConfig) -> Arc<Self> {
        let machine_type = start.state.machine.machine_type();
        let worker = start.state.machine.worker();
        let supported = start.state.supported.clone();
        let declared = start.drop_rules.declared.clone();
        // Only a test of the simulator shrinks the limits.
        let limits = tiny_limits().unwrap_or(start.limits);
        let waiters = Waiters::default();
        let applier = Applier::new(raft.clone(), start, waiters.clone(), config);
        let state = applier.state.clone();
        let handles = applier.handles.clone();
        let status = applier.status.clone();
        let budget = Arc::new(Budget::new());
        let problems = raft.shared_problems();
        let reporter = Arc::new(Reporter {
            status: status.clone(),
            budget: budget.clone(),
            limits,
            problems,
            supported,
            variants: Variants::new((machine_type.variant_names)()),
            rows: handles.tables.store.clone(),
        });

        // These install three callbacks in Raft: one checks that a snapshot from the leader can be read, one produces
        // full snapshots for followers, and one answers the leader's polls.
        let receiver = reporter.clone();
        raft.check_snapshots(move |snapshot| {
            let checked = machine_type.check_for(Use::Receive, snapshot)?;
            let holds_version = receiver.status.holds_version();
            let rules = DropRules { declared: declared.clone(), holds_version };
            rules.check(Some(&checked), &KnownFields::default(), &receiver.supported).map(drop).map_err(invalid)
        });
        let access = raft.snapshot_access();
        access.sender.get_or_init(|| Box::new(Transfers::new(access.snapshots.clone(), handles.tables.store.clone())));
        let polled = reporter.clone();
        raft.report_with(move || polled.report());

        let (stops, stop_requests) = mpsc::channel(1);
        let (result_sender, ended) = watch::channel(None);
        let leader = Arc::new(LeaderTasks::new(raft.clone(), state.clone(), handles.clone(), reporter.clone(), worker));
        let applying = tokio::spawn(applier.run(apply_stream, stop_requests));
        let leading = tokio::spawn(leader.clone().run());
        tokio::spawn(supervise(applying, leading, raft.clone(), waiters.clone(), result_sender));
        let admission = Admission::new(raft.clone(), state.clone(), handles.clone(), &reporter, waiters.clone());
        Arc::new(Self {
            machine_type,
            raft,
            state,
            handles,
            status,
            budget,
            reporter,
            leader,
            waiters,
            admission,
            large: LargeAnswers::default(),
            slow_queries: SlowQueries::default(),
            inspections: Arc::default(),
            session_secret: (fastrand::u64(..), fastrand::u64(..)),
            stops,
            ended,
        })
    }

    /// Fails all waiting commands, saves a last snapshot if one is useful, and stops the node. Waits at most
    /// `STOP_WAIT_MAX` for that snapshot.
    pub(crate) async fn stop(&self) {
        self.waiters.close(&stopping());
        // A state that is being rebuilt has no snapshot to take.
        if !self.status.is_rebuilding() && tokio::time::timeout(STOP_WAIT_MAX, self.prepare_to_stop()).await.is_err() {
            tracing::warn!("stops without a snapshot, which was not saved in {STOP_WAIT_MAX:?}");
        }
        // The rows are closed first, because the directory is free for another node once Raft has stopped.
        let rows = self.handles.tables.store.clone();
        let _ = self.raft.on_blocking_thread(move || rows.close()).await;
        self.raft.stop().await;
    }

    /// Waits until the applier has saved its last snapshot, or has ended.
    async fn prepare_to_stop(&self) {
        let (sender, prepared) = oneshot::channel();
        if self.stops.send(StopRequest::Prepare(sender)).await.is_ok() {
            // The applier answers by dropping the sender.
            let _ = prepared.await;
        }
    }

    /// Waits until the node has stopped. The error says why, if it has stopped because of a fault.
    pub(crate) async fn join(&self) -> Result<(), FatalError> {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(result) => result.clone().unwrap_or(Ok(())),
            // The supervisor has ended without a result: it has panicked, or the runtime has stopped.
            Err(_) => Err(FatalError::MachinePanicked),
        }
    }
}

/// Waits for the applier to end, aborts the leader's tasks, and publishes the applier's result in `ended`. An applier
/// that has panicked could not fail the waiting commands and stop Raft, so this does that for it.
async fn supervise(
    applying: JoinHandle<Result<(), FatalError>>,
    leading: JoinHandle<()>,
    raft: Arc<RaftHandle>,
    waiters: Waiters,
    ended: watch::Sender<Option<Result<(), FatalError>>>,
) {
    let result = match applying.await {
        Ok(result) => result,
        Err(error) if error.is_panic() => {
            waiters.close(&stopping());
            raft.stop().await;
            Err(FatalError::MachinePanicked)
        }
        // The runtime is shutting down.
        Err(_) => return,
    };
    leading.abort();
    if let Err(error) = &result {
        tracing::error!("the state machine has stopped: {error}");
    }
    ended.send_replace(Some(result));
}

/// What clients and operators ask for, beside commands and queries.
impl DynRsm {
    /// Commits an entry that opens a session, and returns the session's name: the random number that the client puts
    /// into its request ids.
    pub(crate) async fn open_session(&self) -> Result<u64, ReplyErr> {
        // The next numbers of `fastrand` can be computed from earlier ones. A hash of them with a secret cannot.
        let name = hash_of((self.session_secret, fastrand::u64(..)));
        // The name is also the id of the entry, from which each node takes it.
        let reply = self.submit_action(name, Some(self.session_owner()), Action::OpenSession).await?;
        // The reply is that name, as JSON text.
        reply.get().parse().map_err(|_| ReplyErr::NoAnswer {
            message: "the reply is not the name of a session".into(),
            submitted: true,
            cause: None,
        })
    }

    /// A number for the client of the current call, by which its sessions are counted. 0 if it is unknown.
    fn session_owner(&self) -> u64 {
        // An authenticated caller counts as one, whatever it claims, so that it cannot evict the sessions of others.
        let hash = if let Some(caller) = Caller::current(self.raft.cluster()) {
            hash_of(caller.to_string())
        } else if let Some(context) = CallContext::current()
            && let Some(client_id) = context.headers.get(&traitwire::CLIENT_ID)
        {
            hash_of(client_id.as_bytes())
        } else {
            return 0;
        };
        // Half of the bits tell clients apart well enough, and are shorter in snapshots.
        hash >> 32
    }

    /// Commits a decision that gives failed timers and a failed upgrade another try. Fails unless this node leads.
    pub(crate) async fn retry_timers(&self) -> Result<(), ReplyErr> {
        self.leader.decide_on_request(Decision::RetryTimers).await
    }

    /// Commits a decision that sets the date of commands to this node's system time, even if they have seen a later
    /// one. Fails unless this node leads.
    pub(crate) async fn reset_date(&self) -> Result<(), ReplyErr> {
        self.leader.decide_on_request(Decision::ResetDate { wall: system_ms().unwrap_or(0) }).await
    }

    /// Keeps the cluster from raising its versions, or allows that again. This changes only what this node offers when
    /// the leader polls it.
    pub(crate) fn hold_version(&self, holds: bool) {
        self.status.hold_version(holds);
    }

    /// Hands the leadership over, if this node has it.
    pub(crate) async fn hand_over(&self) {
        self.leader.hand_over().await;
    }
}

/// What the rest of the node reads.
impl DynRsm {
    /// The functions of the state machine that need no state.
    pub(crate) fn machine_type(&self) -> &'static MachineType {
        self.machine_type
    }

    /// The Raft node whose log the state machine applies.
    pub(crate) fn raft(&self) -> &Arc<RaftHandle> {
        &self.raft
    }

    /// The timers and the events of the state.
    pub(crate) fn effects(&self) -> &effects::Effects {
        &self.handles.effects
    }

    /// The index up to which this node has applied the log.
    pub(crate) fn applied_index(&self) -> Index {
        self.status.applied.get()
    }

    /// The revision from which the log is the whole history, as far as this process knows.
    pub(crate) fn history_from(&self) -> Index {
        let requested = self.handles.snapshot_requests.lock().history_from();
        // An entry that is yet to be applied may be skipped or accepted. No backup can have it.
        requested.max(self.status.summary().state.last_skipped).min(self.applied_index())
    }

    /// The calendar in the newest snapshot.
    pub(crate) fn saved_calendar(&self) -> Option<LogCalendar> {
        self.status.summary().snapshots.saved_calendar
    }

    /// The log time that a command would get now, from the clock that leaders write into entries. `None` unless this
    /// node leads.
    pub(crate) fn log_time(&self) -> Option<Duration> {
        let status = self.raft.status();
        if status.role != RaftRole::Leader {
            return None;
        }
        // The clock of this term starts at the time of the last applied entry.
        Some(Duration::from_millis(self.handles.clock.log_time_ms(status.term)))
    }

    /// How long it is until the first timer: by the clock of a leader, or else by the time of the last entry.
    pub(crate) fn next_timer_in(&self) -> Option<Duration> {
        let due_ms = (*self.effects().next_due_ms().borrow())?;
        Some(Duration::from_millis(due_ms.saturating_sub(self.latest_time_ms())))
    }

    /// The functions of the tasks, if the state machine has any.
    pub(crate) fn worker(&self) -> Option<&machine::worker::Worker> {
        self.leader.worker.as_ref()
    }

    /// The log time: by the clock of a leader, or else that of the last entry.
    pub(crate) fn latest_time_ms(&self) -> u64 {
        self.log_time().map_or(self.handles.clock.applied_ms(), |time| time.as_millis() as u64)
    }

    /// Whether a method is paused. False while the state is being rebuilt.
    pub(crate) fn is_paused(&self, method: &str) -> bool {
        self.state_if_consistent().is_some_and(|state| state.pauses.has(method))
    }

    /// Whether a task begins no attempts for lack of memory.
    pub(crate) fn waits_for_memory(&self, task: &machine::task::TaskType) -> bool {
        self.leader.task_waits_for_memory(task)
    }

    /// The timers and tasks that wait for memory, as a message for the operator. `None` unless this node leads.
    pub(crate) fn describe_waits(&self) -> Option<String> {
        if self.raft.is_leader() { self.leader.describe_waits() } else { None }
    }

    /// The timer that runs next, if this node leads and that timer should have run.
    pub(crate) fn overdue_timer(&self) -> Option<effects::OverdueTimer> {
        self.effects().first_overdue(self.log_time()?.as_millis() as u64)
    }

    /// How far the date that commands see is ahead of the leader's clock.
    pub(crate) fn date_ahead(&self) -> Duration {
        Duration::from_millis(self.handles.calendar.ahead_ms(self.handles.clock.applied_ms()))
    }

    /// The result of the last consistency check. `None` before the first.
    pub(crate) fn state_check(&self) -> Option<StateCheck> {
        self.status.summary().checks.last_result
    }

    /// The size of the plain state when an atomic command last copied it.
    pub(crate) fn copied_bytes(&self) -> Option<u64> {
        self.status.summary().state.copied_bytes.map(|bytes| bytes as u64)
    }

    /// The versions in the log beside those that this binary can run, and the number of timers of each method.
    pub(crate) fn versions(&self) -> VersionsReply {
        let versions = self.reporter.supported.beside(&self.status.versions());
        let holds_version = self.status.holds_version();
        let release = crate::program_name::release();
        VersionsReply::new(versions, holds_version, release, self.effects().timer_counts())
    }

    /// The size of the state and its limits, as last measured.
    pub(crate) fn space(&self) -> SpaceReply {
        self.budget.allowance().status.clone()
    }

    /// The version of a service in the log.
    pub(crate) fn version_of(&self, service: &str) -> u32 {
        self.status.versions().get(service)
    }

    /// The number of commands that wait here for their replies.
    pub(crate) fn waiting(&self) -> usize {
        self.waiters.len()
    }
}

/// The error for an answer of the state machine that cannot be decoded. `submitted` says whether the call was a
/// command, which has then taken effect.
pub(crate) fn undecodable(error: &serde_json::Error, submitted: bool) -> ReplyErr {
    ReplyErr::NoAnswer {
        message: format!("the state machine's answer cannot be read: {error}"),
        submitted,
        cause: None,
    }
}

/// A hash that is the same in every run, so that a simulated run can be repeated.
fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The error for a caller whose proposal or read Raft has refused. `submitted: false` tells the caller that the call
/// has no effect, so that it can safely ask another node.
fn refused(error: RaftError) -> ReplyErr {
    let not_here = |leader| ReplyErr::WrongLeader { leader, submitted: false };
    match error {
        RaftError::Refused(ClientRefusal::NotLeader(leader)) => not_here(leader),
        RaftError::Refused(ClientRefusal::Transferring) => not_here(None),
        RaftError::Refused(ClientRefusal::TooMuch) => ReplyErr::Exhausted("too many uncommitted commands".into()),
        RaftError::Refused(ClientRefusal::DiskFull) => ReplyErr::Exhausted("the disk is full".into()),
        RaftError::TooLarge { .. } => ReplyErr::Invalid(error.to_string()),
        RaftError::Stopped => stopping(),
    }
}

/// The error for callers that wait when this node stops leading.
fn deposed(leader: Option<NodeId>) -> ReplyErr {
    ReplyErr::WrongLeader { leader, submitted: rules::calls::may_commit_after_deposal() }
}

/// The error for a caller whose command may be in the log of a node that stops.
fn stopping() -> ReplyErr {
    ReplyErr::NoAnswer { message: "the node is stopping".into(), submitted: true, cause: None }
}

/// The error for a call that gets no answer, and that is certain to have no effect.
fn not_submitted(message: impl Into<String>) -> ReplyErr {
    ReplyErr::NoAnswer { message: message.into(), submitted: false, cause: None }
}
