//! The handle of a node, with which the rest of a program uses it.

mod machine;
mod propose;
pub(crate) mod snapshot_reader;

use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinError;
use tokio::time::Instant;

use crate::core::{ChangeResult, Committed, Core, EntrySpan, MembershipChange, RaftConfig, RaftRole, ReadResult, Time};
use crate::driver::{APPLY_BATCHES_MAX, DiskWatch, Driver, Inbound, Inbox, Parts, Status};
use crate::error::{ChangeError, FatalError, RaftError};
use crate::inbound::{OwnedCheck, RaftService, Reporter, ServiceParts};
use crate::outbound::PeerTransport;
use crate::services::raft::{Command, Entry, Index, Membership, NodeId, Payload, RaftServer, Term};
use crate::shared::batched_oneshot::Answer;
use crate::shared::contacts::Contacts;
use crate::shared::loading::Loading;
use crate::shared::log_readers::LogReaders;
use crate::shared::membership::KnownMembership;
use crate::shared::metrics::RaftMetrics;
use crate::shared::problems::Problems;
use crate::shared::profile::Profile;
use crate::storage::{EntryAccess, Opened, SnapshotAccess};

/// The longest time in which a leader hands over the leadership.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// One node of a cluster. It runs in its own task until [`RaftHandle::stop`] is called, or until this handle and the
/// [`ApplyStream`] are dropped.
///
/// ```
/// use traitwire_raft_core::services::raft::Command;
/// use traitwire_raft_core::{RaftError, RaftHandle};
///
/// async fn append(raft: &RaftHandle, command: Command) -> Result<(), RaftError> {
///     // Only the leader accepts commands. The `ApplyStream` delivers them once they are committed.
///     let (index, term) = raft.propose(vec![command]).await?;
///     println!("proposed entry {index} in term {term}");
///     Ok(())
/// }
/// ```
pub struct RaftHandle {
    pub(crate) inbox: Inbox,
    pub(crate) status: watch::Receiver<Status>,
    /// The result of the driver. `None` while it runs.
    ended: watch::Receiver<Option<Result<(), FatalError>>>,
    /// The reason if the node stops by itself.
    end_reason: Arc<OnceLock<FatalError>>,
    pub(crate) snapshots: SnapshotAccess,
    #[doc(hidden)]
    pub entries: EntryAccess,
    pub(crate) snapshot_check: Arc<OwnedCheck>,
    #[doc(hidden)]
    pub loading: Loading,
    #[doc(hidden)]
    pub log_readers: LogReaders,
    reporter: Arc<Reporter>,
    transport: Arc<dyn PeerTransport>,
    id: NodeId,
    election_timeout: Duration,
    pub(crate) membership: watch::Receiver<Arc<KnownMembership>>,
    service: Arc<RaftService>,
    contacts: Arc<Contacts>,
    profile: Arc<Profile>,
    problems: Arc<Problems>,
    disk_watch: DiskWatch,
    metrics: Arc<RaftMetrics>,
}

impl fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftHandle").field("id", &self.id).field("status", &self.status()).finish_non_exhaustive()
    }
}

/// The committed entries of a node, in order and each once. A snapshot replaces entries that the log no longer has.
pub struct ApplyStream {
    batches: mpsc::Receiver<Committed>,
    /// A snapshot that was taken from `batches` in the search for entries. It comes next.
    held_back: Option<Committed>,
}

impl fmt::Debug for ApplyStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApplyStream").finish_non_exhaustive()
    }
}

impl ApplyStream {
    /// The next batch, or `None` once the node has stopped.
    pub async fn next(&mut self) -> Option<Committed> {
        if let Some(snapshot) = self.held_back.take() {
            return Some(snapshot);
        }
        self.batches.recv().await
    }

