//! The `raft` methods of a node. They check each message before it reaches the core.
//!
//! The core trusts its messages. So a message is refused here if its sender does not belong to this cluster
//! (`sender_check`), or if it has a term, an index or an entry that no correct node can have sent.

pub mod sender_check;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use traitwire::http::HeaderValue;
use traitwire::log::{Excerpt, LogThrottle};
use traitwire::sync::Mutex;
use traitwire::{CallContext, RpcError, RpcResult};

use self::sender_check::{Claim, SenderCheck};
use super::core::{DiskSpace, Reply, Request, TERM_JUMP_MAX};
use super::driver::{Inbound, Inbox};
use super::storage::{Completed, SnapshotAccess, StorageError};
use super::{COMMAND_BYTES_MAX, KnownMembership, Profile, Status};
use crate::outbound::protocol::Protocols;
use crate::outbound::{SCHEMA, TERMS};
use crate::services::raft::{
    AppendEntriesArgs, AppendEntriesReply, Entry, IdentifyReply, Index, InstallSnapshotArgs, InstallSnapshotReply,
    NodeId, NodeReport, Payload, Raft, Sender, SnapshotBytes, SnapshotProgress, StallArgs, TimeoutNowArgs,
    TimeoutNowReply, VoteArgs, VoteReply,
};
use crate::shared::loading::Loading;
use crate::shared::problems::{MachineProblem, Problems};
use traitwire_raft_client::services::rsm::LoadStep;

/// The credible indices. A log with a new entry each nanosecond would take 292 years to leave this range.
const INDICES: RangeInclusive<Index> = 1..=u64::MAX >> 1;

/// A snapshot may be ahead of the log by this much. The log of a restored cluster begins anywhere below it.
const INDEX_JUMP_MAX: Index = 1 << 53;

/// A line that another node can cause is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Checks whether a received state can be restored. Until it is set, every state passes.
pub(crate) type OwnedCheck = OnceLock<Box<dyn Fn(&mut dyn Read) -> io::Result<()> + Send + Sync>>;

/// Makes the report of the state machine. A node without one has none.
pub(crate) type Reporter = OnceLock<Box<dyn Fn() -> NodeReport + Send + Sync>>;

/// Answers the messages of the other nodes. Mount it as `RaftServer::from_arc(service)`.
pub struct RaftService {
    parts: ServiceParts,
    senders: SenderCheck,
    schema_mismatches: SchemaMismatches,
    schema_log: LogThrottle,
    snapshot_log: LogThrottle,
}

impl fmt::Debug for RaftService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftService").finish_non_exhaustive()
    }
}

/// The parts of the service.
pub(super) struct ServiceParts {
    pub(super) profile: Arc<Profile>,
    pub(super) id: NodeId,
    pub(super) membership: watch::Receiver<Arc<KnownMembership>>,
    pub(super) inbox: Inbox,
    pub(super) status: watch::Receiver<Status>,
    pub(super) snapshots: SnapshotAccess,
    pub(super) snapshot_check: Arc<OwnedCheck>,
    pub(super) loading: Loading,
    pub(super) problems: Arc<Problems>,
    pub(super) reporter: Arc<Reporter>,
}

/// The peers whose services differ from those of this binary, with their fingerprints.
#[derive(Default)]
struct SchemaMismatches(Mutex<BTreeMap<NodeId, HeaderValue>>);

impl SchemaMismatches {
    /// Records whether the schema fingerprint of a peer differs from that of this binary. If that is news about this
    /// peer, or it differs in a new way, returns how many peers differ now. Otherwise returns `None`.
    fn compare(&self, from: NodeId, own: &HeaderValue, theirs: &HeaderValue) -> Option<usize> {
        let mut mismatches = self.0.lock();
        let has_changed = if theirs == own {
            mismatches.remove(&from).is_some()
        } else {
            let previous = mismatches.insert(from, theirs.clone());
            previous.as_ref() != Some(theirs)
        };
        has_changed.then_some(mismatches.len())
    }
}

impl RaftService {
    pub(super) fn new(parts: ServiceParts) -> Arc<Self> {
        let ServiceParts { id, profile, membership, status, snapshots, .. } = &parts;
        let senders = SenderCheck::new(*id, profile.clone(), membership.clone(), status.clone(), snapshots.clone());
        Arc::new(Self {
            parts,
            senders,
            schema_mismatches: SchemaMismatches::default(),
            schema_log: LogThrottle::new(LOG_INTERVAL),
            snapshot_log: LogThrottle::new(LOG_INTERVAL),
        })
    }

