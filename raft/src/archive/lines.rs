//! Calls as lines of JSON, for `log` and for the list of what a rerun has changed.
//!
//! Arguments and replies are added as text, because a `Value` would round large numbers.

use serde_json::value::RawValue;
use traitwire_raft_client::replicated::call::{LoggedCall, read_outcome};

use super::changes::Change;
use crate::reflect::json::{is_same_json, on_one_line, quoted};
use crate::rsm::effects::StoredTask;
use crate::rsm::inspect::date;
use crate::rsm::inspect::entries::EntryDescription;
use crate::rsm::machine::task_id::StoredKey;
use crate::rsm::playback::{Outcome, Played};
use crate::rsm::rerun::Compared;
use crate::services::raft::{Entry, Index, Payload};

/// A command, a timer or a task.
pub(crate) struct CallLine {
    pub(crate) revision: Index,
    pub(crate) date_ms: Option<u64>,
    pub(crate) caller: Option<String>,
    pub(crate) method: Option<String>,
    /// The stored key of a timer or a task.
    key: Option<String>,
    arguments: String,
    /// The earlier call with the same request id or idempotency key.
    pub(crate) repeats: Option<Index>,
    /// `None` if it is not known.
    pub(crate) outcome: Option<Outcome>,
    /// How a rerun changes it.
    change: Option<Change>,
    /// How it ends there. No task runs in a rerun.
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
            key: None,
            arguments,
            repeats,
            outcome: None,
            change: None,
            rerun: None,
        })
    }

    /// `None` for a command.
    pub(crate) fn of_timer(revision: Index, date_ms: Option<u64>, played: &Played) -> Option<Self> {
        let timer = played.timer.as_ref()?;
        let (method, arguments) = LoggedCall::parts(timer.call()).ok()?;
        Some(Self {
            revision,
            date_ms,
            caller: None,
            method: Some(method.to_owned()),
            key: Some(timer.key().to_owned()),
            arguments: on_one_line(arguments),
            repeats: None,
            outcome: Some(played.outcome.clone()),
            change: None,
            rerun: None,
        })
    }

    /// A task that only one history has. Its revision is that of the call that has started it.
    pub(crate) fn of_task(task: &StoredTask, change: Change) -> Self {
        Self {
            revision: task.number.revision,
            date_ms: None,
            caller: None,
            method: Some(task.method().to_owned()),
            key: Some(task.id.clone()),
            arguments: on_one_line(task.arguments()),
            repeats: None,
            outcome: None,
            change: Some(change),
            rerun: None,
        }
    }

    /// The calls of one entry that go differently in a rerun. A timer that has run only in the original history has the
    /// outcome `skipped` in the new one.
    pub(crate) fn changes(revision: Index, date_ms: Option<u64>, entry: &Entry, ran: Compared) -> Vec<Self> {
        let Compared { before, after, difference, own_timers, gone_tasks, .. } = ran;
        let only_in_rerun = |played: &Played| {
            let line = Self::of_timer(revision, date_ms, played)?;
            Some(Self { outcome: None, change: Some(Change::TimerNew), rerun: Some(played.outcome.clone()), ..line })
        };
        let mut lines: Vec<_> = own_timers.iter().filter_map(only_in_rerun).collect();
        lines.extend(gone_tasks.iter().map(|task| Self::of_task(task, Change::TaskGone)));
        let rerun = match (&before, after) {
            (Some(before), Some(after)) if has_same_call(before, &after) => {
                Change::of(&before.outcome, &after.outcome, difference).map(|change| (change, after.outcome))
            }
            (_, after) => {
                lines.extend(after.as_ref().and_then(only_in_rerun));
                Some((Change::TimerGone, Outcome::Skipped))
            }
        };
        if let Some(before) = before
            && let Some((change, rerun)) = rerun
        {
            let command = || Self::of_command(revision, date_ms, describe(entry)?);
            let line = Self::of_timer(revision, date_ms, &before).or_else(command);
            lines.extend(line.map(|line| Self {
                outcome: Some(before.outcome),
                change: Some(change),
                rerun: Some(rerun),
                ..line
            }));
        }
        lines
    }

    pub(crate) fn change(&self) -> Option<Change> {
        self.change
    }

    pub(crate) fn json(&self) -> String {
        let or_null = |text: Option<&str>| text.map_or("null".to_owned(), quoted);
        let mut members = vec![
            format!(r#""revision":{}"#, self.revision),
            format!(r#""date":{}"#, or_null(self.date_ms.and_then(date).as_deref())),
            format!(r#""caller":{}"#, or_null(self.caller.as_deref())),
            format!(r#""method":{}"#, or_null(self.method.as_deref())),
        ];
        if let Some(StoredKey { task, key, .. }) = self.key.as_deref().map(StoredKey::parse) {
            let kind = if task.is_some() { "task" } else { "timer" };
            members.push(format!(r#""{kind}":{}"#, quoted(key)));
        }
        members.push(format!(r#""arguments":{}"#, self.arguments));
        members.extend(self.repeats.map(|first| format!(r#""repeats":{first}"#)));
        members.extend(self.outcome.as_ref().map(outcome_members));
        members.extend(self.change.map(|change| format!(r#""change":"{}""#, change.name())));
        members.extend(self.rerun.as_ref().map(|outcome| format!(r#""rerun":{{{}}}"#, outcome_members(outcome))));
        format!("{{{}}}", members.join(","))
    }
}

/// Whether both have run the command of their entry, or equal timers.
fn has_same_call(one: &Played, other: &Played) -> bool {
    match (&one.timer, &other.timer) {
        (None, None) => true,
        (Some(one), Some(other)) => one.key() == other.key() && is_same_json(one.call(), other.call()),
        (Some(_), None) | (None, Some(_)) => false,
    }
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
