//! [`RsmHandle`], the generic shell of [`DynRsm`]. It is compiled for each state machine, so it only forwards.
//! Keep logic out of it: every user compiles it again after each edit.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;

use super::{
    ApplyContext, DynRsm, Frozen, NodeConfig, OpenError, RawStateMachine, RsmConfig, StateMachine, undecodable,
};
use crate::services::raft::Index;
use crate::services::rsm::{ReplyErr, SpaceReply, StateCheck, Ticket, VersionsReply};
use crate::{ApplyStream, FatalError, RaftHandle};

/// A state machine on the log of a [`RaftHandle`] node.
///
/// ```
/// use traitwire_raft::rsm::{RsmHandle, StateMachine};
/// use traitwire_raft::services::rsm::ReplyErr;
///
/// async fn run<M: StateMachine>(node: &RsmHandle<M>, command: &M::Command) -> Result<M::Reply, ReplyErr> {
///     // Without a request id, repeat a failed command only if `ReplyErr::may_be_submitted` is false.
///     node.submit(command, None).await
/// }
/// ```
pub struct RsmHandle<M> {
    inner: Arc<DynRsm>,
    /// The handle has the auto traits of a shared, locked `M`.
    machine: PhantomData<Arc<Mutex<M>>>,
}

impl<M> fmt::Debug for RsmHandle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RsmHandle").field("raft", &self.inner.raft().status()).finish_non_exhaustive()
    }
}

impl<M: RawStateMachine> RsmHandle<M> {
    /// Opens a data directory and starts a node with `machine`, which is in its initial state. Must be called within a
    /// tokio runtime. Other nodes can reach it once [`RaftHandle::server`] of [`RsmHandle::raft`] is served at its URL.
    ///
    /// If the binary has changed since the last start, this replays the log first, and blocks meanwhile. If the
    /// directory is damaged, it blocks for up to 10 s while it looks for a leader from which the node can fetch the
    /// data.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(config: &NodeConfig, machine: M) -> Result<Arc<Self>, OpenError> {
        let handle = Self::new(DynRsm::open(config, Box::new(machine))?);
        keep_while_running(handle.inner.raft().clone(), handle.clone());
        Ok(handle)
    }

    /// Runs `machine`, which is in its initial state, on the entries of `apply_stream`.
    ///
    /// # Panics
    /// If `machine` has tasks and no [worker](crate::replicated::Machine::with_tasks).
    pub fn start(raft: Arc<RaftHandle>, apply_stream: ApplyStream, machine: M, config: RsmConfig) -> Arc<Self> {
        Self::new(DynRsm::start(raft, apply_stream, Box::new(machine), config))
    }

    fn new(inner: Arc<DynRsm>) -> Arc<Self> {
        Arc::new(Self { inner, machine: PhantomData })
    }

    /// The node without the type of its state machine.
    pub(crate) fn as_dyn(&self) -> &Arc<DynRsm> {
        &self.inner
    }

    /// Begins a session for request ids. Its name is random, so that nobody can use the session of another client.
    ///
    /// # Errors
    /// As [`RsmHandle::submit`].
    pub async fn open_session(&self) -> Result<u64, ReplyErr> {
        self.inner.open_session().await
    }

    /// Like [`RsmHandle::submit`], with a command and a reply in JSON.
    ///
    /// # Errors
    /// See [`RsmHandle::submit`]. A command that [`RawStateMachine::check_command`] refuses is [`ReplyErr::Invalid`].
    pub async fn submit_raw(&self, command: &RawValue, request_id: Option<Ticket>) -> Result<Box<RawValue>, ReplyErr> {
        self.inner.submit_raw(command, request_id).await
    }

    /// Like [`RsmHandle::query`], with a query and an answer in JSON.
    ///
    /// # Errors
    /// See [`RsmHandle::query`]. A query that [`RawStateMachine::query_raw`] refuses is [`ReplyErr::Invalid`], and the
    /// error of the query itself is [`ReplyErr::Failed`].
    pub async fn query_raw(&self, query: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        self.inner.query_raw(query).await
    }

    /// Reads the state, which contains every command acknowledged before this call.
    ///
    /// # Errors
    /// If this node does not lead, or cannot confirm that in time.
    pub async fn read<T>(&self, look: impl FnOnce(&M) -> T) -> Result<T, ReplyErr> {
        self.read_at(|_, machine| look(machine)).await
    }

    /// Like [`RsmHandle::read`], with the revision and the time of the state.
    ///
    /// # Errors
    /// As [`RsmHandle::read`].
    pub async fn read_at<T>(&self, look: impl FnOnce(&ApplyContext, &M) -> T) -> Result<T, ReplyErr> {
        self.inner.read_at(|cx, machine| look(cx, machine.downcast())).await
    }

    /// The index up to which a node must have applied the log to see every command acknowledged before this call.
    ///
    /// # Errors
    /// As [`RsmHandle::read`].
    pub async fn read_index(&self) -> Result<Index, ReplyErr> {
        self.inner.read_index().await
    }

    /// Reads the state of this node, which may be behind. Returns `None` at once while the node restores a snapshot, or
    /// rebuilds its state after a panic.
    pub fn try_peek<T>(&self, look: impl FnOnce(&ApplyContext, &M) -> T) -> Option<T> {
        self.inner.try_peek(|cx, machine| look(cx, machine.downcast()))
    }

    /// Reads the state of this node, which may be behind. This blocks the thread while the node restores a snapshot.
    /// After a command has panicked, the state may contain a part of that command until the node has rebuilt it.
    /// [`RsmHandle::try_peek`] avoids both.
    pub fn peek<T>(&self, look: impl FnOnce(&M) -> T) -> T {
        self.peek_at(|_, machine| look(machine))
    }

    /// Like [`RsmHandle::peek`], with the revision and the time of the state.
    pub fn peek_at<T>(&self, look: impl FnOnce(&ApplyContext, &M) -> T) -> T {
        self.inner.peek_at(|cx, machine| look(cx, machine.downcast()))
    }

    /// Freezes the state once this node has applied the log up to `index`, see [`RsmHandle::read_index`].
    ///
    /// # Errors
    /// If the node does not catch up in time, or is stopping.
    pub async fn freeze(&self, index: Index, until: Instant) -> Result<Frozen, ReplyErr> {
        self.inner.freeze(index, until).await
    }

    /// The [log time](super::ApplyContext::entry_time) of a command that is submitted now. `None` if this node does not
    /// lead.
    pub fn log_time(&self) -> Option<Duration> {
        self.inner.log_time()
    }

    /// The Raft node.
    pub fn raft(&self) -> &Arc<RaftHandle> {
        self.inner.raft()
    }

    /// The index up to which this node has applied the log.
    pub fn applied_index(&self) -> Index {
        self.inner.applied_index()
    }

    /// The last comparison of this node's state with those of the others. `None` until there was one.
    pub fn state_check(&self) -> Option<StateCheck> {
        self.inner.state_check()
    }

    /// The versions that this node works by, and those that its binary can run.
    pub fn versions(&self) -> VersionsReply {
        self.inner.versions()
    }

    /// The size of the state and what limits it, as measured in the last second. Only a node that
    /// [`RsmHandle::open`] has started measures that.
    pub fn space(&self) -> SpaceReply {
        self.inner.space()
    }

    /// Keeps the cluster from raising its versions, or allows that again. See [`NodeConfig::hold_version`].
    pub fn hold_version(&self, holds: bool) {
        self.inner.hold_version(holds);
    }

    /// The version of a service in the log, as far as this node has applied that.
    #[doc(hidden)]
    pub fn version_of(&self, service: &str) -> u32 {
        self.inner.version_of(service)
    }

    /// The number of commands that wait here for their replies.
    pub fn waiting(&self) -> usize {
        self.inner.waiting()
    }

    /// Ends all waits, and stops the node. It saves a snapshot first if its next start would otherwise spend more time
    /// on the log than on loading one.
    pub async fn stop(&self) {
        self.inner.stop().await;
    }

    /// Waits until the node has stopped.
    ///
    /// # Errors
    /// If its disk has failed or its state has diverged.
    pub async fn join(&self) -> Result<(), FatalError> {
        self.inner.join().await
    }
}

