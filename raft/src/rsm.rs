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
//! - With a [`Ticket`] a command takes effect once, however often it is sent. The `sessions` are a part of the state.
//! - A snapshot replaces the log once that has grown. Commands continue meanwhile.
//! - From time to time the nodes compare their replies. A node whose replies differ from those of a majority stops,
//!   since it would answer wrongly; see `compare`.

mod apply;
mod calls;
mod config;
mod context;
mod entry;
mod error;
mod join;
mod large;
mod open;
mod state_machine;
mod waiters;

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use serde_json::value::to_raw_value;
use tokio::sync::watch;
use traitwire::CallContext;
use traitwire::sync::Mutex;

use self::apply::Applier;
use self::apply::applied::Applied;
pub(crate) use self::apply::sessions::REPLIES_MAX;
use self::apply::sessions::SessionNames;
use self::apply::state::{PanickedCommand, Replica};
use self::calls::commands::KnownCommands;
use self::context::LogClock;
use self::entry::Action;
pub(crate) use self::entry::runs_command;
use self::large::LargeAnswers;
use self::waiters::Waiters;
use crate::core::ClientRefusal;
use crate::rules;
use crate::services::raft::Index;
use crate::services::rsm::{ReplyErr, StateCheck, Ticket};
use crate::{ApplyStream, FatalError, RaftError, RaftHandle};

pub(crate) use apply::replay::{check_state, replay, skip_head};
pub use calls::freeze::Frozen;
pub use calls::limits::{WAIT_MAX, time_for};
pub(crate) use calls::limits::{deadline, deadline_within};
pub use config::{ConfigError, NodeConfig, RsmConfig};
pub use context::ApplyContext;
pub use error::OpenError;
pub use state_machine::{InvalidInput, RawStateMachine, Snapshot, StateMachine};

/// A state machine on the log of a [`RaftHandle`] node.
///
/// ```
/// use traitwire_raft::rsm::{RsmHandle, StateMachine};
/// use traitwire_raft::services::rsm::ReplyErr;
///
/// async fn run<M: StateMachine>(node: &RsmHandle<M>, command: &M::Command) -> Result<M::Reply, ReplyErr> {
///     // Without a ticket, repeat a failed command only if `ReplyErr::may_be_submitted` is false.
///     node.submit(command, None).await
/// }
/// ```
pub struct RsmHandle<M> {
    raft: Arc<RaftHandle>,
    replica: Arc<Mutex<Replica<M>>>,
    waiters: Waiters,
    sessions: SessionNames,
    session_key: (u64, u64),
    clock: LogClock,
    commands: KnownCommands,
    large: LargeAnswers,
    applied: Arc<Applied>,
    check: watch::Receiver<Option<StateCheck>>,
    ended: watch::Receiver<Option<Result<(), FatalError>>>,
}

impl<M> fmt::Debug for RsmHandle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RsmHandle").field("raft", &self.raft.status()).finish_non_exhaustive()
    }
}

impl<M: RawStateMachine> RsmHandle<M> {
    /// Runs `machine`, which is in its initial state, on the entries of `apply_stream`.
    pub fn start(raft: Arc<RaftHandle>, apply_stream: ApplyStream, machine: M, config: RsmConfig) -> Arc<Self> {
        Self::start_with(raft, apply_stream, Replica::new(machine, BTreeSet::new()), config)
    }

    fn start_with(
        raft: Arc<RaftHandle>,
        apply_stream: ApplyStream,
        replica: Replica<M>,
        config: RsmConfig,
    ) -> Arc<Self> {
        let sessions = replica.session_names();
        let (clock, commands) = (replica.clock.clone(), replica.commands.clone());
        let panicked = replica.panicked.clone();
        let replica = Arc::new(Mutex::new(replica));
        let waiters = Waiters::default();
        let applied = Arc::new(Applied::default());
        let (check_in, check) = watch::channel(None);
        let (ended_in, ended) = watch::channel(None);
        raft.check_snapshots(Replica::<M>::check);
        let applier = Applier::new(raft.clone(), replica.clone(), waiters.clone(), applied.clone(), check_in, config);
        let applying = tokio::spawn(applier.run(apply_stream));
        let (waiting, node) = (waiters.clone(), raft.clone());
        tokio::spawn(async move {
            let result = match applying.await {
                Ok(result) => result,
                Err(error) if error.is_panic() => {
                    waiting.close(&stopping());
                    node.stop().await;
                    Err(match panicked.get().cloned() {
                        Some(PanickedCommand { index, command }) => FatalError::CommandPanicked { index, command },
                        None => FatalError::MachinePanicked,
                    })
                }
                // The runtime is shutting down.
                Err(_) => return,
            };
            if let Err(error) = &result {
                tracing::error!("the state machine has ended: {error}");
            }
            ended_in.send_replace(Some(result));
        });
        let session_key = (fastrand::u64(..), fastrand::u64(..));
        let large = LargeAnswers::default();
        Arc::new(Self { raft, replica, waiters, sessions, session_key, clock, commands, large, applied, check, ended })
    }