    /// The next batch, if it has entries and is already waiting.
    #[doc(hidden)]
    pub fn take_waiting_entries(&mut self) -> Option<Vec<Entry>> {
        match self.held_back.take().or_else(|| self.batches.try_recv().ok())? {
            Committed::Entries { entries, .. } => Some(entries),
            snapshot @ Committed::Snapshot(_) => {
                self.held_back = Some(snapshot);
                None
            }
        }
    }
}

impl RaftHandle {
    /// Starts a node from what was found on its disk. Must be called within a tokio runtime. If `config` names the
    /// members, `profile` can be just the name of the cluster, such as `"orders"`.
    ///
    /// # Errors
    /// If the system cannot start a thread for the disk.
    ///
    /// # Panics
    /// If `opened` contradicts itself; see [`Restored`](crate::core::Restored).
    pub fn start(
        profile: impl Into<Profile>,
        mut config: RaftConfig,
        opened: Opened,
        transport: Arc<dyn PeerTransport>,
    ) -> io::Result<(Arc<Self>, ApplyStream)> {
        let Opened { storage, restored } = opened;
        let profile: Arc<Profile> = Arc::new(profile.into());
        let snapshots = SnapshotAccess::new(&*storage);
        let entries = EntryAccess::new(&*storage);
        // Evicted entries could not be read back, so all stay in memory.
        if !entries.can_read() {
            config.log_cache_bytes = usize::MAX;
        }
        let core = Core::new(config, restored, Time(0));
        let id = core.id();
        let election_timeout = core.config().election_timeout;
        let contacts = Arc::new(Contacts::default());
        let (inbox, driver_end) = Inbox::new();
        let (apply_stream, applied) = mpsc::channel(APPLY_BATCHES_MAX);
        let problems = Arc::new(Problems::default());
        let metrics = Arc::new(RaftMetrics::default());
        let (driver, status, membership) = Driver::new(Parts {
            core,
            problems: problems.clone(),
            storage,
            snapshots: snapshots.clone(),
            transport: transport.clone(),
            inbox: driver_end,
            apply_stream,
            origin: Instant::now(),
            contacts: contacts.clone(),
            metrics: metrics.clone(),
        })?;
        let disk_watch = driver.disk_watch();
        let end_reason = Arc::new(OnceLock::new());
        let ended = spawn_driver(driver, end_reason.clone());
        let reporter = Arc::new(Reporter::new());
        let snapshot_check = Arc::new(OwnedCheck::new());
        let loading = Loading::default();
        let service = RaftService::new(ServiceParts {
            profile: profile.clone(),
            id,
            membership: membership.clone(),
            inbox: inbox.clone(),
            status: status.clone(),
            snapshots: snapshots.clone(),
            snapshot_check: snapshot_check.clone(),
            loading: loading.clone(),
            problems: problems.clone(),
            reporter: reporter.clone(),
        });
        let raft = Self {
            inbox,
            status,
            ended,
            end_reason,
            snapshots,
            entries,
            snapshot_check,
            loading,
            log_readers: LogReaders::default(),
            reporter,
            transport,
            id,
            election_timeout,
            membership,
            service,
            contacts,
            profile,
            problems,
            disk_watch,
            metrics,
        };
        Ok((Arc::new(raft), ApplyStream { batches: applied, held_back: None }))
    }

