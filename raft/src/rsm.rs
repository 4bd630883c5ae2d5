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

mod apply;
mod calls;
mod checks;
mod config;
pub(crate) mod effects;
mod error;
mod handle;
pub(crate) mod idempotency;
mod join;
mod large;
mod leader;
mod log;
pub(crate) mod machine;
mod open;
mod repair;
mod snapshots;
mod space;
mod state;
mod status;
mod waiters;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use traitwire::CallContext;

use self::apply::replay::open_rows;
use self::apply::transfers::Transfers;
use self::apply::{Applier, Start, StopRequest};
use self::large::LargeAnswers;
use self::leader::LeaderTasks;
use self::log::calendar::system_ms;
use self::log::clock::LogClock;
use self::log::decision::Decision;
use self::log::entry::Action;
pub(crate) use self::log::entry::runs_command;
use self::log::known_commands::KnownCommands;
use self::state::AppliedState;
use self::state::lock::StateLock;
use self::state::sessions::SessionNames;
use self::status::Progress;
use self::waiters::Waiters;
use crate::bugs::RsmBug;
use crate::core::ClientRefusal;
use crate::services::raft::Index;
use crate::services::rsm::{ReplyErr, SpaceReply, StateCheck, VersionsReply};
use crate::{ApplyStream, Caller, FatalError, RaftError, RaftHandle};

#[cfg(feature = "bugs")]
#[doc(hidden)]
pub use self::repair::rejoin::start_over;
#[cfg(feature = "cli")]
pub(crate) use apply::replay::read_tables_header;
pub(crate) use apply::replay::{inspect_state, replay};
pub use calls::freeze::Frozen;
pub use calls::limits::WAIT_MAX;
pub(crate) use calls::limits::{deadline, deadline_within};
pub(crate) use calls::submit::Submission;
pub use config::{ConfigError, NodeConfig, RsmConfig};
pub use effects::{EVENT_BYTES_MAX, TIMERS_MAX};
#[doc(hidden)]
pub use effects::{EventLog, events_gone};
pub use error::OpenError;
pub use handle::RsmHandle;
pub use machine::context::ApplyContext;
#[doc(hidden)]
pub use machine::context::Effect;
pub use machine::digest::Digest;
#[doc(hidden)]
pub use machine::hints;
#[doc(hidden)]
pub use machine::parts::{PartType, Tree};
pub use machine::snapshot::Snapshot;
pub use machine::state_machine::{RawStateMachine, StateMachine};
pub use machine::supported::program_versions;
pub use machine::version::MACHINERY;
pub(crate) use space::memory::memory_limit;
pub(crate) use state::dyn_machine::{DynMachine, MachineType, Use};
pub(crate) use state::parts::Parts;
pub(crate) use state::run::silence_tracing;

pub use crate::services::rsm::input::{InvalidInput, time_for};

/// How long a node that stops waits for its last snapshot.
const STOP_WAIT_MAX: Duration = Duration::from_secs(7);

/// An [`RsmHandle`] without the type of its state machine. The rest of the node works with this, and is compiled once.
/// Methods that both have are documented there.
pub(crate) struct DynRsm {
    machine_type: &'static MachineType,
    raft: Arc<RaftHandle>,
    replica: Arc<StateLock<AppliedState>>,
    waiters: Waiters,
    sessions: SessionNames,
    session_key: (u64, u64),
    clock: LogClock,
    commands: KnownCommands,
    large: LargeAnswers,
    progress: Arc<Progress>,
    lead: Arc<LeaderTasks>,
    stops: mpsc::Sender<StopRequest>,
    ended: watch::Receiver<Option<Result<(), FatalError>>>,
}

