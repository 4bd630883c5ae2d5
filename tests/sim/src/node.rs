//! A node: its disk and its clock, which outlive it, and what is lost when it stops.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use traitwire_raft_core::core::{Core, DiskSpace, Persist, Restored, Sent, Time, Token};
use traitwire_raft_core::services::raft::{
    ClusterId, Incarnation, Index, Member, Membership, NodeId, SnapshotMeta, Term,
};
use traitwire_raft_core::storage::wal::WalConfig;
use traitwire_raft_core::storage::{Identity, Opened, Snapshots, Storage, StorageError, Wal};

use crate::client::OperationId;
use crate::clock::Clock;
use crate::cluster::NodeEvent;
use crate::machine::{CommandId, Machine};
use crate::plan::HostSettings;
use traitwire_testkit::disk::FaultyDisk;

/// A unique id of a call from one node to another.
pub(crate) type CallId = u64;

/// A node, up or down.
pub(crate) struct Node {
    /// Its id in its cluster. If the membership never changes, that is its place.
    pub(crate) id: NodeId,
    /// The identity in its folder, if the membership changes.
    pub(crate) identity: Option<NodeIdentity>,
    /// The newest applied membership, which only a bug uses.
    pub(crate) applied_membership: Option<Membership>,
    /// Whether its folder was ever wiped.
    pub(crate) wiped: bool,
    /// Earlier calls were made before its folder was wiped.
    pub(crate) first_call: CallId,
    pub(crate) clock: Clock,
    pub(crate) disk: FaultyDisk,
    pub(crate) life: Option<Box<Life>>,
    /// How often it was started.
    pub(crate) lives: u64,
    /// The events that wait while it is paused.
    pub(crate) paused: Option<Vec<NodeEvent>>,
    /// No sync ends before this time.
    pub(crate) stalled_until: u64,
    /// Where the node is to crash next.
    pub(crate) crash_at: Option<CrashPoint>,
    /// Whether its disk was made to fail, so that errors are expected.
    pub(crate) disk_may_fail: bool,
    /// It stays down at least until this time.
    pub(crate) down_until: u64,
}

/// The identity in the data folder of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeIdentity {
    pub(crate) incarnation: Incarnation,
    /// The cluster that it was admitted to.
    pub(crate) cluster_id: Option<ClusterId>,
}

/// A critical moment for the content of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashPoint {
    /// The disk has received changes, but has not written any of them.
    Given,
    /// A sync is under way.
    Syncing,
    /// A sync has ended, but the core does not know.
    Synced,
    /// A sync has ended, and the messages that waited for it were sent.
    Confirmed,
    /// A snapshot is being saved.
    Saving,
    /// A snapshot was saved, but the core does not know.
    Saved,
}

/// Everything of a node that is lost when it stops.
pub(crate) struct Life {
    pub(crate) core: Core,
    pub(crate) storage: Box<dyn Storage>,
    pub(crate) snapshots: Arc<dyn Snapshots>,
    /// What the disk receives with the next sync.
    pub(crate) queue: Vec<Persist>,
    /// What the disk is syncing now.
    pub(crate) syncing: Option<Vec<Persist>>,
    pub(crate) space: DiskSpace,
    pub(crate) machine: Machine,
    pub(crate) applied: Index,
    pub(crate) applying: bool,
    /// The snapshot that is being saved.
    pub(crate) saving: Option<(SnapshotMeta, Vec<u8>)>,
    pub(crate) saved: Index,
    /// When the timer fires.
    pub(crate) timer_at: u64,
    /// The calls that wait for their replies, oldest first.
    pub(crate) calls: VecDeque<Call>,
    /// When the next event for expired calls is due; `u64::MAX` for never.
    pub(crate) calls_watched: u64,
    /// The callers that wait for replies.
    pub(crate) callers: BTreeMap<Token, Caller>,
    /// What is known about the other nodes, if the membership changes.
    pub(crate) contacts: BTreeMap<NodeId, Member>,
    /// The index of the membership with which `contacts` was last updated.
    pub(crate) contacts_from: Option<Index>,
    /// The cluster that it was admitted to in this life.
    pub(crate) admitted_to: Option<ClusterId>,
    /// Clients that wait for entries, by index and term.
    pub(crate) waiters: BTreeMap<(Index, Term), Vec<(CommandId, OperationId)>>,
    /// Clients whose reads wait for the core.
    pub(crate) reads: BTreeMap<Token, OperationId>,
    /// Clients whose reads wait for the state.
    pub(crate) ready_reads: Vec<(Index, OperationId)>,
    /// The number of this life, which tells its events from those of earlier ones.
    pub(crate) number: u64,
}

