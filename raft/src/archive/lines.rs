//! Calls as lines of JSON, for `log` and for the list of what a rerun has changed.
//!
//! Arguments and replies are added as text, because a `Value` would round large numbers.

use serde_json::Value;
use serde_json::value::RawValue;
use traitwire_raft_client::replicated::call::{LoggedCall, read_outcome};

use crate::reflect::json::{on_one_line, quoted};
use crate::rsm::inspect::date;
use crate::rsm::inspect::entries::EntryDescription;
use crate::rsm::playback::{Outcome, Played};
use crate::rsm::rerun::Compared;
use crate::services::raft::{Entry, Index, Payload};

/// A command or a timer.
pub(crate) struct CallLine {
    pub(crate) revision: Index,
    pub(crate) date_ms: Option<u64>,
    pub(crate) caller: Option<String>,
    pub(crate) method: Option<String>,
    timer_key: Option<String>,
    arguments: String,
    /// The earlier call with the same request id or idempotency key.
    pub(crate) repeats: Option<Index>,
    /// `None` if it is not known.
    pub(crate) outcome: Option<Outcome>,
    /// How it ends in a rerun.
    rerun: Option<Outcome>,
}

pub(crate) fn describe(entry: &Entry) -> Option<EntryDescription> {
    let Payload::Command(command) = &entry.payload else { return None };
    EntryDescription::of(command, entry.term)
}

impl CallLine {
    /// `None` unless the entry has a command. One for a timer does not say which.
    pub(crate) fn of_command(revision: Index, date_ms: Option<u64>, entry: EntryDescription) -> Option<Self> {
        let EntryDescription { caller, method, arguments, repeats, .. } = entry;
        let arguments = arguments?;
        Some(Self {
            revision,
            date_ms,
            caller,
            method,
            timer_key: None,
            arguments,
            repeats,
            outcome: None,
            rerun: None,
        })
    }

    /// `None` for a command.
    pub(crate) fn of_timer(revision: Index, date_ms: Option<u64>, played: &Played) -> Option<Self> {
        let timer = played.timer.as_ref()?;
        let (method, arguments) = LoggedCall::parts(timer.call()).ok()?;
        // The stored key begins with the name of its service and a space.
        let key = timer.key().split_once(' ').map_or(timer.key(), |(_, key)| key);
        Some(Self {
            revision,
            date_ms,
            caller: None,
            method: Some(method.to_owned()),
            timer_key: Some(key.to_owned()),
            arguments: on_one_line(arguments),
            repeats: None,
            outcome: Some(played.outcome.clone()),
            rerun: None,
        })
    }

    /// The calls of one entry that a rerun has skipped or has given another outcome. A timer that has run in only one
    /// of the histories counts as skipped in the other.
    pub(crate) fn changes(revision: Index, date_ms: Option<u64>, entry: &Entry, ran: Compared) -> Vec<Self> {
        let Compared { before, after, own_timers } = ran;
        let only_in_rerun = |played: &Played| {
            let line = Self::of_timer(revision, date_ms, played)?;
            Some(Self { outcome: None, rerun: Some(played.outcome.clone()), ..line })
        };
        let mut lines: Vec<_> = own_timers.iter().filter_map(only_in_rerun).collect();
        let timer_call = |played: &Played| played.timer.as_ref().map(|timer| [timer.key(), timer.call()].concat());
        let mut rerun = Outcome::Skipped;
        if let Some(after) = after {
            if before.as_ref().is_some_and(|before| timer_call(before) == timer_call(&after)) {
                rerun = after.outcome;
            } else {
                lines.extend(only_in_rerun(&after));
            }
        }
        if let Some(before) = before
            && !is_same(&before.outcome, &rerun)
        {
            let command = || Self::of_command(revision, date_ms, describe(entry)?);
            let line = Self::of_timer(revision, date_ms, &before).or_else(command);
            lines.extend(line.map(|line| Self { outcome: Some(before.outcome), rerun: Some(rerun), ..line }));
        }
        lines
    }

    pub(crate) fn is_skipped(&self) -> bool {
        self.rerun == Some(Outcome::Skipped)
    }

    pub(crate) fn json(&self) -> String {
        let or_null = |text: Option<&str>| text.map_or("null".to_owned(), quoted);
        let mut members = vec![
            format!(r#""revision":{}"#, self.revision),
            format!(r#""date":{}"#, or_null(self.date_ms.and_then(date).as_deref())),
            format!(r#""caller":{}"#, or_null(self.caller.as_deref())),
            format!(r#""method":{}"#, or_null(self.method.as_deref())),
        ];
        members.extend(self.timer_key.as_deref().map(|key| format!(r#""timer":{}"#, quoted(key))));
        members.push(format!(r#""arguments":{}"#, self.arguments));
        members.extend(self.repeats.map(|first| format!(r#""repeats":{first}"#)));
        members.extend(self.outcome.as_ref().map(outcome_members));
        members.extend(self.rerun.as_ref().map(|outcome| format!(r#""rerun":{{{}}}"#, outcome_members(outcome))));
        format!("{{{}}}", members.join(","))
    }
}

/// Whether two outcomes are equal. Two copies of a hash map write their keys in different orders.
fn is_same(one: &Outcome, other: &Outcome) -> bool {
    if one == other {
        return true;
    }
    let (Outcome::Ran(one), Outcome::Ran(other)) = (one, other) else { return false };
    let value = |reply: &str| serde_json::from_str::<Value>(reply).ok();
    // The lengths tell large numbers apart that a `Value` rounds alike.
    one.len() == other.len() && value(one).is_some_and(|one| Some(one) == value(other))
}

fn outcome_members(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Repeat => r#""outcome":"repeat""#.to_owned(),
        Outcome::Skipped => r#""outcome":"skipped""#.to_owned(),
        Outcome::NotExecuted(message) => {
            format!(r#""outcome":"not_executed","error":{{"message":{}}}"#, quoted(message))
        }
        Outcome::Ran(stored) => match read_outcome(RawValue::from_string(stored.clone()).unwrap_or_default()) {
            Ok(reply) => format!(r#""outcome":"ok","reply":{}"#, on_one_line(&String::from_utf8_lossy(&reply))),
            Err(error) => format!(r#""outcome":"error","error":{}"#, serde_json::to_string(&error).unwrap_or_default()),
        },
    }
}