    /// See [`SenderCheck::claim`].
    #[doc(hidden)]
    pub fn claim(&self) -> Option<Claim> {
        self.senders.claim()
    }

    /// Notes whether a peer has the same services as this binary.
    fn compare_schemas(&self, from: NodeId) {
        let context = CallContext::current();
        let theirs = context.as_ref().and_then(|context| context.headers.get(&SCHEMA));
        if let (Some(own), Some(theirs)) = (&self.parts.profile.schema, theirs)
            && let Some(peers) = self.schema_mismatches.compare(from, own, theirs)
            && let Some(suppressed) = self.schema_log.permit()
        {
            let theirs = String::from_utf8_lossy(theirs.as_bytes());
            tracing::warn!(
                from,
                theirs = %Excerpt(&theirs),
                ?own,
                suppressed,
                "{peers} of the peers have another schema: see `schema probe`"
            );
        }
    }

    /// Checks a request, passes it to the core, and returns the reply once it is safe to send.
    async fn ask(&self, sender: &Sender, request: Request) -> RpcResult<Reply> {
        // Refuses a sender that does not belong to this cluster. A new node joins the sender's cluster here.
        self.senders.admit(sender).await?;
        self.check(sender, &request)?;
        let reply = self.parts.inbox.ask(sender.from, request).await?;
        // Before the node's first vote or acknowledgement leaves, its identity file must say that it is a member.
        self.senders.note_promise(&reply).await?;
        Ok(reply)
    }

    /// Refuses a request that no correct node sends. Also logs a warning if the sender's binary has another schema.
    fn check(&self, sender: &Sender, request: &Request) -> RpcResult<()> {
        self.compare_schemas(sender.from);
        match self.bad_request(request) {
            Some(mistake) => Err(RpcError::invalid_argument(mistake)),
            None => Ok(()),
        }
    }

    /// The mistake in a request that no correct node sends. `None` if there is none.
    fn bad_request(&self, request: &Request) -> Option<String> {
        let term = match request {
            Request::PreVote(args) | Request::Vote(args) => args.term,
            Request::Append(args) => args.term,
            Request::Snapshot(args) => args.term,
            Request::TimeoutNow(args) => args.term,
        };
        if !TERMS.contains(&term) {
            return Some(format!("`term` {term} is out of range: terms are from 1 to {}", TERMS.end()));
        }
        let Status { term: own, last_index, .. } = *self.parts.status.borrow();
        if term > own.saturating_add(TERM_JUMP_MAX) {
            return Some(format!(
                "`term` {term} is more than {TERM_JUMP_MAX} ahead of this node's term, {own}: the message is refused"
            ));
        }
        match request {
            Request::PreVote(args) | Request::Vote(args) => bad_vote(args),
            Request::TimeoutNow(_) => None,
            Request::Append(args) => bad_append(args),
            Request::Snapshot(args) => bad_snapshot(args, last_index),
        }
    }

