//! Says what the entries of a log do, and when, without applying them.

use std::collections::{HashMap, VecDeque};
use std::io::Read;

use serde_json::json;
use traitwire_raft_client::replicated::call::LoggedCall;

use super::date;
use crate::reflect::json::on_one_line;
use crate::rsm::idempotency::LoggedKey;
use crate::rsm::log::decision::Decision;
use crate::rsm::log::entry::{Action, Entry};
use crate::rsm::state::header::SnapshotHeader;
use crate::services::raft::{Command, Index, Term};
use crate::services::rsm::Ticket;

/// How many request ids and keys are remembered, to recognize repeats. That takes about 50 MiB.
const REMEMBERED_MAX: usize = 250_000;

/// The method by which an operator pauses and resumes.
pub(crate) const PAUSE_METHOD: &str = "rsm.pause";

/// What one entry does.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct EntryDescription {
    /// `run` for a command, or else what Traitwire itself does.
    pub(crate) action: &'static str,
    /// The date at which the leader has written it, if the log shows that.
    pub(crate) date: Option<String>,
    pub(crate) caller: Option<String>,
    /// `None` unless it is a call of a replicated service, or a pause.
    pub(crate) method: Option<String>,
    /// The arguments of that call, or the whole command of another state machine, as one line of JSON.
    pub(crate) arguments: Option<String>,
    /// The earlier entry with the same request id or idempotency key, if the log shows one.
    pub(crate) repeats: Option<Index>,
    request_id: Option<Ticket>,
    key: Option<LoggedKey>,
    /// The log time.
    at_ms: u64,
    /// The leader's date, if the entry corrects the calendar.
    wall_ms: Option<u64>,
}

impl EntryDescription {
    /// Describes an entry without its date. `None` for text that is not an entry of a state machine.
    pub(crate) fn new(payload: &[u8], term: Term) -> Option<Self> {
        Self::of(&Command::from_json(String::from_utf8(payload.to_vec()).ok()?).ok()?, term)
    }

    /// The same for a command that is known to be JSON.
    pub(crate) fn of(command: &Command, term: Term) -> Option<Self> {
        if Decision::is_in(command) {
            let (decision, at_ms) = Decision::read(command, term).ok()??;
            let wall_ms = if let Decision::ResetDate { wall } = decision { Some(wall) } else { None };
            return Some(Self { action: name_of(&decision), at_ms, wall_ms, ..Self::of_pause(decision) });
        }
        let is_strict = false;
        let Entry { at, wall, by, action, .. } = Entry::read(command, is_strict).ok()??;
        let stamped = |action| Self { action, caller: by.clone(), at_ms: at, wall_ms: wall, ..Self::default() };
        Some(match action {
            Action::Run { command, ticket: request_id, key, .. } => {
                let (method, arguments) = match LoggedCall::parts(command.get()) {
                    Ok((method, arguments)) => (Some(method.to_owned()), arguments),
                    Err(_) => (None, command.get()),
                };
                Self { method, arguments: Some(on_one_line(arguments)), request_id, key, ..stamped("run") }
            }
            Action::Timer => stamped("run_first_timer"),
            Action::OpenSession => stamped("open_session"),
            Action::KnowCommands(_) => stamped("know_commands"),
            Action::Compare { .. } => stamped("end_check"),
        })
    }

    /// Shows a decision that pauses or resumes as the operator's call. It is empty for any other.
    fn of_pause(decision: Decision) -> Self {
        let Decision::Hold { methods, reason, by: caller, .. } = decision else { return Self::default() };
        let methods = Vec::from_iter(methods.into_keys());
        let arguments = json!({ "methods": methods, "reason": reason }).to_string();
        Self { caller, method: Some(PAUSE_METHOD.to_owned()), arguments: Some(arguments), ..Self::default() }
    }

    /// Whether the entry changes the date that belongs to a log time.
    pub(crate) fn corrects_calendar(&self) -> bool {
        self.wall_ms.is_some()
    }
}

fn name_of(decision: &Decision) -> &'static str {
    match decision {
        Decision::Begin(_) | Decision::Bootstrap { .. } => "bootstrap",
        Decision::Raise { .. } => "raise_version",
        Decision::BeginCheck { .. } => "begin_check",
        Decision::EndCheck(_) => "end_check",
        Decision::Abort { .. } => "abort_command",
        Decision::Ran { .. } => "confirm_command",
        Decision::ExpireReplies { .. } => "expire_replies",
        Decision::FreeKeys => "free_keys",
        Decision::RetryTimers => "retry_timers",
        Decision::ResetDate { .. } => "reset_date",
        Decision::Limits(_) => "set_limits",
        Decision::InForce { .. } => "set_binaries_in_force",
        Decision::DropKeys { .. } => "drop_keys",
        Decision::Attempts(_) => "end_attempts",
        Decision::Hold { reason: Some(_), .. } => "pause_command",
        Decision::Hold { reason: None, .. } => "resume_command",
    }
}

/// What a caller sends again with each copy of one command.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Request {
    Numbered { session: u64, number: u64 },
    Keyed(String),
}

/// Recognizes the entries that repeat an earlier one. Such a copy runs only if that was refused.
#[derive(Default)]
pub(crate) struct Repeats {
    /// The first entry of each request, and the log time at which its key expires.
    first: HashMap<Request, (Index, u64)>,
    oldest_first: VecDeque<Request>,
}

