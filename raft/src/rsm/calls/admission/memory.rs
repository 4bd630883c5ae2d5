//! Keeps what commands leave behind within the limits in the log, by delaying or refusing them at the leader.
//!
//! Replies and timers have other sizes in another release. So no node may go by those while it applies a command, or
//! the nodes would run different ones. Before the log, nobody has to agree.

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::timeout_at;

use super::Admission;
use crate::rsm::calls::limits::commit_deadline;
use crate::rsm::calls::submission::Submission;
use crate::rsm::state::footprints::{ROOM_PARTS, parts_for};
use crate::rsm::state::limits::{NewCommand, method_of};
use crate::services::raft::MemoryLimits;
use crate::services::rsm::ReplyErr;

/// The commands in flight are expected to leave at most this part of the limit for the replies of sessions, and that
/// part of the limit for keys.
const REPLIES_IN_FLIGHT_PART: u64 = 4;
const KEYS_IN_FLIGHT_PART: u64 = 8;

/// The room for what the commands in flight will leave behind.
pub(super) struct InFlightRoom {
    parts: Semaphore,
    /// Callers wait for this in turn, and only then look up what they need. The commands before them may change that.
    line: Mutex<()>,
}

impl Default for InFlightRoom {
    fn default() -> Self {
        Self { parts: Semaphore::new(ROOM_PARTS as usize), line: Mutex::default() }
    }
}

/// The memory for the first of some commands.
pub(super) struct MemoryShare<'a> {
    /// At least one.
    pub(super) count: usize,
    /// They take their room until this is dropped.
    _parts: Option<SemaphorePermit<'a>>,
}

impl Admission {
    /// Waits until there is memory for the first of these commands, and admits as many as fit at once. A node that does
    /// not lead admits all: its log refuses them.
    ///
    /// # Errors
    /// The refusal of the first command.
    pub(super) async fn admit_to_memory(&self, commands: &[Submission<'_>]) -> Result<MemoryShare<'_>, ReplyErr> {
        let all = MemoryShare { count: commands.len(), _parts: None };
        let (limits, is_memory_short) = self.limits_and_shortage();
        // The usual case: small commands, far from any limit.
        if !is_memory_short && self.fitting_at_once(commands, limits).1 == 0 || !self.raft.is_leader() {
            return Ok(all);
        }
        // This waits for the commits of others, and so as long as it would for its own.
        let wait = Box::pin(timeout_at(commit_deadline(0), self.wait_for_room(commands, limits)));
        let too_late = |_| {
            let room_bytes = limits.reply_bytes / REPLIES_IN_FLIGHT_PART;
            ReplyErr::Exhausted(format!(
                "too many commands with large replies, rows or timers wait: those under way may leave {room_bytes} \
                 bytes of replies and timers"
            ))
        };
        let mut admitted = wait.await.map_err(too_late)?;
        admitted.count = self.count_within_limits(&commands[..admitted.count])?;
        Ok(admitted)
    }

    fn limits_and_shortage(&self) -> (MemoryLimits, bool) {
        let summary = self.status.summary();
        (summary.state.limits.unwrap_or(self.own_limits), summary.state.is_memory_short)
    }

    async fn wait_for_room(&self, commands: &[Submission<'_>], limits: MemoryLimits) -> MemoryShare<'_> {
        // Small commands do not queue behind large ones.
        if self.fitting_at_once(commands, limits).1 == 0 {
            return MemoryShare { count: commands.len(), _parts: None };
        }
        let _first_in_line = self.in_flight_room.line.lock().await;
        let (count, parts) = self.fitting_at_once(commands, limits);
        // The semaphore is never closed.
        MemoryShare { count, _parts: self.in_flight_room.parts.acquire_many(parts).await.ok() }
    }

    /// How many of the first commands fit into an empty room, and how many of its parts they take.
    fn fitting_at_once(&self, commands: &[Submission<'_>], limits: MemoryLimits) -> (usize, u32) {
        let mut total = 0;
        // Neighbours mostly have the same method, so the last one is not looked up again.
        let mut last_method = None;
        let mut expected = None;
        for (position, submission) in commands.iter().enumerate() {
            let method = method_of(submission.command.get());
            if last_method != Some(method) {
                last_method = Some(method);
                expected = self.handles.footprints.of(method);
            }
            let mut room_bytes = limits.reply_bytes / REPLIES_IN_FLIGHT_PART;
            if submission.key.is_some() {
                room_bytes = room_bytes.min(limits.key_bytes / KEYS_IN_FLIGHT_PART);
            }
            let keeps_reply = submission.key.is_some() || submission.request_id.is_some();
            let parts = parts_for(expected, keeps_reply, room_bytes);
            if total + parts > ROOM_PARTS {
                return (position, total);
            }
            total += parts;
        }
        (commands.len(), total)
    }

    /// How many of the first commands pass the limits, by what this node holds now. Fails if the first one does not.
    fn count_within_limits(&self, commands: &[Submission<'_>]) -> Result<usize, ReplyErr> {
        let (_, is_memory_short) = self.limits_and_shortage();
        // A state that is being rebuilt cannot be asked.
        let state = if is_memory_short { self.state_if_consistent() } else { None };
        let Some(state) = state else { return Ok(commands.len()) };
        let now_ms = self.handles.clock.log_time_ms(self.raft.status().term);
        for (position, submission) in commands.iter().enumerate() {
            let Submission { command, request_id, caller, key, .. } = *submission;
            match state.check_own_memory(NewCommand { command: command.get(), request_id, caller, key }, now_ms) {
                Ok(()) => {}
                Err(refusal) if position == 0 => return Err(refusal),
                Err(_) => return Ok(position),
            }
        }
        Ok(commands.len())
    }
}
