//! Remembers the commands of each client, so that a repeated command takes effect only once (Raft dissertation, 6.3).
//! The sessions are a part of the replicated state: they are the same on all nodes at the same index.

mod replies;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};

use serde::{Deserialize, Serialize};
use traitwire::sync::Mutex;

use self::replies::{KeptReply, Replies};
use crate::services::raft::Index;
use crate::services::rsm::Ticket;
use crate::services::rsm::input::REPLIES_MAX;

/// The greatest number of sessions. Opening more ends others; see [`Sessions::evict_one`].
const SESSIONS_MAX: usize = 10_000;

/// The greatest size of all kept replies; see [`KeptReply::bytes`].
const REPLY_BYTES_MAX: usize = 64 << 20;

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
#[serde(from = "SavedSession")]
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

/// A session in a snapshot.
#[derive(Serialize, Deserialize)]
struct SavedSession {
    last_used: Index,
    answered_below: u64,
    replies: BTreeMap<u64, Box<str>>,
    /// The CRC-32 of each command in `replies`. These fields have short names because a snapshot contains thousands of
    /// them.
    #[serde(default, rename = "c", skip_serializing_if = "BTreeMap::is_empty")]
    commands: BTreeMap<u64, u32>,
    #[serde(default, rename = "o")]
    owner: u64,
    #[serde(default, rename = "n")]
    name: Option<u64>,
}

impl From<SavedSession> for Session {
    fn from(saved: SavedSession) -> Self {
        let SavedSession { last_used, answered_below, commands, owner, name, .. } = saved;
        let mut replies = Replies::default();
        for (number, reply) in saved.replies {
            replies.add(KeptReply { number, reply, command_crc: commands.get(&number).copied() });
        }
        Self { last_used, ranked_at: last_used, answered_below, replies, owner, name }
    }
}

impl From<&Session> for SavedSession {
    fn from(session: &Session) -> Self {
        let Session { last_used, answered_below, ref replies, owner, name, .. } = *session;
        let commands = replies.iter().filter_map(|kept| Some((kept.number, kept.command_crc?))).collect();
        let replies = replies.iter().map(|kept| (kept.number, kept.reply.clone())).collect();
        Self { last_used, answered_below, replies, commands, owner, name }
    }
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
                SessionCheck::Done(kept.reply.to_string())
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
    pub(in crate::rsm) fn has_reply(&self, ticket: &Ticket) -> bool {
        self.by_id.get(&ticket.session).is_some_and(|session| session.replies.get(ticket.number).is_some())
    }

    /// Decides whether the command with this request id runs, in the entry at `index`. This counts as a use of its
    /// session, and drops the replies that the client acknowledges. If the command runs, call [`Sessions::keep`] next.
    pub(in crate::rsm) fn check(&mut self, ticket: &Ticket, index: Index, command: &str) -> SessionCheck {
        let id = ticket.session;
        let Some(session) = self.by_id.get_mut(&id) else { return SessionCheck::NoSession };
        // Until its first command, `last_used` is the index of the entry that opened the session, which is its id.
        let is_first_use = session.last_used == id;
        session.last_used = index;
        if ticket.answered_below > session.answered_below {
            session.answered_below = ticket.answered_below;
            // `drop_below` returns the size of what it has dropped.
            self.reply_bytes -= session.replies.drop_below(ticket.answered_below);
        }
        let checked = session.classify(ticket.number, command);
        if is_first_use {
            // The session is in use from now on, and therefore protected.
            self.rank(id);
        }
        if checked != SessionCheck::Run {
            return checked;
        }
        let has_room = self.make_room_for_reply(id);
        if has_room { SessionCheck::Run } else { SessionCheck::TooManyUnanswered }
    }

    /// Ends the session with the most bytes of replies for as long as all replies together are too large. Returns
    /// whether there is room then for another reply of session `id`. There is none if its own replies are the largest.
    fn make_room_for_reply(&mut self, id: Index) -> bool {
        while self.reply_bytes >= REPLY_BYTES_MAX {
            let largest = self.by_id.iter().max_by_key(|(_, session)| session.replies.bytes());
            match largest {
                Some((&largest_id, _)) if largest_id != id => self.end(largest_id),
                Some(_) | None => return false,
            }
        }
        true
    }