impl DynRsm {
    pub(crate) fn start(
        raft: Arc<RaftHandle>,
        apply_stream: ApplyStream,
        machine: Box<dyn DynMachine>,
        config: RsmConfig,
    ) -> Arc<Self> {
        let (rows, _fails_again_in_the_restore) = open_rows(&raft.snapshot_access().snapshots, None);
        let start = Start::new(AppliedState::new(machine, BTreeSet::new(), rows), raft.newest_snapshot().is_some());
        Self::start_with(raft, apply_stream, start, config)
    }

    fn start_with(raft: Arc<RaftHandle>, apply_stream: ApplyStream, start: Start, config: RsmConfig) -> Arc<Self> {
        let sessions = start.replica.session_names();
        let (clock, commands) = (start.replica.clock.clone(), start.replica.commands.clone());
        let waiters = Waiters::default();
        let (ended_in, ended) = watch::channel(None);
        let (stops, stop_requests) = mpsc::channel(1);
        let machine_type = start.replica.machine.machine_type();
        raft.check_snapshots(|snapshot| machine_type.check_for(Use::Receive, snapshot).map(drop));
        let applier = Applier::new(raft.clone(), start, waiters.clone(), config);
        let (replica, progress) = (applier.replica.clone(), applier.progress.clone());
        let access = raft.snapshot_access();
        access.sender.get_or_init(|| Box::new(Transfers::new(access.snapshots.clone(), progress.tables.store.clone())));
        let reporting = progress.clone();
        raft.report_with(move || reporting.report());
        let applying = tokio::spawn(applier.run(apply_stream, stop_requests));
        let lead = Arc::new(LeaderTasks::new(raft.clone(), progress.clone(), clock.clone(), replica.clone()));
        let leading = tokio::spawn(lead.clone().run());
        let (waiting, node) = (waiters.clone(), raft.clone());
        tokio::spawn(async move {
            let result = match applying.await {
                Ok(result) => result,
                Err(error) if error.is_panic() => {
                    waiting.close(&stopping());
                    node.stop().await;
                    Err(FatalError::MachinePanicked)
                }
                // The runtime is shutting down.
                Err(_) => return,
            };
            leading.abort();
            if let Err(error) = &result {
                tracing::error!("the state machine has stopped: {error}");
            }
            ended_in.send_replace(Some(result));
        });
        let session_key = (fastrand::u64(..), fastrand::u64(..));
        let large = LargeAnswers::default();
        Arc::new(Self {
            machine_type,
            raft,
            replica,
            waiters,
            sessions,
            session_key,
            clock,
            commands,
            large,
            progress,
            lead,
            stops,
            ended,
        })
    }

    pub(crate) async fn open_session(&self) -> Result<u64, ReplyErr> {
        let context = CallContext::current();
        let client = context.as_ref().and_then(|context| context.headers.get(&traitwire::CLIENT_ID));
        // A known caller cannot pose as many, to end the sessions of others.
        let caller = Caller::current(self.raft.cluster()).map(|caller| hash_of(caller.to_string()));
        let owner = caller.or(client.map(|client| hash_of(client.as_bytes()))).map_or(0, |hash| hash >> 32);
        // The next ids of `fastrand` can be computed from earlier ones. A keyed hash of them cannot.
        let name = hash_of((self.session_key, fastrand::u64(..)));
        let reply = self.act(name, Some(owner), Action::OpenSession).await?;
        reply.get().parse().map_err(|_| ReplyErr::NoAnswer {
            message: "the reply is not the name of a session".into(),
            submitted: true,
            cause: None,
        })
    }

    pub(crate) fn log_time(&self) -> Option<Duration> {
        let (term, leads) = self.raft.get_state();
        leads.then(|| Duration::from_millis(self.clock.stamp(term)))
    }

    /// How long it is until the first timer, by the time of the last entry or by the clock of a leader.
    pub(crate) fn next_timer_in(&self) -> Option<Duration> {
        let now = self.log_time().unwrap_or(Duration::from_millis(self.clock.applied_ms()));
        let due_ms = *self.effects().next_due_ms().borrow();
        due_ms.map(|due_ms| Duration::from_millis(due_ms).saturating_sub(now))
    }

