//! How the transfer of a snapshot to a node proceeds: one piece at a time, each after the reply to the one before.

use super::super::io::Time;
use super::{Carried, Moment, Progress, ProgressState, Wait};
use crate::services::raft::{Index, Round, SnapshotMeta};

/// A transfer of a snapshot that makes no progress for this long gives way to the newest snapshot.
const SNAPSHOT_STALL_US: u64 = 10_000_000;

/// The receiver checks the whole snapshot at the end. So a transfer may stall a second longer for each 8 MiB that have
/// arrived: 138 s in all after 1 GiB.
const CHECKED_BYTES_PER_S: u64 = 8 << 20;

/// What a node has done with a piece of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum PieceOutcome {
    /// The reply says nothing new.
    Outdated,
    /// It cannot take the piece now.
    Refused,
    /// It has taken the piece.
    Taken(Option<Carried>),
}

impl Progress {
    /// The newest message carries a piece of a snapshot.
    pub(in super::super) fn on_sent_piece(&mut self, bytes: usize, now: Time) {
        self.waits_for = Wait::Reply(self.newest_round);
        self.inflight.clear();
        // No entry that the node may acknowledge proves that a piece has arrived.
        self.inflight.add(self.newest_round, Index::MAX, bytes, now);
    }

    /// The snapshot to send, and the offset of the next piece.
    ///
    /// A newer snapshot does not replace one that is arriving: where snapshots are saved faster than they are sent,
    /// none would ever arrive. A transfer of `newest` begins if there is none yet, or that of an older one has stalled.
    pub(in super::super) fn next_piece(&mut self, newest: SnapshotMeta, at: Moment) -> (SnapshotMeta, u64) {
        if let ProgressState::Snapshot { snapshot, offset } = &self.state {
            // The receiver checks the whole snapshot at the end, so the more has arrived, the longer it may be silent.
            let check_us = offset / CHECKED_BYTES_PER_S * 1_000_000;
            let has_stalled = self.piece_at.after_us(SNAPSHOT_STALL_US + check_us) <= at.now;
            if *snapshot == newest || !has_stalled {
                return (snapshot.clone(), *offset);
            }
        }
        self.become_snapshot(newest.clone(), at);
        (newest, 0)
    }

    /// The node has installed the snapshot that it was sent, and so has the log up to `last_index`. It receives entries
    /// from now on. Returns how long the last piece took, if one was in flight.
    pub(in super::super) fn on_installed(&mut self, last_index: Index, at: Moment) -> Option<Carried> {
        // The reply does not say how long the last piece was, so the measurement has 0 bytes.
        let carried = self.end_piece(0, at.now);
        self.matched = self.matched.max(last_index);
        // From now on, a conflict before this entry means that the node has lost data.
        self.known_since = at.round;
        self.failures = 0;
        self.become_replicate();
        carried
    }

    /// Notes the reply to the piece of `round`: the node wants the snapshot from the offset `wanted` on. After `Taken`
    /// the next piece may be sent at once. `Refused` means that the offset has not moved, so the piece waits for the
    /// next heartbeat.
    pub(in super::super) fn on_piece(&mut self, round: Round, wanted: u64, now: Time) -> PieceOutcome {
        let ProgressState::Snapshot { offset, .. } = &mut self.state else { return PieceOutcome::Outdated };
        let is_awaited = self.waits_for == Wait::Reply(round);
        // A reply to an abandoned request only matters if it shows that the node has received more.
        if !is_awaited && wanted <= *offset {
            return PieceOutcome::Outdated;
        }
        // The node may also want an earlier offset, after a crash or because its disk was full.
        let taken = wanted.saturating_sub(*offset);
        if wanted == *offset {
            self.waits_for = Wait::Heartbeat;
            return PieceOutcome::Refused;
        }
        *offset = wanted;
        self.waits_for = Wait::Nothing;
        self.failures = 0;
        let carried = self.end_piece(taken, now);
        // The time was taken for the piece in flight, so a reply to an earlier one says nothing about the link.
        PieceOutcome::Taken(if is_awaited { carried } else { None })
    }

    /// The host no longer has the snapshot that this round should have carried. Returns whether to send `newest`
    /// instead.
    pub(in super::super) fn on_snapshot_gone(
        &mut self,
        round: Round,
        newest: Option<SnapshotMeta>,
        at: Moment,
    ) -> bool {
        let ProgressState::Snapshot { snapshot, .. } = &self.state else { return false };
        if self.waits_for != Wait::Reply(round) {
            return false;
        }
        match newest {
            Some(newest) if *snapshot != newest => {
                self.become_snapshot(newest, at);
                true
            }
            // The host already has a newer one than this node knows of. The next heartbeat tries again.
            Some(_) | None => {
                self.waits_for = Wait::Heartbeat;
                false
            }
        }
    }

    /// Sends a snapshot from its beginning.
    fn become_snapshot(&mut self, snapshot: SnapshotMeta, at: Moment) {
        self.state = ProgressState::Snapshot { snapshot, offset: 0 };
        self.piece_at = at.now;
        self.waits_for = Wait::Nothing;
        self.probing_since = at.round + 1;
        self.inflight.clear();
    }

    /// Ends a piece of a snapshot, of which the node has taken this many bytes. Returns them with the time that they
    /// took, or `None` if no piece was in flight.
    fn end_piece(&mut self, bytes: u64, now: Time) -> Option<Carried> {
        let took_us = self.inflight.oldest_sent_ago_us(now)?;
        self.inflight.clear();
        self.piece_at = now;
        Some(Carried { bytes: usize::try_from(bytes).unwrap_or(usize::MAX), took_us })
    }
}
