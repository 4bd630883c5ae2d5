//! The inbox of the driver, and the messages in it.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use traitwire::{RpcError, RpcResult};

use crate::core::{ChangeResult, Core, EntrySpan, MembershipChange, ProposalResult, ReadResult, Reply, Request, Sent};
use crate::services::raft::{Command, Entry, Index, Membership, NodeId, SnapshotMeta, StallArgs};
use crate::shared::batched_oneshot::Answer;
use crate::storage::StorageError;

/// The greatest number of messages that wait for the driver.
const INBOX_MAX: usize = 4_096;

/// The longest wait for an answer to another node, which gives up much earlier.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Receives the result of a proposal.
pub(crate) type ProposalCallback = Box<dyn FnOnce(ProposalResult) + Send>;

/// The receiver of entries that are loaded from the disk.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Consumer {
    StateMachine,
    Node(NodeId),
}

/// A message to the driver.
pub(crate) enum Inbound {
    /// A request of another node.
    Request { from: NodeId, request: Request, answer: oneshot::Sender<Reply> },
    /// The reply of another node. `round_trip` is absent if the request carried entries or a piece of a snapshot.
    Reply { from: NodeId, reply: Reply, round_trip: Option<Duration> },
    /// Another node does not get to run.
    Stalled { from: NodeId, args: StallArgs },
    /// A request to another node has failed.
    Failed { to: NodeId, sent: Sent },
    /// The snapshot of which a piece should have been sent no longer exists.
    SnapshotGone { to: NodeId, sent: Sent },
    /// The disk cannot read the snapshot of which a piece should have been sent.
    SnapshotUnreadable { to: NodeId, sent: Sent, error: StorageError },
    /// Evicted entries were read from the disk.
    Loaded { consumer: Consumer, span: EntrySpan, entries: Result<Vec<Entry>, StorageError> },
    /// A caller proposes commands. The driver reports the outcome directly, which saves a wake-up.
    Propose { commands: Vec<Command>, callback: ProposalCallback },
    /// A caller wants to read.
    Read { answer: Answer<ReadResult> },
    /// A snapshot is on the disk. Entries up to `obsolete` must not stay in the log for nodes that are behind.
    SnapshotSaved { snapshot: SnapshotMeta, obsolete: Index, kept_log_bytes: usize, slowest_reader: Option<Index> },
    /// The received part of a snapshot has been removed from the disk.
    SnapshotGivenUp,
    /// A caller wants to hand over the leadership. It is notified once this node does not lead.
    Transfer { to: Option<NodeId>, handed_over: oneshot::Sender<()> },
    /// A caller changes the membership.
    Change { change: MembershipChange, answer: oneshot::Sender<ChangeResult> },
    /// Bootstraps a cluster. The answer says whether the log was empty, as it must be.
    Bootstrap { membership: Membership, answer: oneshot::Sender<bool> },
    /// Runs a function on the core.
    Inspect(Box<dyn FnOnce(&Core) + Send>),
    /// Stops the node after all earlier messages.
    Stop,
}

impl Inbound {
    /// Whether this is the outcome of sending a piece of a snapshot.
    pub(super) fn ends_a_piece(&self) -> bool {
        matches!(
            self,
            Self::Reply { reply: Reply::Snapshot(_), .. }
                | Self::Failed { sent: Sent::Snapshot(..), .. }
                | Self::SnapshotGone { .. }
                | Self::SnapshotUnreadable { .. }
        )
    }
}

/// The sending side of a driver's inbox.
#[derive(Clone)]
pub(crate) struct Inbox {
    messages: mpsc::Sender<Inbound>,
    /// The proposals and reads of other threads. The driver decides when they wake it.
    remote_calls: mpsc::Sender<Inbound>,
    /// Where the driver runs.
    pub(crate) runtime: Handle,
}

/// The driver's side of an inbox.
pub(crate) struct Receivers {
    pub(super) messages: mpsc::Receiver<Inbound>,
    pub(super) remote_calls: mpsc::Receiver<Inbound>,
    /// For the results of the driver's own requests.
    pub(super) own: mpsc::WeakSender<Inbound>,
}

impl Inbox {
    /// Creates an inbox for a driver on the current runtime. The node stops when the last inbox is dropped.
    pub(crate) fn new() -> (Self, Receivers) {
        let (messages, message_receiver) = mpsc::channel(INBOX_MAX);
        let (remote_calls, call_receiver) = mpsc::channel(INBOX_MAX);
        let receivers =
            Receivers { own: messages.downgrade(), messages: message_receiver, remote_calls: call_receiver };
        (Self { messages, remote_calls, runtime: Handle::current() }, receivers)
    }

    /// Passes the request of another node to the driver and waits for the reply. Fails with `unavailable` if the inbox
    /// is full, the node stops, or `ANSWER_TIMEOUT` passes.
    pub(crate) async fn ask(&self, from: NodeId, request: Request) -> RpcResult<Reply> {
        let (answer, answered) = oneshot::channel();
        self.offer(Inbound::Request { from, request, answer })?;
        match tokio::time::timeout(ANSWER_TIMEOUT, answered).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(_)) => Err(RpcError::unavailable("this node is stopping")),
            Err(_) => Err(RpcError::unavailable("this node's disk does not answer")),
        }
    }

    /// Passes the message of another node to the driver. A full inbox refuses at once: the other node knows better when
    /// to try again.
    pub(crate) fn offer(&self, message: Inbound) -> RpcResult<()> {
        let full_or_ended = |_| RpcError::unavailable("this node cannot accept messages now").not_executed();
        self.messages.try_send(message).map_err(full_or_ended)
    }

    /// Sends a message, and waits only if the inbox is full. Returns false if the node has stopped.
    ///
    /// This is not an `async fn`, whose future would have room for several copies of the message and so enlarge the
    /// future of every proposal and read. Only a full inbox needs that room, and then it is allocated.
    pub(crate) fn send(&self, message: Inbound) -> impl Future<Output = bool> {
        let is_call = matches!(message, Inbound::Propose { .. } | Inbound::Read { .. });
        // Calls from another runtime have their own queue, so that they need not wake the driver one by one.
        let is_remote = is_call && Handle::try_current().is_ok_and(|runtime| runtime.id() != self.runtime.id());
        let queue = if is_remote { &self.remote_calls } else { &self.messages };
        // If the queue is full or closed, the error is a boxed future that waits for room.
        let sent = queue.try_send(message).map_err(|refused| Box::pin(queue.send(refused.into_inner())));
        async move {
            match sent {
                Ok(()) => true,
                Err(waiting) => waiting.await.is_ok(),
            }
        }
    }

    /// Sends a message and waits for its answer. Returns `None` if the node has stopped.
    pub(crate) async fn request<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Inbound) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        // A message that is not sent is dropped, which ends the wait for its answer.
        self.send(question(answer)).await;
        answered.await.ok()
    }
}