impl<M: StateMachine> RsmHandle<M> {
    /// Runs a command on every node, and returns its reply once the command cannot be lost. With a request id it takes
    /// effect once, however often it is submitted.
    ///
    /// # Errors
    /// See [`ReplyErr`], which says whether the command may still take effect.
    pub async fn submit(&self, command: &M::Command, request_id: Option<Ticket>) -> Result<M::Reply, ReplyErr> {
        let command = to_raw_value(command).map_err(|error| ReplyErr::Invalid(error.to_string()))?;
        // Some values change on their way through JSON: a NaN becomes null. Such a command must not reach the log, so
        // `submit_raw` checks the JSON again.
        let reply = self.submit_raw(&command, request_id).await?;
        let is_submitted = true;
        serde_json::from_str(reply.get()).map_err(|error| undecodable(&error, is_submitted))
    }

    /// Answers a query from a state that contains every command acknowledged before this call.
    ///
    /// # Errors
    /// See [`RsmHandle::read`].
    pub async fn query(&self, query: M::Query) -> Result<M::Answer, ReplyErr> {
        self.read(|machine| machine.query(query)).await
    }
}

/// Keeps a handle alive until its node has stopped, so that a task with a `Weak` to it works for as long.
fn keep_while_running(raft: Arc<RaftHandle>, handle: Arc<dyn Send + Sync>) {
    tokio::spawn(async move {
        // It does not matter here why the node has stopped.
        let _ = raft.join().await;
        drop(handle);
    });
}
