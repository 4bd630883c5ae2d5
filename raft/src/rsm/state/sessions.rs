//! Remembers the commands of each client, so that a repeated command takes effect only once (Raft dissertation, 6.3).
//! The sessions are a part of the replicated state: they are the same on all nodes at the same index.

mod replies;
mod reply_text;
mod room;
mod saved;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};

use serde::Deserialize;
use traitwire::sync::Mutex;

use self::replies::{KeptReply, Replies, is_droppable};
use self::reply_text::ReplyText;
pub(in crate::rsm) use self::room::ReplyLimit;
use self::saved::SavedSession;
use crate::rsm::outcome::REPLY_DROPPED;
use crate::services::raft::Index;
use crate::services::rsm::Ticket;
use crate::services::rsm::input::REPLIES_MAX;

/// The greatest number of sessions. Opening more ends others; see [`Sessions::evict_one`].
const SESSIONS_MAX: usize = 10_000;

/// A client with at most this many sessions is protected from clients that open many; see [`Sessions::evict_one`].
const PROTECTED_PER_CLIENT: usize = 32;

/// The sessions.
///
/// Invariants:
/// - Everything else follows from `by_id`.
/// - `by_id` has at most [`SESSIONS_MAX`] sessions.
/// - Each session has one [`EvictionRank`], in `protected` or in `exposed`. It may be from an earlier use than the
///   last, so that a command need not move it. Only [`Sessions::next_to_evict`] needs the exact order, and updates it.
#[derive(Clone, Debug, Default)]
pub(in crate::rsm) struct Sessions {
    /// The sessions by the index of the entry that opened them, which is also their id in the log's request ids.
    by_id: BTreeMap<Index, Session>,
    /// The sessions of each client.
    owners: BTreeMap<u64, BTreeSet<Index>>,
    /// The sessions in use, of clients that have at most [`PROTECTED_PER_CLIENT`].
    protected: BTreeSet<EvictionRank>,
    /// All others, which are evicted first.
    exposed: BTreeSet<EvictionRank>,
    /// The size of the replies of all sessions.
    reply_bytes: usize,
    names: SessionNames,
}

/// The position of a session in the order of eviction: the least recently used comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EvictionRank {
    used_at: Index,
    id: Index,
}

/// The sessions by the names that clients use. A name is random, so that nobody can guess the session of another
/// client. A request id in the log has the session's id instead: the leader looks that up when it receives a command.
#[derive(Clone, Debug, Default)]
pub(in crate::rsm) struct SessionNames(Arc<Mutex<BTreeMap<u64, Index>>>);

impl SessionNames {
    /// The id of the session with this name.
    pub(in crate::rsm) fn find(&self, name: u64) -> Option<Index> {
        self.lock().get(&name).copied()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Index>> {
        self.0.lock()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "SavedSession<Box<str>>")]
struct Session {
    /// The index of the last entry that used the session, or of the entry that opened it.
    last_used: Index,
    /// The `used_at` of its [`EvictionRank`], at most `last_used`.
    ranked_at: Index,
    /// The client has all replies below this number.
    answered_below: u64,
    replies: Replies,
    /// The client that opened the session, as a hash of its name.
    owner: u64,
    /// The name that the client uses. Sessions from earlier versions have none, and are known by their index.
    name: Option<u64>,
}

/// The details of a new session.
#[derive(Clone, Copy, Debug)]
pub(in crate::rsm) struct NewSession {
    /// The client, as a hash of its name.
    pub(in crate::rsm) owner: u64,
    /// The name of the session. If there is none, the index of the entry is its name.
    pub(in crate::rsm) name: Option<u64>,
}

/// What a session says about a command with a request id.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::rsm) enum SessionCheck {
    /// The command is new.
    Run,
    /// The command has run before, with this reply.
    Done(String),
    /// The session has ended or never existed.
    NoSession,
    /// The client has not acknowledged replies for too long.
    TooManyUnanswered,
    /// Another command of the session has used this number.
    NumberTaken,
}

impl Session {
    /// The name by which the client knows this session, whose id is `id`.
    fn name(&self, id: Index) -> u64 {
        self.name.unwrap_or(id)
    }

