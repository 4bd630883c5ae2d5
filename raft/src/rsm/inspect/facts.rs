//! What the reader of an archive must know of each entry, without applying it. It asks for millions of them.

use std::io::{self, BufReader, Read};

use serde::Deserialize;

use crate::rsm::log::calendar::CalendarSetting;
use crate::rsm::log::decision::{Comparison, Decision};
use crate::rsm::log::entry::{self, Action, RunEntry};
use crate::rsm::log::nonce::Nonce;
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
    /// A quorum has run the call at this index without a panic.
    Ran(Index),
    BeginCheck,
    /// A quorum has agreed about the replies up to the check that began at this index. So none is aborted later.
    Agreement(Index),
    /// The nodes have come to the check that began at this index, with different replies.
    Dispute(Index),
    /// Other binaries come into force.
    InForce,
    /// An operator pauses or resumes methods.
    Pause,
    /// Attempts of tasks have ended.
    Attempts,
    #[default]
    Other,
}

impl Kind {
    /// Whether later entries may follow other rules than earlier ones.
    pub(crate) fn changes_release(self) -> bool {
        matches!(self, Self::Raise | Self::InForce)
    }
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
        Decision::EndCheck(result) => Kind::Dispute(result.check),
        Decision::Ran { index } => Kind::Ran(*index),
        Decision::InForce { .. } => Kind::InForce,
        Decision::Hold { .. } => Kind::Pause,
        Decision::Attempts(_) => Kind::Attempts,
        _ => Kind::Other,
    }
}

/// The clocks in the header of a snapshot, and the last nonce before it.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct SavedClocks {
    /// The log time. It runs only while a node leads, and never jumps.
    #[serde(default)]
    pub(crate) time_ms: u64,
    #[serde(default)]
    calendar: CalendarSetting,
    #[serde(default)]
    pub(crate) last_nonce: Option<Nonce>,
}

impl SavedClocks {
    /// Passes over the rest of the header, whose stored replies would take more memory than an archiver has.
    pub(crate) fn read(mut snapshot: impl Read) -> io::Result<Self> {
        let mut length = [0; 8];
        snapshot.read_exact(&mut length)?;
        let header = BufReader::new(snapshot.take(u64::from_le_bytes(length)));
        Ok(serde_json::from_reader(header)?)
    }

    /// What dates the entries after the snapshot.
    pub(crate) fn dates(self) -> Dates {
        let offset_ms = self.calendar.known_offset_ms();
        Dates { offset_ms, last_ms: offset_ms.map(|offset_ms| offset_ms.saturating_add(self.time_ms)) }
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