    /// Writes the last piece of a snapshot to the disk and checks the state. This happens before the core hears that
    /// the snapshot is complete, because the core then drops the entries that the snapshot covers.
    ///
    /// Returns `None` if the snapshot is now complete. If the core does not expect this piece or the disk is full, it
    /// writes nothing and returns the reply for the leader.
    ///
    /// Fails if the snapshot cannot be checked or kept, and tells the core that the received pieces are gone. It also
    /// fails while another check is running, but then the pieces stay.
    async fn complete_snapshot(
        &self,
        sender: &Sender,
        args: &InstallSnapshotArgs,
    ) -> RpcResult<Option<InstallSnapshotReply>> {
        // An empty piece asks the core about the snapshot. The answer comes once the term and the earlier pieces are on
        // the disk.
        let empty = InstallSnapshotArgs { data: SnapshotBytes::default(), last: false, ..args.clone() };
        let reply = match self.ask(sender, Request::Snapshot(empty)).await? {
            Reply::Snapshot(reply) => reply,
            other => return Err(unexpected(other)),
        };
        let is_full = self.parts.status.borrow().disk == DiskSpace::Full;
        // The core expects this piece if it asks for exactly its offset. Otherwise its reply tells the leader how to go
        // on.
        if reply.progress != SnapshotProgress::Next(args.offset) || is_full {
            return Ok(Some(reply));
        }
        let snapshot = args.snapshot.clone();
        let offset = args.offset;
        let data = args.data.clone();
        // Operators see this progress in the overview of the node.
        self.parts.loading.note(snapshot.last_index, LoadStep::Receiving, offset + data.0.len() as u64);
        let check = self.parts.snapshot_check.clone();
        let completed = self.parts.snapshots.run(move |snapshots| {
            let check = |state: &mut dyn Read| match check.get() {
                Some(check) => check(state),
                None => Ok(()),
            };
            snapshots.complete(&snapshot, offset, &data.0, &check)
        });
        // The outer error is that of the task, which has panicked or was cancelled. The inner one is the storage's.
        let completed = match completed.await {
            Ok(completed) => completed,
            Err(error) if error.is_panic() => Err(StorageError::Panicked),
            Err(_) => return Err(RpcError::unavailable("this node is stopping")),
        };
        let index = args.snapshot.last_index;
        let from = sender.from;
        let error = match completed {
            Ok(Completed::Published) => return Ok(None),
            Ok(Completed::Busy) => {
                return Err(RpcError::unavailable("a received snapshot is being checked"));
            }
            Ok(Completed::Incomplete) => RpcError::unavailable("the pieces before this one are gone"),
            Ok(Completed::Refused(error)) => {
                let error = excerpts_of_sentences(&error.to_string());
                let text = format!(
                    "this node cannot use snapshot {index} of node {from}, and stays behind: {error}. If the binary \
                     has changed, start the previous one"
                );
                self.parts.problems.set(self.parts.id, MachineProblem::RefusedSnapshot, Some(text));
                RpcError::invalid_argument(format!("snapshot {index} cannot be restored: {error}"))
            }
            Err(error) if error.is_full() => RpcError::resource_exhausted("the disk is full").not_executed(),
            Err(error) => RpcError::internal(format!("snapshot {index} cannot be kept: {error}")),
        };
        if let Some(suppressed) = self.snapshot_log.permit() {
            tracing::warn!(from, index, suppressed, "discarded a received snapshot: {error}");
        }
        self.parts.inbox.send(Inbound::SnapshotGivenUp).await;
        Err(error)
    }
}

/// The mistake in a request for a vote. A candidate begins a new term, so its log has only earlier ones.
fn bad_vote(args: &VoteArgs) -> Option<String> {
    if args.last_term >= args.term {
        return Some(format!("`last_term` {} is not below `term` {}", args.last_term, args.term));
    }
    None
}

/// The mistake in a request to append. The terms in a log never decrease, and never exceed that of its leader.
fn bad_append(args: &AppendEntriesArgs) -> Option<String> {
    let entry_terms = args.entries.iter().map(|entry| entry.term);
    let terms = std::iter::once(args.prev_term).chain(entry_terms).chain([args.term]);
    if !terms.is_sorted() {
        return Some("the terms of `entries` decrease, or exceed `term`".to_owned());
    }
    for (at, entry) in args.entries.iter().enumerate() {
        if let Some(mistake) = bad_entry(entry) {
            return Some(format!("`entries[{at}]`: {mistake}"));
        }
    }
    None
}

/// The mistake in a piece of a snapshot, for a node whose log ends at `last_index`.
fn bad_snapshot(args: &InstallSnapshotArgs, last_index: Index) -> Option<String> {
    let snapshot = &args.snapshot;
    if snapshot.last_term > args.term {
        return Some(format!("the `last_term` of `snapshot`, {}, comes after `term`", snapshot.last_term));
    }
    let index = snapshot.last_index;
    if !INDICES.contains(&index) || index > last_index.saturating_add(INDEX_JUMP_MAX) {
        return Some(format!(
            "the `last_index` of `snapshot`, {index}, is out of range: this node's log ends at {last_index}"
        ));
    }
    let what = snapshot.membership.problem()?;
    Some(format!("the `membership` of `snapshot` {what}"))
}

/// The mistake in an entry from another node.
fn bad_entry(entry: &Entry) -> Option<String> {
    match &entry.payload {
        // A longer entry could not be sent to other nodes.
        Payload::Command(command) if command.bytes() > COMMAND_BYTES_MAX => {
            Some(format!("a command may have {COMMAND_BYTES_MAX} bytes, not {}", command.bytes()))
        }
        Payload::Blank | Payload::Command(_) => None,
        Payload::Membership(membership) => {
            let what = membership.problem()?;
            Some(format!("its `membership` {what}"))
        }
    }
}

fn unexpected(_: Reply) -> RpcError {
    RpcError::internal("the answer does not match the kind of query")
}

