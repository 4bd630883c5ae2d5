//! The replicated state of one node: applies log entries to it, saves it and restores it.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Read};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use traitwire::log::{Excerpt, LogThrottle};

use super::sessions::{Opening, SessionNames, Sessions, Verdict};
use crate::FatalError;
use crate::rsm::calls::commands::KnownCommands;
use crate::rsm::context::LogClock;
use crate::rsm::entry::{Action, Entry, RunEntry};
use crate::rsm::waiters::Outcome;
use crate::rsm::{ApplyContext, RawStateMachine};
use crate::rules;
use crate::services::raft::{self, Command, Index, Payload, StateDigest};
use crate::services::rsm::{ReplyErr, Ticket};

/// The nodes compare their digests each time they have applied this many entries.
const COMPARE_EVERY: u64 = 4_096;

/// A node remembers its digests after this many of the newest entries.
const DIGESTS_KEPT: usize = 65_536;

/// The greatest length of the head of a snapshot. The sessions take far less, since their replies have at most 64 MiB.
const HEAD_BYTES_MAX: u64 = 256 << 20;

/// The contribution of an invalid entry to the digest. Nodes that disagree about its validity have different states.
const SKIPPED: &[u8] = b"\0skipped";

static SKIPPED_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(10));
static CLAIM_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(10));

/// The replicated state of one node.
pub(in crate::rsm) struct Replica<M> {
    pub(in crate::rsm) machine: M,
    sessions: Sessions,
    pub(in crate::rsm) applied: Index,
    /// The digest: the CRC-32 of all replies so far.
    pub(in crate::rsm) digest: u32,
    /// The digests after each of the newest entries, up to `applied`.
    digests: VecDeque<u32>,
    /// Digests that the other nodes have yet to receive.
    to_report: Vec<StateDigest>,
    /// The last index at which a majority has the same digest as this node.
    pub(in crate::rsm) agreed: Index,
    pub(in crate::rsm) clock: LogClock,
    pub(in crate::rsm) commands: KnownCommands,
    /// Entries that all nodes skip at an operator's request.
    skipped: BTreeSet<Index>,
    pub(in crate::rsm) panicked: Arc<OnceLock<PanickedCommand>>,
}

/// A command whose method has panicked.
#[derive(Clone, Debug)]
pub(in crate::rsm) struct PanickedCommand {
    pub(in crate::rsm) index: Index,
    pub(in crate::rsm) command: String,
}

/// Notes a command if it panics.
struct PanicNote<'a> {
    index: Index,
    command: &'a str,
    panicked: &'a OnceLock<PanickedCommand>,
}

impl Drop for PanicNote<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let command = Excerpt(self.command).to_string();
            self.panicked.get_or_init(|| PanickedCommand { index: self.index, command });
        }
    }
}

/// The part of a snapshot before that of the state machine.
#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    digest: u32,
    /// The time of the log.
    #[serde(default)]
    time_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    commands: Option<BTreeSet<String>>,
    sessions: Sessions,
}

impl<M: RawStateMachine> Replica<M> {
    /// Creates the initial state. The entries in `skipped` are not applied.
    pub(in crate::rsm) fn new(machine: M, skipped: BTreeSet<Index>) -> Self {
        Self {
            machine,
            clock: LogClock::default(),
            commands: KnownCommands::default(),
            skipped,
            panicked: Arc::default(),
            sessions: Sessions::default(),
            applied: 0,
            digest: 0,
            digests: VecDeque::new(),
            to_report: Vec::new(),
            agreed: 0,
        }
    }

    /// The sessions by the names that clients use.
    pub(in crate::rsm) fn session_names(&self) -> SessionNames {
        self.sessions.names()
    }

    /// Announces the commands in these entries to the state machine.
    pub(in crate::rsm) fn prefetch(&self, entries: &[raft::Entry]) {
        self.machine.prefetch(&mut entries.iter().filter_map(|entry| match &entry.payload {
            Payload::Command(command) => RunEntry::recognize(command).map(|run| run.command),
            Payload::Blank | Payload::Membership(_) => None,
        }));
    }