    pub(crate) async fn retry_timers(&self) -> Result<(), ReplyErr> {
        self.lead.decide_on_request(Decision::RetryTimers).await
    }

    pub(crate) async fn reset_date(&self) -> Result<(), ReplyErr> {
        self.lead.decide_on_request(Decision::ResetDate { wall: system_ms().unwrap_or(0) }).await
    }

    /// How far the date that commands see is ahead of the leader's clock.
    pub(crate) fn date_ahead(&self) -> Duration {
        Duration::from_millis(self.progress.calendar.ahead_ms(self.clock.applied_ms()))
    }

    pub(crate) fn machine_type(&self) -> &'static MachineType {
        self.machine_type
    }

    pub(crate) fn raft(&self) -> &Arc<RaftHandle> {
        &self.raft
    }

    pub(crate) fn applied_index(&self) -> Index {
        self.progress.applied.index()
    }

    pub(crate) fn state_check(&self) -> Option<StateCheck> {
        self.progress.view.lock().check
    }

    pub(crate) fn versions(&self) -> VersionsReply {
        self.progress.versions()
    }

    pub(crate) fn space(&self) -> SpaceReply {
        self.progress.budget.measured().space.clone()
    }

    pub(crate) fn hold_version(&self, holds: bool) {
        self.progress.holds_version.store(holds, Ordering::Relaxed);
    }

    pub(crate) fn runs_timers_of(&self, service: &str, version: u32) -> bool {
        self.progress.has_effects() && self.progress.view().versions.get(service) >= version
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiters.len()
    }

    /// The timers and the events of the state.
    pub(crate) fn effects(&self) -> &effects::Effects {
        &self.progress.effects
    }

    /// Hands the leadership over, if this node has it.
    pub(crate) async fn hand_over(&self) {
        self.lead.hand_over().await;
    }

    pub(crate) async fn stop(&self) {
        self.waiters.close(&stopping());
        let (request, prepared) = oneshot::channel();
        // The request is dropped once it is done, and also if the task has ended.
        let prepare = async { self.stops.send(request).await.is_ok() && prepared.await.is_ok() };
        if !self.progress.is_rebuilding() && tokio::time::timeout(STOP_WAIT_MAX, prepare).await.is_err() {
            tracing::warn!("stops without a snapshot, which was not saved in {STOP_WAIT_MAX:?}");
        }
        // First, because the directory is free for another node after that.
        let rows = self.progress.tables.store.clone();
        let _shutting_down = self.raft.with_disk(move || rows.close()).await;
        self.raft.stop().await;
    }

    pub(crate) async fn join(&self) -> Result<(), FatalError> {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(result) => result.clone().unwrap_or(Ok(())),
            // The task has ended without a result: it has panicked, or the runtime has stopped.
            Err(_) => Err(FatalError::MachinePanicked),
        }
    }
}

pub(crate) fn undecodable(error: &serde_json::Error, submitted: bool) -> ReplyErr {
    ReplyErr::NoAnswer {
        message: format!("the state machine's answer cannot be read: {error}"),
        submitted,
        cause: None,
    }
}

fn entry_id() -> u64 {
    // The ids of entries are drawn from all 64 bits. A reply finds its caller by that id.
    if !RsmBug::IdsCollide.is_seeded() { fastrand::u64(..) } else { fastrand::u64(..4) }
}

/// A hash that is keyed if the value begins with a key. It is the same in every run, so that a simulated run can be
/// repeated.
fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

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

fn deposed(leader: Option<crate::services::raft::NodeId>) -> ReplyErr {
    // A deposed leader admits that waiting commands may take effect. The next leader may commit them.
    ReplyErr::WrongLeader { leader, submitted: !RsmBug::DeposedMeansNever.is_seeded() }
}

fn stopping() -> ReplyErr {
    ReplyErr::NoAnswer { message: "the node is stopping".into(), submitted: true, cause: None }
}
