//! The calls to the other nodes. Each node has its own, so that one that hangs does not delay the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use traitwire::log::{Excerpt, LogThrottle};
use traitwire::{Code, RpcError};

use super::Inbound;
use crate::KnownMembership;
use crate::core::{Reply, Request, Sent};
use crate::outbound::PeerTransport;
use crate::services::raft::{Index, InstallSnapshotArgs, NodeId, SnapshotProgress};
use crate::shared::contacts::Contacts;
use crate::storage::{SnapshotAccess, StorageError};

/// The greatest number of calls in flight to one node.
const CALLS_MAX: usize = 64;

/// The interval between warnings about a distant node.
const FAR_LOGGED_EVERY: Duration = Duration::from_secs(60);

/// A round trip that takes more than this fraction of the election timeout (one fifth) causes a warning.
const FAR_PART: u32 = 5;

/// How long a node that cannot restore a snapshot waits for the next one.
const REFUSED_SNAPSHOT_PAUSE: Duration = Duration::from_secs(1);

/// All other nodes.
pub(super) struct Peers {
    transport: Arc<dyn PeerTransport>,
    snapshots: SnapshotAccess,
    inbox: mpsc::WeakSender<Inbound>,
    peers: BTreeMap<NodeId, Peer>,
    contacts: Arc<Contacts>,
}

/// One other node.
struct Peer {
    /// One permit for each call in flight.
    calls: Arc<Semaphore>,
    /// Limits the warnings that the node is far away.
    far: LogThrottle,
}

/// The limits of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The longest wait for the reply.
    pub(super) time: Duration,
    /// The greatest size of a piece of a snapshot.
    pub(super) piece_bytes: usize,
}

/// Why a request has no reply.
enum RequestError {
    Failed(RpcError),
    /// The snapshot that should have been sent was replaced by a newer one, should be, or is withheld.
    SnapshotGone,
    /// This node cannot read the snapshot.
    Unreadable(StorageError),
}

impl From<RpcError> for RequestError {
    fn from(error: RpcError) -> Self {
        Self::Failed(error)
    }
}

impl Peers {
    pub(super) fn new(
        transport: Arc<dyn PeerTransport>,
        snapshots: SnapshotAccess,
        inbox: mpsc::WeakSender<Inbound>,
        contacts: Arc<Contacts>,
    ) -> Self {
        Self { transport, snapshots, inbox, peers: BTreeMap::new(), contacts }
    }

    /// Follows the membership, and returns the nodes that have left it. Must be called before messages to new members
    /// are sent.
    pub(super) fn follow(&mut self, nodes: &[NodeId], known: &KnownMembership) -> Vec<NodeId> {
        let peer = || Peer { calls: Arc::new(Semaphore::new(CALLS_MAX)), far: LogThrottle::new(FAR_LOGGED_EVERY) };
        let left = self.peers.extract_if(.., |node, _| !nodes.contains(node)).map(|(node, _)| node).collect();
        for node in nodes {
            self.peers.entry(*node).or_insert_with(peer);
        }
        self.contacts.set_nodes(nodes);
        self.transport.follow(known);
        left
    }

