//! What the reader of an archive must know of each entry, without applying it. It asks for millions of them.

use std::io::{self, Read};

use crate::rsm::log::decision::{Comparison, Decision};
use crate::rsm::log::entry::{self, Action, RunEntry};
use crate::rsm::state::header::SnapshotHeader;
use crate::services::raft::{Entry, Index, Payload};

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Facts {
    pub(crate) kind: Kind,
    /// The log time. Only commands and decisions have one.
    pub(crate) at_ms: Option<u64>,
    /// The leader's date, if the entry corrects the calendar.
    pub(crate) wall_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Kind {
    /// It runs a command or a timer.
    Call,
    /// It raises a version, and may run an upgrade method.
    Raise,
    /// It aborts the call or the upgrade at this index.
    Abort(Index),
    BeginCheck,
    /// A quorum has agreed about the replies up to the check that began at this index. So none is aborted later.
    Agreement(Index),
    #[default]
    Other,
}

impl Facts {
    pub(crate) fn of(entry: &Entry) -> Self {
        let Payload::Command(command) = &entry.payload else { return Self::default() };
        if let Some(RunEntry { stamp, .. }) = RunEntry::recognize(command) {
            return Self { kind: Kind::Call, at_ms: Some(stamp.at), wall_ms: stamp.wall };
        }
        if Decision::is_in(command) {
            let Ok(Some((decision, at_ms))) = Decision::read(command, entry.term) else { return Self::default() };
            let wall_ms = if let Decision::ResetDate { wall } = decision { Some(wall) } else { None };
            return Self { kind: kind_of(&decision), at_ms: Some(at_ms), wall_ms };
        }
        let is_strict = false;
        let Ok(Some(parsed)) = entry::Entry::read(command, is_strict) else { return Self::default() };
        let is_call = matches!(parsed.action, Action::Run { .. } | Action::Timer);
        Self { kind: if is_call { Kind::Call } else { Kind::Other }, at_ms: Some(parsed.at), wall_ms: parsed.wall }
    }
}

fn kind_of(decision: &Decision) -> Kind {
    match decision {
        Decision::Raise { .. } => Kind::Raise,
        Decision::Abort { index, .. } => Kind::Abort(*index),
        Decision::BeginCheck { .. } => Kind::BeginCheck,
        Decision::EndCheck(result) if matches!(result.replies, Comparison::Agreed { .. }) => {
            Kind::Agreement(result.check)
        }
        _ => Kind::Other,
    }
}

/// Gives consecutive entries their dates, by the clocks of their leaders, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Dates {
    /// The date at which log time was 0, if that is known.
    pub(crate) offset_ms: Option<u64>,
    /// The date of the last entry that had one.
    pub(crate) last_ms: Option<u64>,
}

impl Dates {
    /// Continues after the last entry of a snapshot.
    pub(crate) fn after_snapshot(snapshot: impl Read) -> io::Result<Self> {
        let header = SnapshotHeader::read(snapshot)?;
        let offset_ms = header.calendar.known_offset_ms();
        Ok(Self { offset_ms, last_ms: offset_ms.map(|offset_ms| offset_ms.saturating_add(header.time_ms)) })
    }

    /// The date of the next entry. One without a log time has that of the entry before it.
    pub(crate) fn next(&mut self, facts: &Facts) -> Option<u64> {
        let Some(at_ms) = facts.at_ms else { return self.last_ms };
        if let Some(wall_ms) = facts.wall_ms {
            self.offset_ms = Some(wall_ms.saturating_sub(at_ms));
        }
        self.last_ms = self.offset_ms.map(|offset_ms| offset_ms.saturating_add(at_ms)).or(self.last_ms);
        self.last_ms
    }
}