impl Repeats {
    /// Notes an entry, and returns the index of an earlier one with the same request id or idempotency key.
    pub(crate) fn note(&mut self, index: Index, entry: &EntryDescription) -> Option<Index> {
        let mut repeated = None;
        if let Some(Ticket { session, number, .. }) = entry.request_id {
            repeated = self.find_or_add(Request::Numbered { session, number }, index, entry.at_ms, u64::MAX);
        }
        if let Some(key) = entry.key {
            let expires_ms = entry.at_ms.saturating_add(key.lifetime_s.saturating_mul(1_000));
            repeated = self.find_or_add(Request::Keyed(key.into()), index, entry.at_ms, expires_ms).or(repeated);
        }
        repeated
    }

    fn find_or_add(&mut self, request: Request, index: Index, now_ms: u64, expires_ms: u64) -> Option<Index> {
        match self.first.get(&request) {
            // An entry at this index or a later one was replaced by a new leader.
            Some((first, expires_ms)) if *first < index && now_ms < *expires_ms => return Some(*first),
            Some(_) => {}
            None => self.oldest_first.push_back(request.clone()),
        }
        self.first.insert(request, (index, expires_ms));
        if self.oldest_first.len() > REMEMBERED_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.first.remove(&oldest);
        }
        None
    }
}

/// Finds the dates of entries, which come in the order of their records.
///
/// An entry has only its log time. Its date is that plus the *offset*, which the last entry with a date has set.
#[derive(Default)]
pub(crate) struct EntryDates {
    /// The offset before the first correction in the log, if that is known.
    first_offset_ms: Option<u64>,
    /// The index of each correction so far, and the offset from there on.
    corrections: Vec<(Index, u64)>,
}

impl EntryDates {
    /// Begins with the offset in a snapshot. No entry in the log may correct the calendar up to the snapshot's index,
    /// since those before that correction had another offset.
    pub(crate) fn from_snapshot(snapshot: impl Read) -> Self {
        let first_offset_ms = SnapshotHeader::read(snapshot).ok().and_then(|header| header.calendar.known_offset_ms());
        Self { first_offset_ms, corrections: Vec::new() }
    }

    /// Gives the entry at `index` its date, if the offset is known.
    pub(crate) fn add_date(&mut self, index: Index, entry: &mut EntryDescription) {
        // A new leader has replaced the entries from this index on.
        while self.corrections.pop_if(|(corrected_at, _)| *corrected_at >= index).is_some() {}
        if let Some(wall_ms) = entry.wall_ms {
            self.corrections.push((index, wall_ms.saturating_sub(entry.at_ms)));
        }
        let offset_ms = self.corrections.last().map(|(_, offset_ms)| *offset_ms).or(self.first_offset_ms);
        entry.date = offset_ms.and_then(|offset_ms| date(entry.at_ms.saturating_add(offset_ms)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_the_date_of_the_last_correction_that_is_still_in_the_log() {
        let mut dates = EntryDates::default();
        for (index, at, wall, expected) in [
            (1, 500, None, None),
            (2, 1_000, Some(61_000), Some("1970-01-01T00:01:01.000Z")),
            (3, 2_000, Some(122_000), Some("1970-01-01T00:02:02.000Z")),
            (4, 2_500, None, Some("1970-01-01T00:02:02.500Z")),
            (3, 3_000, None, Some("1970-01-01T00:01:03.000Z")),
        ] {
            let json = serde_json::json!({ "format": 3, "id": 7, "at": at, "wall": wall, "action": "timer" });
            let mut entry = EntryDescription::new(json.to_string().as_bytes(), 1).unwrap();
            dates.add_date(index, &mut entry);
            assert_eq!(entry.date.as_deref(), expected, "{json}");
        }
    }

    #[test]
    fn a_copy_repeats_the_first_entry_with_its_request_id_or_its_unexpired_key() {
        let numbered = |number| Some(Ticket { session: 7, number, answered_below: 0 });
        let key_for_a_minute = Some(LoggedKey::from_words([1, 2, 3, 60]));
        let mut repeats = Repeats::default();
        for (index, at_ms, request_id, key, expected) in [
            (1, 0, numbered(1), None, None),
            (2, 0, numbered(2), key_for_a_minute, None),
            (3, 0, numbered(1), None, Some(1)),
            (4, 59_000, None, key_for_a_minute, Some(2)),
            (5, 60_000, None, key_for_a_minute, None),
            (6, 60_000, None, None, None),
            (5, 61_000, None, key_for_a_minute, None),
        ] {
            let entry = EntryDescription { at_ms, request_id, key, ..EntryDescription::default() };
            assert_eq!(repeats.note(index, &entry), expected, "entry {index}");
        }
    }

    #[test]
    fn a_command_shows_its_caller_and_its_arguments_on_one_line() {
        let json = "{\"id\":7,\"by\":\"ada\",\"action\":{\"run\":{\"command\":{\"jobs.add\":{\n\"task\":\"a\"}}}}}";
        let entry = EntryDescription::new(json.as_bytes(), 1).unwrap();
        let shown = [entry.caller, entry.method, entry.arguments].map(Option::unwrap);
        assert_eq!(shown, ["ada", "jobs.add", r#"{ "task":"a"}"#]);
        assert_eq!(EntryDescription::new(b"\"of another user of the log\"", 1), None);
    }
}