    /// Whether a node is another member.
    pub(super) fn has(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    /// Sends a request in a new task. The result arrives in the inbox. Fails at once if the node is not a peer, or too
    /// many calls to it are in flight. The error identifies the request for `Input::Failed`.
    pub(super) fn send(&self, to: NodeId, request: Request, bounds: Bounds) -> Result<(), Sent> {
        let sent = request.sent();
        let Some(peer) = self.peers.get(&to) else { return Err(sent) };
        let Ok(permit) = peer.calls.clone().try_acquire_owned() else { return Err(sent) };
        let transport = self.transport.clone();
        let snapshots = self.snapshots.clone();
        let inbox = self.inbox.clone();
        let contacts = self.contacts.clone();
        // Only small requests measure the round trip. The time for entries and pieces of snapshots depends on their
        // length and on the other node's disk.
        let timed_since = if request.is_bulk() { None } else { Some(Instant::now()) };
        let snapshot_index = if let Request::Snapshot(args) = &request { Some(args.snapshot.last_index) } else { None };
        tokio::spawn(async move {
            let call = async {
                let request = fill_snapshot_piece(to, request, snapshots, bounds.piece_bytes).await?;
                Ok(transport.send(to, request).await?)
            };
            let outcome = match tokio::time::timeout(bounds.time, call).await {
                Ok(outcome) => outcome,
                Err(_) => Err(RpcError::deadline_exceeded("no answer in time").into()),
            };
            drop(permit);
            // Records whether the node answers.
            match &outcome {
                Ok(reply) => contacts.note(to, Ok(reply)),
                Err(RequestError::Failed(error)) => contacts.note::<Reply>(to, Err(error)),
                // Nothing was sent.
                Err(RequestError::SnapshotGone | RequestError::Unreadable(_)) => {}
            }
            log_snapshot_sent(to, &outcome);
            // A node answers `invalid_argument` to a snapshot that it cannot restore. A newer one must replace it.
            let outcome = match (outcome, snapshot_index) {
                (Err(RequestError::Failed(error)), Some(index)) if error.code() == Code::InvalidArgument => {
                    pause_after_refusal(to, index, &error, &contacts).await;
                    Err(RequestError::SnapshotGone)
                }
                (outcome, _) => outcome,
            };
            // The driver may have stopped.
            if let Some(inbox) = inbox.upgrade() {
                let _ = inbox.send(inbound(to, sent, outcome, timed_since)).await;
            }
        });
        Ok(())
    }

    /// Lets go of the snapshots that were kept for sending.
    pub(super) fn release_snapshots(&self) {
        self.snapshots.snapshots.release();
        if let Some(sender) = self.snapshots.sender.get() {
            sender.release();
        }
    }

    /// Warns about a node whose round trip makes elections take longer than configured.
    pub(super) fn note_round_trip(&self, to: NodeId, round_trip: Duration, election_timeout: Duration) {
        if FAR_PART * round_trip > election_timeout
            && let Some(peer) = self.peers.get(&to)
            && peer.far.permit().is_some()
        {
            let round_trip_ms = round_trip.as_millis();
            let timeout_ms = election_timeout.as_millis();
            tracing::warn!(
                peer = to,
                "a round trip to node {to} takes {round_trip_ms} ms, more than a fifth of the election timeout \
                 of {timeout_ms} ms: elections wait longer; see `--election-timeout`"
            );
        }
    }
}

/// Notes that a node cannot restore a snapshot, and then sleeps, because sending it again at once would not help.
async fn pause_after_refusal(to: NodeId, index: Index, error: &RpcError, contacts: &Contacts) {
    static REFUSED: LogThrottle = LogThrottle::new(Duration::from_secs(60));
    contacts.note_refused_snapshot(index);
    if let Some(suppressed) = REFUSED.permit() {
        tracing::warn!(peer = to, index, suppressed, "node {to} refuses the snapshot: {}", Excerpt(error.message()));
    }
    tokio::time::sleep(REFUSED_SNAPSHOT_PAUSE).await;
}

/// Logs that another node has received a complete snapshot.
fn log_snapshot_sent(to: NodeId, outcome: &Result<Reply, RequestError>) {
    static SENT: LogThrottle = LogThrottle::new(Duration::from_secs(1));
    if let Ok(Reply::Snapshot(reply)) = outcome
        && reply.progress == SnapshotProgress::Installed
        && let Some(suppressed) = SENT.permit()
    {
        tracing::info!(peer = to, index = reply.last_index, suppressed, "snapshot sent");
    }
}

fn log_withheld(to: NodeId) {
    static WITHHELD: LogThrottle = LogThrottle::new(Duration::from_secs(60));
    if let Some(suppressed) = WITHHELD.permit() {
        tracing::warn!(peer = to, suppressed, "the data of this node differs: node {to} must wait for another leader");
    }
}

/// The message that tells the driver how a request has ended. `since` is when it was sent, if it measures a round trip.
fn inbound(peer: NodeId, sent: Sent, outcome: Result<Reply, RequestError>, since: Option<Instant>) -> Inbound {
    match outcome {
        Ok(reply) => Inbound::Reply { from: peer, reply, round_trip: since.map(|since| since.elapsed()) },
        Err(RequestError::SnapshotGone) => Inbound::SnapshotGone { to: peer, sent },
        Err(RequestError::Unreadable(error)) => Inbound::SnapshotUnreadable { to: peer, sent, error },
        Err(RequestError::Failed(error)) => {
            tracing::debug!(to = peer, ?sent, "no answer: {error}");
            Inbound::Failed { to: peer, sent }
        }
    }
}

/// Reads the bytes of a piece of a snapshot into its request, because the core names only the offset. Other requests
/// pass unchanged.
async fn fill_snapshot_piece(
    to: NodeId,
    request: Request,
    snapshots: SnapshotAccess,
    piece_bytes: usize,
) -> Result<Request, RequestError> {
    let Request::Snapshot(args) = request else { return Ok(request) };
    if snapshots.is_withheld(&args.snapshot) {
        log_withheld(to);
        return Err(RequestError::SnapshotGone);
    }
    let snapshot = args.snapshot.clone();
    let offset = args.offset;
    let sender = snapshots.sender.clone();
    // A `sender` is set if the snapshot's files are not the whole state. It then reads the pieces in their place.
    let read = snapshots.run(move |files| match sender.get() {
        Some(sender) => sender.read(to, &snapshot, offset, piece_bytes),
        None => files.read(&snapshot, offset, piece_bytes),
    });
    // From the outside in: the task may not finish, the read may fail, and the snapshot may be gone.
    let piece = read.await.map_err(|_| RpcError::internal("reading the snapshot was interrupted"))?;
    let piece = piece.map_err(RequestError::Unreadable)?;
    let (data, last) = piece.ok_or(RequestError::SnapshotGone)?;
    Ok(Request::Snapshot(InstallSnapshotArgs { data, last, ..args }))
}