    /// Keeps the reply of a command that was new.
    pub(in crate::rsm) fn keep(&mut self, ticket: &Ticket, command: &str, reply: &str) {
        if let Some(session) = self.by_id.get_mut(&ticket.session) {
            let command_crc = Some(crc32fast::hash(command.as_bytes()));
            let kept = KeptReply { number: ticket.number, reply: reply.into(), command_crc };
            self.reply_bytes += kept.bytes();
            session.replies.add(kept);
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

/// A snapshot holds the pairs of `by_id` alone, because everything else follows from them.
impl Serialize for Sessions {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.by_id.iter().map(|(id, session)| (id, SavedSession::from(session))))
    }
}

impl<'de> Deserialize<'de> for Sessions {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let pairs = Vec::<(Index, Session)>::deserialize(deserializer)?;
        let mut sessions = Self::default();
        for (id, session) in BTreeMap::from_iter(pairs) {
            sessions.add(id, session);
        }
        Ok(sessions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Equality compares the replicated state only. It ignores the names, which follow from the rest, and ranks that
    /// are out of date.
    impl PartialEq for Sessions {
        fn eq(&self, other: &Self) -> bool {
            let parts = |sessions: &Self| {
                let mut all = sessions.clone();
                sessions.by_id.keys().for_each(|id| all.rank(*id));
                (all.by_id, all.owners, all.protected, all.exposed, all.reply_bytes)
            };
            parts(self) == parts(other)
        }
    }

    fn ticket(session: u64, number: u64, answered_below: u64) -> Ticket {
        Ticket { session, number, answered_below }
    }

    fn by(owner: u64) -> NewSession {
        NewSession { owner, name: None }
    }

    /// Runs a command of a session, as a replica does.
    fn run(sessions: &mut Sessions, ticket: &Ticket, index: Index, command: &str) -> SessionCheck {
        let checked = sessions.check(ticket, index, command);
        if checked == SessionCheck::Run {
            sessions.keep(ticket, command, command);
        }
        checked
    }

    fn copy(sessions: &Sessions) -> Sessions {
        serde_json::from_str(&serde_json::to_string(sessions).unwrap()).unwrap()
    }

    #[test]
    fn a_command_is_run_once_and_its_reply_kept_until_the_client_has_it() {
        let mut sessions = Sessions::default();
        sessions.open(5, by(1));
        assert_eq!(sessions.check(&ticket(5, 1, 1), 6, "a"), SessionCheck::Run);
        sessions.keep(&ticket(5, 1, 1), "a", "one");
        assert_eq!(sessions.check(&ticket(5, 1, 1), 7, "a"), SessionCheck::Done("one".into()));
        assert_eq!(sessions.check(&ticket(5, 1, 1), 7, "b"), SessionCheck::NumberTaken);
        assert_eq!(sessions.check(&ticket(5, 2, 2), 8, "c"), SessionCheck::Run);
        // A copy that comes after the client said that it has the reply is not run again.
        assert_eq!(sessions.check(&ticket(5, 1, 1), 9, "a"), SessionCheck::NoSession);
        assert_eq!(sessions.check(&ticket(4, 1, 1), 9, "a"), SessionCheck::NoSession);
    }

    #[test]
    fn what_is_kept_of_a_session_is_bounded() {
        let mut sessions = Sessions::default();
        sessions.open(1, by(1));
        for number in 1..=REPLIES_MAX as u64 {
            assert_eq!(run(&mut sessions, &ticket(1, number, 1), 2, ""), SessionCheck::Run);
        }
        let next = REPLIES_MAX as u64 + 1;
        assert_eq!(sessions.check(&ticket(1, next, 1), 3, ""), SessionCheck::TooManyUnanswered);
        assert_eq!(sessions.check(&ticket(1, next, next), 4, ""), SessionCheck::Run);
        assert_eq!(sessions.reply_bytes, 0);
    }

    /// However many clients there are, their replies take a bounded number of bytes, and the session that has most of
    /// them pays.
    #[test]
    fn what_is_kept_of_all_sessions_is_bounded() {
        let mut sessions = Sessions::default();
        let long = "x".repeat(1 << 20);
        sessions.open(1, by(1));
        assert_eq!(run(&mut sessions, &ticket(1, 1, 1), 2, "small"), SessionCheck::Run);
        sessions.open(3, by(2));
        for number in 1..200 {
            let _ = run(&mut sessions, &ticket(3, number, 1), 3 + number, &long);
            assert!(sessions.reply_bytes < REPLY_BYTES_MAX + 2 * long.len());
        }
        assert_eq!(sessions.check(&ticket(3, 500, 1), 900, "more"), SessionCheck::TooManyUnanswered);
        // Another client still gets space: the session that has most ends.
        sessions.open(1_000, by(3));
        assert_eq!(run(&mut sessions, &ticket(1_000, 1, 1), 1_001, &long), SessionCheck::Run);
        assert_eq!(sessions.check(&ticket(3, 1, 1), 1_002, &long), SessionCheck::NoSession);
        assert_eq!(sessions.check(&ticket(1, 1, 1), 1_003, "small"), SessionCheck::Done("small".into()));
    }

    #[test]
    fn of_too_many_sessions_the_one_unused_for_longest_ends() {
        let mut sessions = Sessions::default();
        let count = SESSIONS_MAX as u64;
        for index in 1..=count {
            sessions.open(index, by(1));
            let _ = run(&mut sessions, &ticket(index, 1, 1), count + index, "");
        }
        // The first one is used, so the second one is the oldest.
        assert_eq!(run(&mut sessions, &ticket(1, 2, 1), 3 * count, ""), SessionCheck::Run);
        sessions.open(3 * count + 1, by(2));
        assert_eq!(run(&mut sessions, &ticket(1, 3, 1), 3 * count + 2, ""), SessionCheck::Run);
        assert_eq!(sessions.check(&ticket(2, 1, 1), 3 * count + 3, ""), SessionCheck::NoSession);
        assert_eq!(sessions.by_id.len(), SESSIONS_MAX);
        assert_eq!(copy(&sessions), sessions);
    }

    /// A client that opens many sessions does not evict those that others use, even if it changes its name each time or
    /// uses the sessions that it opens.
    #[test]
    fn a_flood_of_sessions_does_not_end_those_of_others() {
        for (owners, uses) in [(1, false), (1, true), (7, true), (u64::MAX, false)] {
            let mut sessions = Sessions::default();
            for client in 0..50 {
                sessions.open(1 + client, by(1_000_000_000 + client));
                assert_eq!(run(&mut sessions, &ticket(1 + client, 1, 1), 100 + client, "put"), SessionCheck::Run);
            }
            for index in 1_000..41_000 {
                sessions.open(index, by(index % owners));
                if uses {
                    let _ = run(&mut sessions, &ticket(index, 1, 1), 100_000 + index, "put");
                }
            }
            for client in 0..50 {
                let again = sessions.check(&ticket(1 + client, 1, 1), 200_000 + client, "put");
                assert_eq!(again, SessionCheck::Done("put".into()), "{owners} owners, {uses}");
            }
            assert!(sessions.by_id.len() <= SESSIONS_MAX);
        }
    }

    /// A replica that was restored from a snapshot ends the same sessions as one that has seen every use of them.
    #[test]
    fn replicas_end_the_same_sessions() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut one = Sessions::default();
        let count = SESSIONS_MAX as u64;
        let mut index = 0;
        for _ in 0..count {
            index += 1;
            one.open(index, by(random.u64(..600)));
        }
        let mut two = Sessions::default();
        for round in 0..3 {
            for _ in 0..count {
                index += 1;
                let ticket = ticket(random.u64(1..index), index, index);
                let checkeds = [run(&mut one, &ticket, index, ""), run(&mut two, &ticket, index, "")];
                assert!(round == 0 || checkeds[0] == checkeds[1]);
            }
            copy(&one).install_into(&mut two);
            for _ in 0..1_000 {
                index += 1;
                let opening = by(random.u64(..600));
                assert_eq!(one.open(index, opening), two.open(index, opening));
            }
            assert!(one.by_id.keys().eq(two.by_id.keys()), "round {round}");
            assert_eq!(one, two, "round {round}");
        }
    }