    /// Begins a session for tickets. Its name is random, so that nobody can use the session of another client.
    ///
    /// # Errors
    /// As [`RsmHandle::submit`].
    pub async fn open_session(&self) -> Result<u64, ReplyErr> {
        let context = CallContext::current();
        let client = context.as_ref().and_then(|context| context.headers.get(&traitwire::CLIENT_ID));
        let owner = client.map_or(0, |client| hash_of(client.as_bytes()) >> 32);
        // The next ids of `fastrand` can be computed from earlier ones. A keyed hash of them cannot.
        let name = hash_of((self.session_key, fastrand::u64(..)));
        let reply = self.act(name, Some(owner), Action::OpenSession).await?;
        reply.get().parse().map_err(|_| ReplyErr::NoAnswer {
            message: "the reply is not the name of a session".into(),
            submitted: true,
            cause: None,
        })
    }

    /// The time of the log for a command that is submitted now. `None` if this node does not lead.
    pub fn log_time(&self) -> Option<Duration> {
        let (term, leads) = self.raft.get_state();
        leads.then(|| Duration::from_millis(self.clock.stamp(term)))
    }

    /// The Raft node.
    pub fn raft(&self) -> &Arc<RaftHandle> {
        &self.raft
    }

    /// The index up to which this node has applied the log.
    pub fn applied_index(&self) -> Index {
        self.applied.index()
    }

    /// The last comparison of this node's state with those of the others. `None` until there was one.
    pub fn state_check(&self) -> Option<StateCheck> {
        *self.check.borrow()
    }

    /// The number of commands that wait here for their replies.
    pub fn waiting(&self) -> usize {
        self.waiters.len()
    }

    /// Ends all waits, and stops the node.
    pub async fn stop(&self) {
        self.waiters.close(&stopping());
        self.raft.stop().await;
    }

    /// Waits until the node has ended.
    ///
    /// # Errors
    /// If its disk has failed or its state has diverged.
    pub async fn join(&self) -> Result<(), FatalError> {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(result) => result.clone().unwrap_or(Ok(())),
            // The task has ended without a result: it has panicked, or the runtime has stopped.
            Err(_) => Err(FatalError::MachinePanicked),
        }
    }
}

impl<M: StateMachine> RsmHandle<M> {
    /// Runs a command on every node, and returns its reply once the command cannot be lost. With a ticket it takes
    /// effect once, however often it is submitted.
    ///
    /// # Errors
    /// See [`ReplyErr`], which says whether the command may still take effect.
    pub async fn submit(&self, command: &M::Command, ticket: Option<Ticket>) -> Result<M::Reply, ReplyErr> {
        let command = to_raw_value(command).map_err(|error| ReplyErr::Invalid(error.to_string()))?;
        // Some values change on their way through JSON: a NaN becomes null. Such a command must not reach the log.
        let reply = self.submit_raw(&command, ticket).await?;
        serde_json::from_str(reply.get()).map_err(|error| undecodable(&error, true))
    }

    /// Answers a query from a state that contains every command acknowledged before this call.
    ///
    /// # Errors
    /// See [`RsmHandle::read`].
    pub async fn query(&self, query: M::Query) -> Result<M::Answer, ReplyErr> {
        self.read(|machine| machine.query(query)).await
    }
}

impl From<InvalidInput> for ReplyErr {
    fn from(InvalidInput(message): InvalidInput) -> Self {
        Self::Invalid(message)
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
    if rules::entry_ids_are_unique() { fastrand::u64(..) } else { fastrand::u64(..4) }
}

/// A hash that is keyed if the value begins with a key. It is the same in every run, so that a simulated run can be
/// repeated.
fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn locked<M>(replica: &Mutex<Replica<M>>) -> MutexGuard<'_, Replica<M>> {
    // Only a panic of the state machine can poison the lock. The applier has then ended, and the node with it.
    replica.lock()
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
    ReplyErr::WrongLeader { leader, submitted: rules::deposed_leader_is_uncertain() }
}

fn stopping() -> ReplyErr {
    ReplyErr::NoAnswer { message: "the node is stopping".into(), submitted: true, cause: None }
}