/// A caller that waits for a reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) place: NodeId,
    pub(crate) call: CallId,
    /// Its data folder when it called.
    pub(crate) folder: usize,
}

/// A call to another node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) id: CallId,
    pub(crate) to: NodeId,
    pub(crate) sent: Sent,
    /// When it was sent, if it carries no entries.
    pub(crate) small_since: Option<u64>,
    /// When the node stops waiting.
    pub(crate) until: u64,
    /// Whether it still waits.
    pub(crate) open: bool,
}

impl Node {
    pub(crate) fn new(id: NodeId, clock: Clock, disk: FaultyDisk) -> Self {
        Self {
            id,
            identity: None,
            applied_membership: None,
            wiped: false,
            first_call: 0,
            clock,
            disk,
            life: None,
            lives: 0,
            paused: None,
            stalled_until: 0,
            crash_at: None,
            disk_may_fail: false,
            down_until: 0,
        }
    }

    /// Reads the disk.
    pub(crate) fn open(&self, settings: &HostSettings) -> Result<Opened, StorageError> {
        let identity = Identity { cluster: "simulated".to_owned(), node: self.id };
        let options = WalConfig { segment_bytes: settings.segment_bytes, cache_bytes: settings.log_cache_bytes };
        Wal::open(Arc::new(self.disk.clone()), identity, options)
    }

    /// Whether the node crashes here. Returns true once.
    pub(crate) fn crashes_at(&mut self, point: CrashPoint) -> bool {
        let here = self.crash_at == Some(point);
        if here {
            self.crash_at = None;
        }
        here
    }

    /// The core, of a node that is up.
    pub(crate) fn core(&self) -> Option<&Core> {
        self.life.as_ref().map(|life| &life.core)
    }
}

impl Life {
    pub(crate) fn begin(
        number: u64,
        storage: Box<dyn Storage>,
        restored: Restored,
        core: impl FnOnce(Restored) -> Core,
    ) -> Self {
        Self {
            snapshots: storage.snapshots(),
            storage,
            saved: restored.snapshot.as_ref().map_or(0, |snapshot| snapshot.last_index),
            core: core(restored),
            queue: Vec::new(),
            syncing: None,
            space: DiskSpace::Free,
            machine: Machine::default(),
            applied: 0,
            applying: false,
            saving: None,
            timer_at: u64::MAX,
            calls: VecDeque::new(),
            calls_watched: u64::MAX,
            callers: BTreeMap::new(),
            contacts: BTreeMap::new(),
            contacts_from: None,
            admitted_to: None,
            waiters: BTreeMap::new(),
            reads: BTreeMap::new(),
            ready_reads: Vec::new(),
            number,
        }
    }

    /// The core's next deadline.
    pub(crate) fn deadline(&self) -> Time {
        self.core.next_deadline()
    }

    /// Ends a call, if it is waiting for its answer.
    pub(crate) fn end_call(&mut self, id: CallId) -> Option<Call> {
        let place = self.calls.binary_search_by_key(&id, |call| call.id).ok()?;
        let call = self.calls.get_mut(place)?;
        let ended = call.open.then_some(*call);
        call.open = false;
        while self.calls.front().is_some_and(|call| !call.open) {
            self.calls.pop_front();
        }
        ended
    }

    /// Ends the oldest call that has waited too long.
    pub(crate) fn expire_call(&mut self, now: u64) -> Option<Call> {
        let call = *self.calls.iter().find(|call| call.open && call.until <= now)?;
        self.end_call(call.id)
    }
}
