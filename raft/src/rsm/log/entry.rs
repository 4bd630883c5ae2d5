//! The entries that callers and timers cause: commands and sessions.
//!
//! They have format 1, without a number, format 3 if they name a caller, have a date or run a timer, format 4 if they
//! have an idempotency key, and format 5 if that key may use the reserve. The other entries are in `decision.rs`.
//!
//! One thread has consensus and all commands, so it applies a command in a single pass over its JSON: [`RunEntry`]
//! writes and recognizes what surrounds the command without a parser. [`Entry`] is the general form.

use std::fmt::{self, Write as _};

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::decision::Decision;
use crate::rsm::idempotency::LoggedKey;
use crate::services::raft::{Command, Index, NodeId};
use crate::services::rsm::Ticket;
use crate::storage::format::{self, FormatError};

/// The newest format of entries.
const ENTRY_FORMAT: u32 = 7;

/// The formats that actions need: a plain command, a timer, a command with an idempotency key, and one that also says
/// that it frees space.
const PLAIN_FORMAT: u32 = 1;
const TIMER_FORMAT: u32 = 3;
const KEY_FORMAT: u32 = 4;
const FREES_SPACE_FORMAT: u32 = 5;

/// One entry, as a JSON parser reads it.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::rsm) struct Entry<'a> {
    /// A random id, by which the waiting caller is found.
    pub(in crate::rsm) id: u64,
    /// The client that opens a session, as a hash of its name. With it, `id` is the name of the session.
    #[serde(default)]
    pub(in crate::rsm) owner: Option<u64>,
    /// The log time at which the leader received the entry, in milliseconds.
    #[serde(default)]
    pub(in crate::rsm) at: u64,
    /// See [`Stamp::wall`].
    #[serde(default)]
    pub(in crate::rsm) wall: Option<u64>,
    /// The name of the caller.
    #[serde(default)]
    pub(in crate::rsm) by: Option<String>,
    #[serde(borrow)]
    pub(in crate::rsm) action: Action<'a>,
}

/// What an entry does.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::rsm) enum Action<'a> {
    /// Runs a command.
    Run {
        /// With a request id, the command runs only once.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ticket: Option<Ticket>,
        /// The idempotency key, which has the same effect for a caller without a session.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<LoggedKey>,
        /// Whether the key may exceed the limit of keys a little, because its command frees space. The leader says
        /// that, since the binaries of the nodes may disagree.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        frees_space: bool,
        #[serde(borrow)]
        command: &'a RawValue,
    },
    /// Runs the first timer, if that is due.
    Timer,
    /// Begins a session.
    OpenSession,
    /// States that every voter understands these commands.
    KnowCommands(Vec<String>),
    /// Only old logs have this. Its digest has format 1 and is not compared, so it only records the log time.
    Compare {
        index: Index,
        digest: u32,
        #[serde(default)]
        agreed: Vec<NodeId>,
    },
}

impl<'a> Entry<'a> {
    /// Reads an entry. `None` if the text is not an entry at all: another user of the log has written it.
    ///
    /// Without `is_strict`, an entry that cannot be read also gives `None`, and unknown fields are ignored.
    ///
    /// # Errors
    /// If the entry has a newer format, or if it is read strictly and has anything that this release does not know.
    pub(in crate::rsm) fn read(command: &'a Command, is_strict: bool) -> Result<Option<Self>, FormatError> {
        /// The fields that tell an entry of any format from other JSON.
        #[derive(Deserialize)]
        struct RequiredFields {
            #[serde(rename = "id")]
            _id: u64,
            #[serde(rename = "action")]
            _action: IgnoredAny,
        }
        let json = command.json();
        // This refuses only a newer format. Any other text passes.
        format::check(json.as_bytes(), ENTRY_FORMAT)?;
        if !is_strict {
            return Ok(serde_json::from_str(json).ok());
        }
        let is_entry = json.starts_with('{') && serde_json::from_str::<RequiredFields>(json).is_ok();
        if !is_entry {
            return Ok(None);
        }
        // Unlike serde alone, this fails at an unknown field.
        format::read(json.as_bytes(), ENTRY_FORMAT).map(Some)
    }
}