    /// Decides about the command with this serial number, by the replies that the session keeps.
    fn classify(&self, number: u64, command: &str) -> SessionCheck {
        if let Some(kept) = self.replies.get(number) {
            let is_other_command = kept.command_crc.is_some_and(|crc| crc != crc32fast::hash(command.as_bytes()));
            return if is_other_command {
                SessionCheck::NumberTaken
            } else {
                SessionCheck::Done(kept.reply.as_str().to_owned())
            };
        }
        if number < self.answered_below {
            // This is a late copy of a command whose reply the client has acknowledged. Nobody waits for it.
            return SessionCheck::NoSession;
        }
        if self.replies.iter().len() >= REPLIES_MAX {
            return SessionCheck::TooManyUnanswered;
        }
        SessionCheck::Run
    }
}

impl Sessions {
    /// Begins a session for the entry at `index`, and returns the name for the client.
    pub(in crate::rsm) fn open(&mut self, index: Index, opening: NewSession) -> u64 {
        if self.by_id.len() >= SESSIONS_MAX {
            self.evict_one();
        }
        let NewSession { owner, name } = opening;
        // Commands are numbered from 1, so `answered_below: 1` acknowledges none.
        let session =
            Session { last_used: index, ranked_at: index, answered_below: 1, owner, name, ..Session::default() };
        let name = session.name(index);
        self.add(index, session);
        name
    }

    /// Ends the least recently used session. Sessions in use by clients with few of them end last, so that nobody can
    /// end the sessions of others by opening many. An unused session needs no protection, because its client can open
    /// another one.
    fn evict_one(&mut self) {
        if let Some(id) = self.next_to_evict() {
            self.end(id);
        }
    }

    /// The least recently used of the exposed (unprotected) sessions, or else of the protected ones.
    ///
    /// Both sets are sorted by *rank*: the session's last use at the time when it was ranked. Later commands do not
    /// update that, so this ranks the first session again until the first is up to date.
    fn next_to_evict(&mut self) -> Option<Index> {
        loop {
            let first = *self.exposed.first().or_else(|| self.protected.first())?;
            // A rank that is out of date is too early, never too late. So if the first rank is up to date, no other
            // session can have been used less recently.
            let is_up_to_date = self.by_id.get(&first.id).is_none_or(|session| session.last_used == first.used_at);
            if is_up_to_date {
                return Some(first.id);
            }
            self.rank(first.id);
        }
    }

    /// Inserts a session, and updates all that follows from it.
    fn add(&mut self, id: Index, session: Session) {
        self.reply_bytes += session.replies.bytes();
        self.names.lock().insert(session.name(id), id);
        let owner = session.owner;
        self.by_id.insert(id, session);
        let owned = self.owners.entry(owner).or_default();
        owned.insert(id);
        let owner_loses_protection = owned.len() == PROTECTED_PER_CLIENT + 1;
        self.rank(id);
        if owner_loses_protection {
            self.rank_all(owner);
        }
    }

    /// Removes a session, and updates all that follows from it.
    fn end(&mut self, id: Index) {
        let Some(session) = self.by_id.remove(&id) else { return };
        self.names.lock().remove(&session.name(id));
        self.reply_bytes -= session.replies.bytes();
        let rank = EvictionRank { used_at: session.ranked_at, id };
        self.protected.remove(&rank);
        self.exposed.remove(&rank);
        let Some(owned) = self.owners.get_mut(&session.owner) else { return };
        owned.remove(&id);
        if owned.is_empty() {
            self.owners.remove(&session.owner);
        } else if owned.len() == PROTECTED_PER_CLIENT {
            // The client has few enough sessions to be protected again.
            self.rank_all(session.owner);
        }
    }

    /// Sorts a session into the order of eviction by its last use. It is `protected`, and so evicted last, if it has
    /// had a command and its client has few sessions. Otherwise it is `exposed`. So a client that opens many sessions
    /// loses its own first.
    fn rank(&mut self, id: Index) {
        let Some(session) = self.by_id.get_mut(&id) else { return };
        let old_rank = EvictionRank { used_at: session.ranked_at, id };
        self.exposed.remove(&old_rank);
        self.protected.remove(&old_rank);

        session.ranked_at = session.last_used;
        let new_rank = EvictionRank { used_at: session.last_used, id };
        // The id is the index of the entry that opened the session, so any later entry is a command.
        let is_in_use = session.last_used > id;
        let owned_count = self.owners.get(&session.owner).map_or(0, BTreeSet::len);
        if is_in_use && owned_count <= PROTECTED_PER_CLIENT {
            self.protected.insert(new_rank);
        } else {
            self.exposed.insert(new_rank);
        }
    }

