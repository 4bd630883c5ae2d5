//! The sessions in the header of a snapshot, as JSON.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde::{Deserialize, Serialize};

use super::replies::{KeptReply, Replies};
use super::reply_text::ReplyText;
use super::{Session, Sessions};
use crate::services::raft::Index;

/// A session in a snapshot. It borrows the texts of its replies while it is written.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedSession<Text> {
    last_used: Index,
    answered_below: u64,
    replies: BTreeMap<u64, Text>,
    /// The CRC-32 of each command in `replies`. These fields have short names because a snapshot contains thousands of
    /// them.
    #[serde(default, rename = "c", skip_serializing_if = "BTreeMap::is_empty")]
    commands: BTreeMap<u64, u32>,
    #[serde(default, rename = "o")]
    owner: u64,
    #[serde(default, rename = "n")]
    name: Option<u64>,
}

impl From<SavedSession<Box<str>>> for Session {
    fn from(saved: SavedSession<Box<str>>) -> Self {
        let SavedSession { last_used, answered_below, commands, owner, name, .. } = saved;
        let mut replies = Replies::default();
        for (number, reply) in saved.replies {
            let reply = ReplyText::new(&reply);
            replies.add(KeptReply { number, reply, command_crc: commands.get(&number).copied() });
        }
        Self { last_used, ranked_at: last_used, answered_below, replies, owner, name }
    }
}

impl<'a> From<&'a Session> for SavedSession<&'a str> {
    fn from(session: &'a Session) -> Self {
        let Session { last_used, answered_below, ref replies, owner, name, .. } = *session;
        let commands = replies.iter().filter_map(|kept| Some((kept.number, kept.command_crc?))).collect();
        let replies = replies.iter().map(|kept| (kept.number, kept.reply.as_str())).collect();
        Self { last_used, answered_below, replies, commands, owner, name }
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

impl Sessions {
    /// The items of the list that these serialize as, with the commas between them. Each is encoded when it is reached.
    pub(in crate::rsm) fn into_json_items(self) -> impl Iterator<Item = Vec<u8>> + Send {
        self.by_id.into_iter().enumerate().map(|(position, (id, session))| {
            // Replies grow a little as text within JSON. A vector that had to grow would double.
            let reply_bytes = session.replies.bytes();
            let mut item = Vec::with_capacity(reply_bytes + reply_bytes / 8);
            write_item(&mut item, position, id, &session);
            item
        })
    }

    /// The length of all of [`Sessions::into_json_items`].
    pub(in crate::rsm) fn json_items_bytes(&self) -> u64 {
        let mut counter = ByteCounter(0);
        for (position, (id, session)) in self.by_id.iter().enumerate() {
            write_item(&mut counter, position, *id, session);
        }
        counter.0
    }
}

/// `out` must take all bytes.
fn write_item(out: &mut impl Write, position: usize, id: Index, session: &Session) {
    if position > 0 {
        out.write_all(b",").expect("the writer takes all");
    }
    serde_json::to_writer(out, &(id, SavedSession::from(session))).expect("the writer takes all");
}

/// Counts what is written to it, and keeps nothing.
struct ByteCounter(u64);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