    /// Applies an entry. Returns its id and the outcome for the waiting caller.
    ///
    /// An invalid entry is skipped. It is committed, so refusing it would stop every node for good.
    pub(in crate::rsm) fn apply(
        &mut self,
        index: Index,
        entry: &raft::Entry,
    ) -> Result<Option<(u64, CommandOutcome)>, FatalError> {
        let outcome = match &entry.payload {
            Payload::Command(command) if self.skipped.contains(&index) => {
                tracing::warn!(index, "skipped a command at an operator's request: {}", Excerpt(command.json()));
                self.digest = extended(self.digest, SKIPPED);
                None
            }
            Payload::Command(command) => self.apply_command(index, command)?,
            Payload::Membership(membership) => {
                // Nodes that disagree about the members must not continue, even if their states are the same.
                let json = serde_json::to_vec(&**membership).expect("it has string keys and a Vec takes all");
                self.digest = extended(self.digest, &json);
                None
            }
            Payload::Blank => None,
        };
        self.applied = index;
        if self.digests.len() >= DIGESTS_KEPT {
            self.digests.pop_front();
        }
        self.digests.push_back(self.digest);
        if index.is_multiple_of(COMPARE_EVERY) {
            self.to_report.push(StateDigest { index, digest: self.digest });
        }
        Ok(outcome)
    }

    fn apply_command(&mut self, index: Index, command: &Command) -> Result<Option<(u64, CommandOutcome)>, FatalError> {
        if let Some(RunEntry { id, at, ticket, command }) = RunEntry::recognize(command) {
            let cx = ApplyContext::new(index, Duration::from_millis(self.clock.applied_ms().max(at)), id);
            let outcome = self.run_once(&cx, ticket.as_ref(), command);
            // A command that is not JSON has not run: its entry has more members, and needs the parser below.
            if matches!(outcome, Ok(CommandOutcome::Reply(_))) || serde_json::from_str::<&RawValue>(command).is_ok() {
                self.clock.advance(at);
                return Ok(Some((id, outcome?)));
            }
        }
        let Entry { id, owner, at, action } = match serde_json::from_str(command.json()) {
            Ok(entry) => entry,
            Err(error) => {
                if let Some(suppressed) = SKIPPED_LOG.permit() {
                    let (error, text) = (error.to_string(), Excerpt(command.json()));
                    let error = Excerpt(&error);
                    tracing::error!(index, suppressed, "skipped an entry that is not a command ({error}): {text}");
                }
                self.digest = extended(self.digest, SKIPPED);
                return Ok(None);
            }
        };
        let cx = ApplyContext::new(index, Duration::from_millis(self.clock.advance(at)), id);
        let outcome = match action {
            Action::Run { ticket, command } => self.run_once(&cx, ticket.as_ref(), command.get())?,
            Action::KnowCommands(names) => {
                self.commands.add(names);
                CommandOutcome::Reply("null".to_owned())
            }
            Action::OpenSession => {
                let opening = Opening { owner: owner.unwrap_or(0), name: owner.map(|_| id) };
                CommandOutcome::Reply(self.sessions.open(index, opening).to_string())
            }
            Action::Compare { index, digest, agreed } => {
                let own = self.digest_at(index);
                let differs = own.is_some_and(|own| own != digest);
                if agreed.is_empty() {
                    self.answer_claim(index, own, differs);
                } else if differs {
                    return Err(FatalError::Diverged { index, agreed });
                } else if own.is_some() {
                    self.agreed = self.agreed.max(index);
                }
                CommandOutcome::Reply("null".to_owned())
            }
        };
        Ok(Some((id, outcome)))
    }

    /// Answers the digest of the leader with that of this node. The leader alone proves nothing.
    fn answer_claim(&mut self, index: Index, own: Option<u32>, differs: bool) {
        if differs && let Some(suppressed) = CLAIM_LOG.permit() {
            tracing::warn!(
                index,
                suppressed,
                "this node's state differs from the leader's: the majority decides which is right"
            );
        }
        self.to_report.extend(own.map(|digest| StateDigest { index, digest }));
    }

    /// Runs a command, unless its ticket shows that it has run before.
    fn run_once(
        &mut self,
        cx: &ApplyContext,
        ticket: Option<&Ticket>,
        command: &str,
    ) -> Result<CommandOutcome, FatalError> {
        let Some(ticket) = ticket else { return self.run(cx, command).map(CommandOutcome::Reply) };
        Ok(match self.sessions.check(ticket, cx.revision(), command) {
            Verdict::Run => {
                let reply = self.run(cx, command)?;
                self.sessions.keep(ticket, command, &reply);
                CommandOutcome::Reply(reply)
            }
            Verdict::Done(_) if !rules::runs_each_ticket_once() => CommandOutcome::Reply(self.run(cx, command)?),
            Verdict::Done(reply) => CommandOutcome::Reply(reply),
            Verdict::NoSession => CommandOutcome::Error(ReplyErr::NoSession),
            Verdict::TooManyUnanswered => CommandOutcome::Error(ReplyErr::TooManyUnanswered),
            Verdict::NumberTaken => CommandOutcome::Error(ReplyErr::Invalid(format!(
                "another command of the session already used number {}: give each command its own number",
                ticket.number
            ))),
        })
    }