    /// Ranks all sessions of a client again, after it has gained or lost its protection.
    fn rank_all(&mut self, owner: u64) {
        let owned = self.owners.get(&owner).cloned().unwrap_or_default();
        for id in owned {
            self.rank(id);
        }
    }

    /// Whether the command with this request id has run, and its reply is still kept.
    pub(in crate::rsm) fn has_reply(&self, request_id: &Ticket) -> bool {
        self.by_id.get(&request_id.session).is_some_and(|session| session.replies.get(request_id.number).is_some())
    }

    /// Decides whether the command with this request id runs, in the entry at `index`. This counts as a use of its
    /// session, and drops the replies that the client acknowledges. If the command runs, call [`Sessions::keep`] next.
    pub(in crate::rsm) fn check(
        &mut self,
        request_id: &Ticket,
        index: Index,
        command: &str,
        limit: ReplyLimit,
    ) -> SessionCheck {
        let id = request_id.session;
        let Some(session) = self.by_id.get_mut(&id) else { return SessionCheck::NoSession };
        // Until its first command, `last_used` is the index of the entry that opened the session, which is its id.
        let is_first_use = session.last_used == id;
        session.last_used = index;
        if request_id.answered_below > session.answered_below {
            session.answered_below = request_id.answered_below;
            // `drop_below` returns the size of what it has dropped.
            self.reply_bytes -= session.replies.drop_below(request_id.answered_below);
        }
        let checked = session.classify(request_id.number, command);
        if is_first_use {
            // The session is in use from now on, and therefore protected.
            self.rank(id);
        }
        if checked != SessionCheck::Run {
            return checked;
        }
        if self.make_room(request_id, limit) { SessionCheck::Run } else { SessionCheck::TooManyUnanswered }
    }

    /// Keeps the reply of a command that was new. If only the number of replies is limited in the log, a long one may
    /// lose its text. A copy of its command still does not run, and only learns less.
    pub(in crate::rsm) fn keep(&mut self, request_id: &Ticket, command: &str, reply: &str, limit: ReplyLimit) {
        let Some(session) = self.by_id.get(&request_id.session) else { return };
        let command_crc = Some(crc32fast::hash(command.as_bytes()));
        let has_room = match limit {
            ReplyLimit::ByCount(limit) => self.has_room_for_text(session, request_id.number, limit),
            ReplyLimit::None | ReplyLimit::ByLength(_) => true,
        };
        let text = if has_room || !is_droppable(reply) { reply } else { REPLY_DROPPED };
        let kept = KeptReply { number: request_id.number, reply: ReplyText::new(text), command_crc };
        self.reply_bytes += kept.bytes();
        if let Some(session) = self.by_id.get_mut(&request_id.session) {
            session.replies.add(kept);
        }
        if let ReplyLimit::ByCount(limit) = limit {
            self.drop_idle_texts(limit);
        }
    }

    /// Drops the replies of the sessions that were last used up to an index. Those count as acknowledged, so a retry of
    /// such a command is refused, and does not run again.
    pub(in crate::rsm) fn expire_replies(&mut self, index: Index) {
        for session in self.by_id.values_mut().filter(|session| session.last_used <= index) {
            if let Some(newest) = session.replies.iter().map(|kept| kept.number).max() {
                session.answered_below = newest.saturating_add(1);
                self.reply_bytes -= session.replies.drop_below(session.answered_below);
            }
        }
    }

    /// About how much memory the replies of all sessions take.
    pub(in crate::rsm) fn reply_bytes(&self) -> u64 {
        self.reply_bytes as u64
    }

    /// The names of the sessions. They stay up to date.
    pub(in crate::rsm) fn names(&self) -> SessionNames {
        self.names.clone()
    }

    /// Puts these sessions, which come from a snapshot, in the place of `current`. Other tasks hold the
    /// [`SessionNames`] of `current`, so that map stays, and receives the new names.
    pub(in crate::rsm) fn install_into(mut self, current: &mut Self) {
        let new_names = std::mem::take(&mut *self.names.lock());
        self.names = current.names();
        *self.names.lock() = new_names;
        *current = self;
    }
}