    /// The id of this node.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The runtime on which the node runs.
    #[doc(hidden)]
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.inbox.runtime
    }

    /// The shortest election timeout, as it is configured.
    #[doc(hidden)]
    pub fn election_timeout(&self) -> Duration {
        self.election_timeout
    }

    /// The name of its cluster.
    pub fn cluster(&self) -> &str {
        &self.profile.cluster
    }

    /// What this node knows of itself before its log says anything.
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    /// What keeps this node from taking part, and what it has noticed of others.
    #[doc(hidden)]
    pub fn problems(&self) -> &Problems {
        &self.problems
    }

    /// The problems, for a callback that this node owns, and that therefore cannot hold the node.
    #[doc(hidden)]
    pub fn shared_problems(&self) -> Arc<Problems> {
        self.problems.clone()
    }

    /// The metrics of this node.
    #[doc(hidden)]
    pub fn metrics(&self) -> &RaftMetrics {
        &self.metrics
    }

    /// The server for the `raft` methods, which the other nodes call.
    pub fn server(&self) -> RaftServer<RaftService> {
        RaftServer::from_arc(self.service.clone())
    }

    /// The `raft` methods for callers in the same process.
    pub fn service(&self) -> Arc<RaftService> {
        self.service.clone()
    }

    /// Returns the index up to which the log must be applied for a read to see everything that is committed now
    /// (ReadIndex; Raft dissertation, 6.4). Waits until a majority has confirmed that this node leads. The caller must
    /// bound the wait.
    ///
    /// # Errors
    /// If this node does not lead, has too many reads waiting, or has stopped.
    pub async fn read_index(&self) -> Result<Index, RaftError> {
        let read = |answer| Inbound::Read { answer: Answer::new(answer) };
        match self.inbox.request(read).await.ok_or(RaftError::Stopped)? {
            ReadResult::Ready(index) => Ok(index),
            ReadResult::Refused(refusal) => Err(RaftError::Refused(refusal)),
        }
    }

    /// The command that is committed at `index`. `None` if nothing is known to be committed there, if the entry is
    /// not a command, if a snapshot has replaced it, or if it is evicted and the disk cannot read it. Each call for an
    /// evicted entry reads a whole segment of the log.
    pub async fn get_committed(&self, index: Index) -> Option<Command> {
        // Yields the entry if it is in memory, and the span to read if it is only on the disk.
        let find = move |core: &Core| {
            if index > core.commit_index() {
                return None;
            }
            Some((core.entry(index).cloned(), core.evicted(index)))
        };
        // The outer `None` means that the node has stopped, the inner one that the index is not committed.
        let (in_memory, evicted) = self.inspect(find).await.flatten()?;
        let entry = match evicted {
            Some(span) => {
                let mut entries = self.entries.read(EntrySpan { last: index, ..span }).await.ok()?;
                entries.pop()?
            }
            None => in_memory?,
        };
        match entry.payload {
            Payload::Command(command) => Some(command),
            Payload::Blank | Payload::Membership(_) => None,
        }
    }

    /// The current term, and whether this node believes that it leads.
    pub fn get_state(&self) -> (Term, bool) {
        let status = self.status();
        (status.term, status.role == RaftRole::Leader)
    }

    /// Whether this node believes that it leads. It may have been deposed without knowing it yet.
    pub fn is_leader(&self) -> bool {
        self.status().role == RaftRole::Leader
    }

    /// The current role, term and progress of the node.
    pub fn status(&self) -> Status {
        *self.status.borrow()
    }

    /// A receiver that is notified when the status changes.
    pub fn watch(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Whether the other nodes answer this one.
    #[doc(hidden)]
    pub fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    /// How long the disk has been at work on one batch; `None` while it is idle.
    pub fn disk_busy_for(&self) -> Option<Duration> {
        self.disk_watch.busy_for()
    }

    /// Runs `look` on the core between two steps. Returns `None` if the node has stopped.
    pub async fn inspect<T: Send + 'static>(&self, look: impl FnOnce(&Core) -> T + Send + 'static) -> Option<T> {
        let message = |answer: oneshot::Sender<T>| {
            Inbound::Inspect(Box::new(move |core: &Core| {
                // The caller may have stopped waiting.
                let _ = answer.send(look(core));
            }))
        };
        self.inbox.request(message).await
    }

    /// Runs work that may block on the disk, on a thread where it delays nothing else.
    #[doc(hidden)]
    pub async fn on_blocking_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        self.snapshots.run(|_| work()).await
    }

    /// Hands over the leadership to the given node, or to the one with the most complete log, and waits until this node
    /// no longer leads or has stopped. Returns false if it still leads after two seconds.
    pub async fn transfer(&self, to: Option<NodeId>) -> bool {
        let transfer = self.inbox.request(|handed_over| Inbound::Transfer { to, handed_over });
        tokio::time::timeout(TRANSFER_TIMEOUT, transfer).await.is_ok()
    }

    /// Stops the node after it has handled all earlier requests.
    pub async fn stop(&self) {
        // The node may have stopped already. A caller that wants to know why calls `join`.
        let _ = self.inbox.send(Inbound::Stop).await;
        let _ = self.join().await;
    }

    /// Changes the membership if this node leads, and waits until the change is committed; see [`ChangeResult::Done`].
    /// The caller bounds the wait.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change(&self, change: MembershipChange) -> Result<Index, ChangeError> {
        match self.inbox.request(|answer| Inbound::Change { change, answer }).await {
            Some(ChangeResult::Done(index)) => Ok(index),
            Some(ChangeResult::Refused(refusal)) => Err(ChangeError::Refused(refusal)),
            Some(ChangeResult::Unknown) | None => Err(ChangeError::Unknown),
        }
    }

    /// Bootstraps a cluster with this membership, which must name this node as a voter. Returns `false` and changes
    /// nothing if this node already has a log, a term or a membership, or has stopped.
    pub async fn found(&self, membership: Membership) -> bool {
        self.inbox.request(|answer| Inbound::Bootstrap { membership, answer }).await.unwrap_or(false)
    }

    /// The members of the cluster, to read and to watch for changes.
    pub fn membership(&self) -> watch::Receiver<Arc<KnownMembership>> {
        self.membership.clone()
    }

    /// Stops the node for a reason that forbids it to continue.
    #[doc(hidden)]
    pub async fn end(&self, reason: FatalError) {
        // Only the first reason counts.
        let _ = self.end_reason.set(reason);
        self.stop().await;
    }

    /// Waits until the node has stopped.
    ///
    /// # Errors
    /// If it has stopped by itself; see [`FatalError`].
    pub async fn join(&self) -> Result<(), FatalError> {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(result) => result.clone().unwrap_or(Ok(())),
            // The task ended without a result: it has panicked, or its runtime has shut down.
            Err(_) => Err(FatalError::Panicked),
        }
    }
}

