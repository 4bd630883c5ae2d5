//! Makes commands wait for memory and disk, or refuses them, before they enter the log.
//!
//! [`Admission::admit`] asks four bounds, in this order, and gives one [`Permit`] for all of them:
//!
//! | what must have room | file |
//! |---|---|
//! | the memory for the replies, idempotency keys and timers that commands leave behind | `memory.rs` |
//! | the applier, which must get through the entries in flight soon | `backlog.rs` |
//! | the log, for large commands that its disk has yet to write | `disk.rs` |
//! | the quota and the disks of a quorum, also for the changed rows that wait for them | `disk.rs` |
//!
//! A node that does not lead lets all commands pass. Its log refuses them, and names the leader.

mod backlog;
mod disk;
mod memory;

use std::sync::{Arc, MutexGuard};

use tokio::sync::{Mutex, OwnedSemaphorePermit};

use self::backlog::Lines;
use self::memory::{InFlightRoom, MemoryShare};
use super::submission::Submission;
use crate::RaftHandle;
use crate::rsm::space::budget::{Budget, InFlight};
use crate::rsm::state::lock::StateLock;
use crate::rsm::state::{AppliedState, StateHandles};
use crate::rsm::status::ApplyStatus;
use crate::rsm::status::reporter::Reporter;
use crate::rsm::waiters::Waiters;
use crate::services::raft::MemoryLimits;
use crate::services::rsm::ReplyErr;

pub(in crate::rsm) struct Admission {
    raft: Arc<RaftHandle>,
    state: Arc<StateLock<AppliedState>>,
    handles: StateHandles,
    status: Arc<ApplyStatus>,
    budget: Arc<Budget>,
    waiters: Waiters,
    /// They count until the log has limits.
    own_limits: MemoryLimits,
    in_flight_room: InFlightRoom,
    lines: Lines,
    /// The commands that wait for changed rows to reach the disk take this in turn.
    stalled_commands: Mutex<()>,
}

/// Lets the first of some commands enter the log together. They must be proposed without another wait, and count as in
/// flight until this is dropped.
pub(super) struct Permit<'a> {
    memory: MemoryShare<'a>,
    /// Counts large commands as on their way to the leader's disk, which may take longer than their caller waits.
    pub(super) unwritten: Option<OwnedSemaphorePermit>,
    _disk: Option<InFlight<'a>>,
}

impl Permit<'_> {
    /// How many commands may enter: at least one.
    pub(super) fn count(&self) -> usize {
        self.memory.count
    }
}

/// Why commands get no permit.
pub(super) enum Refusal {
    /// The first one lacks memory. The next may still fit.
    Memory(ReplyErr),
    /// The window or the disk has no room for this many, which had memory.
    Together { count: usize, error: ReplyErr },
}

impl From<Refusal> for ReplyErr {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Memory(error) | Refusal::Together { error, .. } => error,
        }
    }
}

impl Admission {
    pub(in crate::rsm) fn new(
        raft: Arc<RaftHandle>,
        state: Arc<StateLock<AppliedState>>,
        handles: StateHandles,
        reporter: &Reporter,
        waiters: Waiters,
    ) -> Self {
        Self {
            raft,
            state,
            handles,
            status: reporter.status.clone(),
            budget: reporter.budget.clone(),
            waiters,
            own_limits: reporter.limits,
            in_flight_room: InFlightRoom::default(),
            lines: Lines::default(),
            stalled_commands: Mutex::default(),
        }
    }

    /// Waits until the first of these commands fits, and admits as many as fit with it.
    pub(super) async fn admit(&self, commands: &[Submission<'_>]) -> Result<Permit<'_>, Refusal> {
        let mut memory = self.admit_to_memory(commands).await.map_err(Refusal::Memory)?;
        let in_window = self.admit_to_window(&commands[..memory.count]).await;
        let count = in_window.map_err(|error| Refusal::Together { count: memory.count, error })?;
        memory.count = count;
        let commands = &commands[..count];
        let no_disk = |error| Refusal::Together { count, error };
        let unwritten = self.reserve_log_space(commands).await.map_err(no_disk)?;
        let disk = self.admit_to_disk(commands).await.map_err(no_disk)?;
        Ok(Permit { memory, unwritten, _disk: disk })
    }

    /// Whether the state machine says of a command that it frees space. False while the state is being rebuilt.
    pub(super) fn frees_space(&self, command: &str) -> bool {
        self.state_if_consistent().is_some_and(|state| state.machine.frees_space_raw(command))
    }

    fn state_if_consistent(&self) -> Option<MutexGuard<'_, AppliedState>> {
        self.state.lock_for_query(|| !self.status.is_rebuilding())
    }
}