    fn run(&mut self, cx: &ApplyContext, command: &str) -> Result<String, FatalError> {
        let index = cx.revision();
        let noted = PanicNote { index, command, panicked: &self.panicked };
        let reply = self.machine.apply_raw(cx, command);
        drop(noted);
        let reply = reply.map_err(|error| FatalError::Command { index, reason: error.0 })?;
        self.digest = extended(self.digest, reply.as_bytes());
        Ok(reply)
    }

    /// The context of a query.
    pub(in crate::rsm) fn context(&self) -> ApplyContext {
        ApplyContext::new(self.applied, Duration::from_millis(self.clock.applied_ms()), self.applied)
    }

    /// The digest after the entry at `index`, if it is still known.
    pub(super) fn digest_at(&self, index: Index) -> Option<u32> {
        let behind = usize::try_from(self.applied.checked_sub(index)?).ok()?;
        let place = self.digests.len().checked_sub(behind + 1)?;
        self.digests.get(place).copied()
    }

    /// The digests for the other nodes since the last call.
    pub(super) fn take_reports(&mut self) -> Vec<StateDigest> {
        std::mem::take(&mut self.to_report)
    }

    /// The current state, to be read later.
    pub(in crate::rsm) fn snapshot(&self) -> impl Read + Send + 'static {
        let sessions = if rules::snapshots_include_sessions() { self.sessions.clone() } else { Sessions::default() };
        let (time_ms, commands) = (self.clock.applied_ms(), self.commands.get());
        let head = Head { digest: self.digest, time_ms, commands, sessions };
        let head = serde_json::to_vec(&head).expect("it has string keys and a Vec takes all");
        let length = (head.len() as u64).to_le_bytes();
        io::Cursor::new(length).chain(io::Cursor::new(head)).chain(self.machine.snapshot())
    }

    /// Checks that a snapshot can be restored, without restoring it.
    pub(in crate::rsm) fn check(snapshot: &mut dyn Read) -> io::Result<()> {
        let mut snapshot = io::BufReader::new(snapshot);
        read_head(&mut snapshot)?;
        M::check_snapshot(&mut snapshot)
    }

    pub(in crate::rsm) fn restore(&mut self, index: Index, mut snapshot: impl Read) -> io::Result<()> {
        let head = read_head(&mut snapshot)?;
        self.machine.restore(&mut snapshot)?;
        head.sessions.replace(&mut self.sessions);
        self.clock.restore(head.time_ms);
        self.commands.restore(head.commands);
        (self.digest, self.applied) = (head.digest, index);
        self.digests.clear();
        self.digests.push_back(self.digest);
        self.to_report.clear();
        Ok(())
    }
}

pub(super) fn read_head(mut snapshot: impl Read) -> io::Result<Head> {
    let mut length = [0; 8];
    snapshot.read_exact(&mut length)?;
    let length = u64::from_le_bytes(length);
    if length > HEAD_BYTES_MAX {
        let message = format!("its head of {length} bytes exceeds the limit of {HEAD_BYTES_MAX}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    let mut head = Vec::new();
    snapshot.take(length).read_to_end(&mut head)?;
    if head.len() as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(serde_json::from_slice(&head)?)
}

fn extended(digest: u32, bytes: &[u8]) -> u32 {
    let mut digest = crc32fast::Hasher::new_with_initial(digest);
    digest.update(bytes);
    digest.finalize()
}

/// The outcome of a command, for the caller that waits for it.
pub(in crate::rsm) enum CommandOutcome {
    /// The reply as JSON.
    Reply(String),
    Error(ReplyErr),
}

impl CommandOutcome {
    /// The length of the reply.
    pub(in crate::rsm) fn bytes(&self) -> usize {
        if let Self::Reply(reply) = self { reply.len() } else { 0 }
    }

    pub(in crate::rsm) fn outcome(self) -> Outcome {
        match self {
            Self::Reply(reply) => RawValue::from_string(reply).map_err(|error| {
                let message = format!("the command was applied, but the state machine's reply is not JSON: {error}");
                ReplyErr::NoAnswer { message, submitted: true, cause: None }
            }),
            Self::Error(error) => Err(error),
        }
    }
}