#[traitwire::async_trait]
impl Raft for RaftService {
    async fn pre_vote(&self, sender: Sender, args: VoteArgs) -> RpcResult<VoteReply> {
        match self.ask(&sender, Request::PreVote(args)).await? {
            Reply::PreVote(reply) => Ok(reply),
            other => Err(unexpected(other)),
        }
    }

    async fn request_vote(&self, sender: Sender, args: VoteArgs) -> RpcResult<VoteReply> {
        match self.ask(&sender, Request::Vote(args)).await? {
            Reply::Vote(reply) => Ok(reply),
            other => Err(unexpected(other)),
        }
    }

    async fn append_entries(&self, sender: Sender, args: AppendEntriesArgs) -> RpcResult<AppendEntriesReply> {
        match self.ask(&sender, Request::Append(args)).await? {
            Reply::Append(reply) => Ok(reply),
            other => Err(unexpected(other)),
        }
    }

    async fn install_snapshot(&self, sender: Sender, args: InstallSnapshotArgs) -> RpcResult<InstallSnapshotReply> {
        // The snapshot is completed on the disk first. Only if that succeeds does the core get the last piece.
        if args.last
            && let Some(reply) = self.complete_snapshot(&sender, &args).await?
        {
            return Ok(reply);
        }
        let reply = match self.ask(&sender, Request::Snapshot(args)).await? {
            Reply::Snapshot(reply) => reply,
            other => return Err(unexpected(other)),
        };
        // Operators see this progress in the overview of the node.
        if let SnapshotProgress::Next(bytes) = reply.progress {
            self.parts.loading.note(reply.last_index, LoadStep::Receiving, bytes);
        }
        Ok(reply)
    }

    async fn timeout_now(&self, sender: Sender, args: TimeoutNowArgs) -> RpcResult<TimeoutNowReply> {
        match self.ask(&sender, Request::TimeoutNow(args)).await? {
            Reply::TimeoutNow(reply) => Ok(reply),
            other => Err(unexpected(other)),
        }
    }

    async fn stalled(&self, sender: Sender, args: StallArgs) -> RpcResult<()> {
        self.senders.admit(&sender).await?;
        self.parts.inbox.offer(Inbound::Stalled { from: sender.from, args })
    }

    async fn report(&self, sender: Sender) -> RpcResult<NodeReport> {
        self.senders.admit(&sender).await?;
        let report =
            self.parts.reporter.get().ok_or_else(|| RpcError::unavailable("this node has no state machine"))?;
        Ok(report())
    }

    async fn identify(&self) -> RpcResult<IdentifyReply> {
        let ServiceParts { profile, id, status, .. } = &self.parts;
        let (incarnation, cluster_id) = profile.ids();
        let has_data = {
            let status = status.borrow();
            status.term > 0 || status.last_index > 0
        };
        Ok(IdentifyReply {
            cluster: profile.cluster.clone(),
            protocol: Protocols::OWN.oldest,
            id: *id,
            incarnation,
            cluster_id,
            has_data,
            peers: profile.peers.keys().copied().collect(),
            url: profile.peers.get(id).cloned(),
            bootstrap: profile.bootstrap,
            joins: profile.joins,
            run: profile.run,
        })
    }
}

/// A reason with its remedy, which one excerpt would cut off. Parts of it may come from the sender, so it is bounded.
fn excerpts_of_sentences(text: &str) -> String {
    const SENTENCES_MAX: usize = 6;
    let sentences = text.split(". ").take(SENTENCES_MAX).map(|sentence| Excerpt(sentence).to_string());
    sentences.collect::<Vec<_>>().join(". ")
}

#[cfg(test)]
mod tests {
    use traitwire::http::HeaderValue;

    use super::SchemaMismatches;

    #[test]
    fn peers_with_another_schema_are_counted_and_reported_once() {
        let mismatches = SchemaMismatches::default();
        let compare = |from, theirs| {
            let [own, theirs] = ["own", theirs].map(HeaderValue::from_static);
            mismatches.compare(from, &own, &theirs)
        };
        assert_eq!(compare(2, "own"), None);
        assert_eq!(compare(2, "other"), Some(1));
        assert_eq!(compare(2, "other"), None);
        assert_eq!(compare(3, "other"), Some(2));
        assert_eq!(compare(2, "own"), Some(1), "node 2 has been upgraded");
        assert_eq!(compare(3, "third"), Some(1));
    }
}