    /// A live session is found by its random name, or by its index if it predates names.
    #[test]
    fn a_session_has_a_name() {
        let mut sessions = Sessions::default();
        let names = sessions.names();
        assert_eq!(sessions.open(7, NewSession { owner: 1, name: Some(u64::MAX - 3) }), u64::MAX - 3);
        assert_eq!(sessions.open(8, by(1)), 8);
        assert_eq!((names.find(u64::MAX - 3), names.find(7), names.find(8)), (Some(7), None, Some(8)));
        let mut restored = Sessions::default();
        let shared = restored.names();
        restored.open(1, by(3));
        copy(&sessions).install_into(&mut restored);
        assert_eq!((shared.find(u64::MAX - 3), shared.find(8), shared.find(1)), (Some(7), Some(8), None));
        sessions.end(7);
        assert_eq!(names.find(u64::MAX - 3), None);
    }

    /// A snapshot from a version that had neither names nor owners.
    #[test]
    fn sessions_of_before_are_read() {
        let text = r#"[[3,{"last_used":9,"answered_below":2,"replies":{"2":"\"ok\""}}]]"#;
        let mut sessions: Sessions = serde_json::from_str(text).unwrap();
        assert_eq!(sessions.names().find(3), Some(3));
        assert_eq!(sessions.check(&ticket(3, 2, 1), 10, "any"), SessionCheck::Done("\"ok\"".into()));
        assert_eq!(sessions.check(&ticket(3, 3, 1), 11, "any"), SessionCheck::Run);
    }