/// What a leader adds to a command.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(in crate::rsm) struct Stamp<'a> {
    /// The log time, in milliseconds.
    pub(in crate::rsm) at: u64,
    /// The system time in milliseconds since 1970, if the calendar needs a correction.
    pub(in crate::rsm) wall: Option<u64>,
    /// The name of the caller.
    pub(in crate::rsm) by: Option<&'a str>,
}

impl Stamp<'_> {
    /// Writes an entry up to the value of its action, such as `{"id":7,"at":1500,"action":`.
    ///
    /// `action_format` is the format that the action needs. The entry gets the lowest format that holds both the action
    /// and the stamp. For a plain command, that is also the shortest text.
    fn write(self, id: u64, action_format: u32, text: &mut String) -> fmt::Result {
        let Self { at, wall, by } = self;
        // Format 1 has no number. A timer, a date or a caller needs format 3, and an idempotency key needs format 4.
        let opening = match action_format {
            FREES_SPACE_FORMAT => r#"{"format":5,"#,
            KEY_FORMAT => r#"{"format":4,"#,
            PLAIN_FORMAT if wall.is_none() && by.is_none() => "{",
            _ => r#"{"format":3,"#,
        };
        text.write_str(opening)?;
        write_number(r#""id":"#, id, text);
        write_number(r#""at":"#, at, text);
        if let Some(wall) = wall {
            write_number(r#""wall":"#, wall, text);
        }
        if let Some(by) = by {
            let quoted = serde_json::to_string(by).map_err(|_| fmt::Error)?;
            write!(text, r#""by":{quoted},"#)?;
        }
        text.write_str(r#""action":"#)
    }
}

/// Writes `prefix`, a number and a comma, at a fraction of the cost of `write!`.
fn write_number(prefix: &str, number: u64, text: &mut String) {
    text.push_str(prefix);
    text.push_str(itoa::Buffer::new().format(number));
    text.push(',');
}

/// An entry that runs the first timer, if that is due.
pub(in crate::rsm) fn timer(id: u64, stamp: Stamp<'_>) -> Command {
    let mut text = String::new();
    stamp.write(id, TIMER_FORMAT, &mut text).expect("writing to a string cannot fail");
    Command::from_json(text + r#""timer"}"#).expect("it is JSON")
}

/// An entry that runs a command, which nearly all entries do.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::rsm) struct RunEntry<'a> {
    pub(in crate::rsm) id: u64,
    pub(in crate::rsm) stamp: Stamp<'a>,
    pub(in crate::rsm) ticket: Option<Ticket>,
    pub(in crate::rsm) key: Option<LoggedKey>,
    /// See [`Action::Run`]. Such entries are rare, and only the parser reads them.
    pub(in crate::rsm) frees_space: bool,
    pub(in crate::rsm) command: &'a str,
}

impl<'a> RunEntry<'a> {
    /// Encodes entries for the log, each as its head, its command and the closing braces. The commands are copied
    /// without a parser, so they must be valid JSON.
    pub(in crate::rsm) fn encode(entries: &[Self]) -> Vec<Command> {
        /// The usual length of what precedes a command.
        const HEAD_BYTES: usize = 160;
        let mut heads = String::with_capacity(HEAD_BYTES * entries.len());
        let mut head_ranges = Vec::with_capacity(entries.len());
        for entry in entries {
            let start = heads.len();
            entry.write_head(&mut heads).expect("writing to a string cannot fail");
            head_ranges.push(start..heads.len());
        }
        // The three braces close `run`, the action and the entry.
        let parts = entries.iter().zip(&head_ranges).map(|(entry, head)| [&heads[head.clone()], entry.command, "}}}"]);
        // `pack` joins the parts of each entry. All results share one buffer.
        Command::pack(parts).collect()
    }

    /// Writes all that precedes the command, such as `{"id":7,"at":1500,"action":{"run":{"command":`.
    fn write_head(&self, text: &mut String) -> fmt::Result {
        let action_format = match self.key {
            Some(_) if self.frees_space => FREES_SPACE_FORMAT,
            Some(_) => KEY_FORMAT,
            None => PLAIN_FORMAT,
        };
        self.stamp.write(self.id, action_format, text)?;
        text.write_str(r#"{"run":{"#)?;
        if let Some(Ticket { session, number, answered_below }) = self.ticket {
            write!(text, r#""ticket":{{"session":{session},"number":{number},"answered_below":{answered_below}}},"#)?;
        }
        if let Some(key) = self.key {
            text.write_str(r#""key":""#)?;
            key.write(text);
            text.write_str("\",")?;
            if self.frees_space {
                text.write_str(r#""frees_space":true,"#)?;
            }
        }
        text.write_str(r#""command":"#)
    }

    /// Recognizes an entry by the beginning and the end that [`encode`] gives it, so that only the state machine reads
    /// the command between them. `None` if the entry needs a parser. The simplest such entry is
    /// `{"id":7,"at":1500,"action":{"run":{"command":...}}}`.
    ///
    /// If other JSON members follow the command, they end up in `command`, which is then not valid JSON.
    pub(in crate::rsm) fn recognize(entry: &'a Command) -> Option<Self> {
        let mut rest = entry.json().strip_prefix('{')?;
        if let Some(after) = rest.strip_prefix(r#""format":3,"#).or_else(|| rest.strip_prefix(r#""format":4,"#)) {
            rest = after;
        }
        let id = number_after(r#""id":"#, &mut rest)?;
        let at = number_after(r#","at":"#, &mut rest)?;
        let wall = number_after(r#","wall":"#, &mut rest);
        let mut by = None;
        if let Some(from_name) = rest.strip_prefix(r#","by":""#) {
            let (name, after) = from_name.split_once('"')?;
            // Only a parser can undo escapes.
            if name.contains('\\') {
                return None;
            }
            by = Some(name);
            rest = after;
        }
        rest = rest.strip_prefix(r#","action":{"run":{"#)?;
        let mut ticket = None;
        if let Some(session) = number_after(r#""ticket":{"session":"#, &mut rest) {
            let number = number_after(r#","number":"#, &mut rest)?;
            let answered_below = number_after(r#","answered_below":"#, &mut rest)?;
            rest = rest.strip_prefix("},")?;
            ticket = Some(Ticket { session, number, answered_below });
        }
        let mut key = None;
        if let Some(from_key) = rest.strip_prefix(r#""key":""#) {
            let (key_text, after) = from_key.split_at_checked(LoggedKey::TEXT_BYTES)?;
            key = Some(LoggedKey::read(key_text)?);
            rest = after.strip_prefix("\",")?;
        }
        let command = rest.strip_prefix(r#""command":"#)?.strip_suffix("}}}")?.trim_ascii();
        Some(Self { id, stamp: Stamp { at, wall, by }, ticket, key, frees_space: false, command })
    }
}

/// Takes `prefix` and the number after it from the beginning of `text`. If they are not there, `text` stays as it is.
#[inline]
fn number_after(prefix: &str, text: &mut &str) -> Option<u64> {
    let rest = text.strip_prefix(prefix)?;
    let mut number: u64 = 0;
    let mut digit_count = 0;
    for digit in rest.bytes().take_while(u8::is_ascii_digit) {
        number = number.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
        digit_count += 1;
    }
    if digit_count == 0 {
        return None;
    }
    *text = &rest[digit_count..];
    Some(number)
}

/// Whether an entry runs a command or a timer of the state machine, unlike a decision or the opening of a session. An
/// entry that cannot be read counts too, because it may be a command of another version.
pub(crate) fn runs_command(entry: &Command) -> bool {
    if Decision::is_in(entry) {
        // The term does not matter here, only whether the decision can be read.
        return Decision::read(entry, 0).is_err();
    }
    let is_strict = true;
    match Entry::read(entry, is_strict) {
        Ok(Some(entry)) => matches!(entry.action, Action::Run { .. } | Action::Timer),
        Ok(None) | Err(_) => true,
    }
}

/// Encodes an entry of format 1 for the log. The parameters are the fields of [`Entry`].
pub(in crate::rsm) fn encode(id: u64, owner: Option<u64>, at: u64, action: &Action<'_>) -> Command {
    #[derive(Serialize)]
    struct Borrowed<'a, 'b> {
        id: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        owner: Option<u64>,
        at: u64,
        action: &'a Action<'b>,
    }
    Command::new(&Borrowed { id, owner, at, action }).expect("it has string keys and no other way to fail")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Nodes of different versions must read the same in an entry, whether they recognize it or parse it.
        #[test]
        fn a_recognized_entry_is_what_the_parser_reads(
            (id, at) in any::<(u64, u64)>(),
            ticket in any::<Option<[u64; 3]>>(),
            key in any::<Option<[u64; 4]>>(),
            text in ".{0,12}",
            (wall, by) in (any::<Option<u64>>(), prop::option::of("[a-zä\"\\\\]{0,4}")),
            inserted in prop::sample::select(vec![" ", "-", "0", ".5", "e1", "99999", r#","x":1"#, r#"},"x":{"#]),
        ) {
            let ticket = ticket.map(|[session, number, answered_below]| Ticket { session, number, answered_below });
            let command = serde_json::value::to_raw_value(&serde_json::json!({ "put": { "key": text } })).unwrap();
            let action = Action::Run { ticket, key: None, frees_space: false, command: &command };
            let entry = encode(id, None, at, &action);
            let stamp = Stamp { at, ..Stamp::default() };
            let key = key.map(LoggedKey::from_words);
            let run = || RunEntry { id, stamp, ticket, key: None, frees_space: false, command: command.get() };
            prop_assert_eq!(RunEntry::recognize(&entry), Some(run()));
            prop_assert_eq!(RunEntry::encode(&[run(), run()]), [entry.clone(), entry.clone()]);
            let stamp = Stamp { at, wall, by: by.as_deref() };
            let entry = RunEntry::encode(&[RunEntry { stamp, key, ..run() }]).remove(0);
            let read = Entry::read(&entry, true).unwrap().unwrap();
            prop_assert_eq!(Stamp { at: read.at, wall: read.wall, by: read.by.as_deref() }, stamp);
            let freeing = RunEntry::encode(&[RunEntry { key, frees_space: true, ..run() }]).remove(0);
            let action = Entry::read(&freeing, true).unwrap().unwrap().action;
            prop_assert_eq!(matches!(action, Action::Run { frees_space: true, .. }), key.is_some());
            prop_assert_eq!(RunEntry::recognize(&freeing).is_none(), key.is_some());
            let is_escaped = by.iter().any(|name| name.contains(['"', '\\']));
            prop_assert_eq!(RunEntry::recognize(&entry), (!is_escaped).then(|| RunEntry { stamp, key, ..run() }));
            for (place, _) in entry.json().char_indices() {
                let mut changed = entry.json().to_owned();
                changed.insert_str(place, inserted);
                let Ok(changed) = Command::from_json(changed) else { continue };
                let is_json = |run: &RunEntry<'_>| serde_json::from_str::<&RawValue>(run.command).is_ok();
                let Some(run) = RunEntry::recognize(&changed).filter(is_json) else { continue };
                let Entry { id, at, wall, by, action, .. } = serde_json::from_str(changed.json()).unwrap();
                let Action::Run { ticket, key, frees_space, command } = action else { panic!("{changed:?}") };
                let stamp = Stamp { at, wall, by: by.as_deref() };
                prop_assert_eq!(run, RunEntry { id, stamp, ticket, key, frees_space, command: command.get() });
            }
        }
    }

    #[test]
    fn only_commands_of_the_state_machine_may_be_passed_over() {
        let command: &RawValue = serde_json::from_str("7").unwrap();
        let runs = |action| runs_command(&encode(1, None, 0, &action));
        assert!(runs(Action::Run { ticket: None, key: None, frees_space: false, command }));
        assert!(!runs(Action::OpenSession) && !runs(Action::KnowCommands(vec!["add".to_owned()])));
        assert!(runs_command(&Command::new(&"of another version").unwrap()));
    }
}
