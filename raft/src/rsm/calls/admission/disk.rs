//! Keeps commands within the room of the log, the quota and the disks.

use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout_at};

use super::Admission;
use crate::rsm::calls::submission::Submission;
use crate::rsm::space::budget::{InFlight, Share};
use crate::rsm::space::policy::COMMAND_OVERHEAD_BYTES;
use crate::rsm::state::footprints::Growth;
use crate::rsm::state::limits::method_of;
use crate::rsm::{TIMERS_MAX, WAIT_MAX, deadline, deadline_within};
use crate::services::rsm::ReplyErr;

/// How long a command waits for space that is about to become free.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(1);

/// That wait ends this much before a short deadline, or halfway to it, so that the refusal still reaches the caller.
const REFUSAL_MARGIN: Duration = Duration::from_millis(20);

/// How often a command that waits for those in flight counts them. It is about the time of a sync.
const IN_FLIGHT_POLL: Duration = Duration::from_millis(1);

/// Calls with smaller commands do not wait for the leader's disk. Thousands of them fit into what a full log has left.
const LARGE_CALL_BYTES: usize = 4 << 10;

// The waits are boxed because they are rare, and every command's future would otherwise have room for them.
impl Admission {
    /// Waits until the quota and the disk can take these commands, and the rows that they may change. They count as in
    /// flight until the result is dropped, and must be proposed without another wait.
    ///
    /// # Errors
    /// `Exhausted`, if they do not fit in time.
    pub(super) async fn admit_to_disk(&self, commands: &[Submission<'_>]) -> Result<Option<InFlight<'_>>, ReplyErr> {
        let mut give_up_at = None;
        loop {
            // The budget comes first, so that commands which it refuses hold up no others.
            let admitted = self.admit_to_budget(commands).await?;
            if self.may_change_rows(commands) {
                return Ok(admitted);
            }
            // The commands before these may use up the budget, so it is asked again.
            drop(admitted);
            let give_up_at = *give_up_at.get_or_insert_with(|| deadline(0));
            Box::pin(self.wait_for_changed_rows(commands.len(), give_up_at)).await?;
        }
    }

    /// Whether these commands need not wait for the changed rows of others.
    fn may_change_rows(&self, commands: &[Submission<'_>]) -> bool {
        let has_room = !self.handles.tables.stalls_writes() && self.has_room_in_flight(commands.len());
        if has_room || !self.raft.is_leader() {
            return true;
        }
        // Tombstones take next to no memory, and may be what ends the stall.
        self.all_free_space(commands) && !commands.iter().any(|submission| self.growth_of(submission).has_written_row)
    }

    /// Waits until the disk can take the rows that this many commands may change. Fails with `Exhausted` at
    /// `give_up_at`, and at once for a batch that could never fit, whose commands then come alone.
    async fn wait_for_changed_rows(&self, count: usize, give_up_at: Instant) -> Result<(), ReplyErr> {
        let tables = &self.handles.tables;
        let refusal = || {
            ReplyErr::Exhausted(format!(
                "too many changed rows wait for the disk, and a command waits at most {WAIT_MAX:?}"
            ))
        };
        if count > tables.in_flight_max() || Instant::now() >= give_up_at {
            return Err(refusal());
        }
        let wait = async {
            // Only the first in line watches, so that an applied entry does not wake thousands of commands.
            let _first = self.stalled_commands.lock().await;
            loop {
                tables.wait_out_stall().await;
                // The rows that were in the way have taken disk, which the budget knows nothing of.
                self.budget.request_measurement();
                let can_never_fit = count > tables.in_flight_max();
                if self.has_room_in_flight(count) || can_never_fit || !self.raft.is_leader() {
                    return;
                }
                sleep(IN_FLIGHT_POLL).await;
            }
        };
        timeout_at(give_up_at, wait).await.map_err(|_| refusal())
    }

    /// Whether this many more commands may be in the log and not applied.
    fn has_room_in_flight(&self, count: usize) -> bool {
        let in_flight_max = self.handles.tables.in_flight_max();
        // Without tables there is no such limit, and the commands need not be counted.
        in_flight_max == usize::MAX || self.waiters.len() + count <= in_flight_max
    }

    /// Waits until the log has room for these commands even if its disk fills up. They count against that room
    /// until the permit is dropped. Returns `None` if they need no permit: they are small, or this node does not lead
    /// or has no such limit. Fails with `Exhausted` at the time limit of the call.
    pub(super) async fn reserve_log_space(
        &self,
        commands: &[Submission<'_>],
    ) -> Result<Option<OwnedSemaphorePermit>, ReplyErr> {
        let bytes: usize = commands.iter().map(|submission| submission.command.get().len()).sum();
        if bytes < LARGE_CALL_BYTES || !self.raft.is_leader() {
            return Ok(None);
        }
        let wait = Box::pin(timeout_at(deadline(bytes), self.budget.reserve_unwritten(bytes as u64)));
        let refusal = || format!("too many commands wait for the log, and each waits for about {WAIT_MAX:?} at most");
        wait.await.map_err(|_| ReplyErr::Exhausted(refusal()))
    }

    /// Takes the size of these commands from the budget, the bytes that the quota and the disks still allow. Waits up
    /// to `SPACE_WAIT_MAX` for room. The commands count as in flight until the result is dropped.
    ///
    /// Commands that are marked as freeing space have a larger budget. If they do not fit, commands still pass, with
    /// `None`, in three cases: this node does not lead, they are marked and their methods have not been adding data, or
    /// they are all retries whose replies are kept.
    ///
    /// # Errors
    /// `Exhausted`, if they do not fit or too many timers are pending.
    async fn admit_to_budget(&self, commands: &[Submission<'_>]) -> Result<Option<InFlight<'_>>, ReplyErr> {
        let bytes =
            commands.iter().map(|submission| submission.command.get().len() as u64 + COMMAND_OVERHEAD_BYTES).sum();
        // `is_full` says whether `TIMERS_MAX` timers are pending. Any command might set another.
        let has_room_for_timers = !self.handles.effects.is_full();
        // The usual case: they fit.
        if has_room_for_timers && let Some(admitted) = self.budget.try_admit(bytes, Share::Usual) {
            return Ok(Some(admitted));
        }
        if !self.raft.is_leader() {
            return Ok(None);
        }
        let share = if self.all_free_space(commands) { Share::Freeing } else { Share::Usual };
        if share == Share::Freeing {
            let admitted = self.budget.try_admit(bytes, share);
            if admitted.is_some() || !commands.iter().any(|submission| self.growth_of(submission).has_grown()) {
                return Ok(admitted);
            }
        }

        let refusal = if has_room_for_timers || share == Share::Freeing {
            let deadline = deadline_within(SPACE_WAIT_MAX);
            // The wait ends a little early, so that a refusal still reaches a caller whose deadline is near.
            let margin = REFUSAL_MARGIN.min((deadline - Instant::now()) / 2);
            match Box::pin(self.budget.admit(bytes, share, deadline - margin)).await {
                Ok(admitted) => return Ok(Some(admitted)),
                Err(refusal) => refusal,
            }
        } else {
            ReplyErr::Exhausted(format!("{TIMERS_MAX} timers are pending, which is the limit"))
        };
        // The first copies of these commands may have taken the last room. Their retries only fetch the replies.
        if commands.iter().all(|submission| self.has_reply_for(submission)) {
            return Ok(None);
        }
        Err(refusal)
    }

    fn all_free_space(&self, commands: &[Submission<'_>]) -> bool {
        commands.iter().all(|submission| self.frees_space(submission.command.get()))
    }

    /// What the method of a command has done so far.
    fn growth_of(&self, submission: &Submission<'_>) -> Growth {
        self.handles.footprints.growth_of(method_of(submission.command.get()))
    }

    /// Whether the command has run under its request id, and its reply is kept.
    fn has_reply_for(&self, submission: &Submission<'_>) -> bool {
        let Some(request_id) = &submission.request_id else { return false };
        self.state_if_consistent().is_some_and(|state| state.dedup.sessions.has_reply(request_id))
    }
}