    /// Random work on two replicas, one of which is restored from a snapshot now and then, against what each client
    /// knows: a command runs once, an acknowledged one was run, and both replicas say the same.
    #[test]
    fn random_clients_agree_with_a_model() {
        for seed in 0..20 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let (mut one, mut two) = (Sessions::default(), Sessions::default());
            // The commands that ran, by session and number.
            let mut ran: BTreeMap<(u64, u64), String> = BTreeMap::new();
            let mut opened: Vec<u64> = Vec::new();
            for index in 1..3_000 {
                if opened.is_empty() || rng.u8(..8) == 0 {
                    let opening = by(rng.u64(..4));
                    assert_eq!(one.open(index, opening), two.open(index, opening));
                    opened.push(index);
                    continue;
                }
                let session = if rng.u8(..20) == 0 { rng.u64(..) } else { opened[rng.usize(..opened.len())] };
                let number = rng.u64(1..20);
                let ticket = ticket(session, number, rng.u64(1..=number));
                let command = format!("{}", rng.u8(..3));
                let checked = run(&mut one, &ticket, index, &command);
                assert_eq!(run(&mut two, &ticket, index, &command), checked, "seed {seed}");
                match checked {
                    SessionCheck::Run => {
                        assert_eq!(ran.insert((session, number), command), None, "seed {seed}: ran twice");
                    }
                    SessionCheck::Done(reply) => assert_eq!(ran.get(&(session, number)), Some(&reply)),
                    SessionCheck::NumberTaken => assert_ne!(ran[&(session, number)], command),
                    SessionCheck::NoSession | SessionCheck::TooManyUnanswered => {}
                }
                if rng.u8(..200) == 0 {
                    copy(&one).install_into(&mut two);
                }
                if index % 100 == 0 {
                    assert_eq!(one, two, "seed {seed}");
                }
            }
        }
    }
}
