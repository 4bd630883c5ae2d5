//! The ways in which a program adds commands to the log.

use tokio::sync::oneshot;

use crate::core::ProposalResult;
use crate::driver::Inbound;
use crate::services::raft::{Command, Index, Term};
use crate::{COMMAND_BYTES_MAX, RaftError, RaftHandle};

impl RaftHandle {
    /// Appends a command to the log and returns its index and term, or `None` on any `RaftError`, such as when this
    /// node does not lead. The command is committed once [`ApplyStream`] returns the entry at that index with that
    /// term. If that entry has another term, the command is lost.
    ///
    /// [`ApplyStream`]: crate::ApplyStream
    pub async fn submit(&self, command: Command) -> Option<(Index, Term)> {
        self.propose(vec![command]).await.ok()
    }

    /// Appends commands to the log at consecutive indices, and returns the index of the first one and their term. They
    /// are not committed yet: see [`RaftHandle::submit`].
    ///
    /// # Errors
    /// See [`RaftError`].
    pub async fn propose(&self, commands: Vec<Command>) -> Result<(Index, Term), RaftError> {
        let (answer, answered) = oneshot::channel();
        let callback = |proposed| {
            // The caller may have left.
            let _ = answer.send(proposed);
        };
        self.propose_then(commands, callback).await?;
        match answered.await.map_err(|_| RaftError::Stopped)? {
            ProposalResult::Accepted { first, term } => Ok((first, term)),
            ProposalResult::Refused(refusal) => Err(RaftError::Refused(refusal)),
        }
    }

    /// Proposes commands, and passes their place in the log or the refusal to a callback. A caller that only waits for
    /// the commit is then woken once, instead of twice as with [`RaftHandle::propose`].
    ///
    /// The callback runs before [`ApplyStream`] returns the entries. It must be quick, because it blocks the node. If
    /// the node stops first, the callback is dropped.
    ///
    /// ```
    /// use std::collections::BTreeMap;
    /// use std::sync::{Arc, Mutex};
    ///
    /// use tokio::sync::oneshot;
    /// use traitwire_raft_core::RaftHandle;
    /// use traitwire_raft_core::core::ProposalResult;
    /// use traitwire_raft_core::services::raft::{Command, Index, Term};
    ///
    /// /// The task that reads the `ApplyStream` notifies the waiter of each entry, and drops those of other terms.
    /// type Waiters = Arc<Mutex<BTreeMap<(Index, Term), oneshot::Sender<()>>>>;
    ///
    /// async fn is_applied(raft: &RaftHandle, waiters: Waiters, command: Command) -> bool {
    ///     let (waiter, applied) = oneshot::channel();
    ///     let register = move |proposed| {
    ///         if let ProposalResult::Accepted { first, term } = proposed {
    ///             waiters.lock().unwrap().insert((first, term), waiter);
    ///         }
    ///     };
    ///     raft.propose_then(vec![command], register).await.is_ok() && applied.await.is_ok()
    /// }
    /// ```
    ///
    /// # Errors
    /// [`RaftError::TooLarge`] or [`RaftError::Stopped`]. The callback receives refusals.
    ///
    /// [`ApplyStream`]: crate::ApplyStream
    pub async fn propose_then(
        &self,
        commands: Vec<Command>,
        callback: impl FnOnce(ProposalResult) + Send + 'static,
    ) -> Result<(), RaftError> {
        let callback = Box::new(callback);
        if let Some(bytes) = commands.iter().map(|command| command.bytes()).find(|bytes| *bytes > COMMAND_BYTES_MAX) {
            return Err(RaftError::TooLarge { bytes });
        }
        let is_sent = self.inbox.send(Inbound::Propose { commands, callback }).await;
        if is_sent { Ok(()) } else { Err(RaftError::Stopped) }
    }
}