/// Runs the driver. The receiver gets its result, or the reason for which the node has stopped itself.
fn spawn_driver(driver: Driver, reason: Arc<OnceLock<FatalError>>) -> watch::Receiver<Option<Result<(), FatalError>>> {
    let (ended_in, ended) = watch::channel(None);
    tokio::spawn(async move {
        let result = match driver.run().await {
            Err(error) => Err(FatalError::Disk(error)),
            Ok(()) => match reason.get() {
                Some(reason) => Err(reason.clone()),
                None => Ok(()),
            },
        };
        if let Err(error) = &result {
            tracing::error!("the node has stopped: {error}");
        }
        ended_in.send_replace(Some(result));
    });
    ended
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::SnapshotMeta;

    #[tokio::test]
    async fn waiting_entries_are_taken_only_up_to_a_snapshot() {
        let (sender, batches) = mpsc::channel(3);
        let mut stream = ApplyStream { batches, held_back: None };
        let entries = |term| vec![Entry { term, payload: Payload::Blank }];
        sender.try_send(Committed::Entries { first: 1, entries: entries(1) }).unwrap();
        let snapshot = SnapshotMeta { last_index: 8, last_term: 1, membership: Box::default() };
        sender.try_send(Committed::Snapshot(snapshot)).unwrap();
        sender.try_send(Committed::Entries { first: 9, entries: entries(2) }).unwrap();

        assert_eq!(stream.take_waiting_entries(), Some(entries(1)));
        assert_eq!([stream.take_waiting_entries(), stream.take_waiting_entries()], [None, None]);
        assert!(matches!(stream.next().await, Some(Committed::Snapshot(_))));
        assert_eq!(stream.take_waiting_entries(), Some(entries(2)));
        assert_eq!(stream.take_waiting_entries(), None);
    }
}
