//! Writes and reads the JSON of `append_entries` with a single copy of each command.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::{AppendEntriesArgs, Command, Entry, Membership, Payload, Sender, Term};

/// Room for the JSON of a message without its entries.
const MESSAGE_BYTES: usize = 512;
/// Room for the JSON of an entry without its command.
const ENTRY_BYTES: usize = 56;

impl AppendEntriesArgs {
    /// The arguments of the call, in a buffer that need not grow.
    pub(crate) fn encode(&self, sender: &Sender) -> serde_json::Result<Vec<u8>> {
        #[derive(Serialize)]
        struct Arguments<'a> {
            sender: &'a Sender,
            args: &'a AppendEntriesArgs,
        }
        let bytes: usize = self.entries.iter().map(|entry| ENTRY_BYTES + entry.command_bytes()).sum();
        let mut json = Vec::with_capacity(MESSAGE_BYTES + bytes);
        serde_json::to_writer(&mut json, &Arguments { sender, args: self })?;
        Ok(json)
    }
}

#[derive(Deserialize)]
#[serde(expecting = "an entry")]
struct BorrowedEntry<'a> {
    term: Term,
    #[serde(borrow)]
    payload: BorrowedPayload<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", expecting = "a payload")]
enum BorrowedPayload<'a> {
    Blank,
    Command(#[serde(borrow)] &'a RawValue),
    Membership(Box<Membership>),
}

/// Reads entries from a text, and copies all their commands into one buffer.
pub(super) fn entries<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Entry>, D::Error> {
    let borrowed = Vec::<BorrowedEntry<'de>>::deserialize(deserializer)?;
    // An entry without a command gets a placeholder, so that entries and commands pair up below.
    let texts = borrowed.iter().map(|entry| match entry.payload {
        BorrowedPayload::Command(command) => [command.get()],
        BorrowedPayload::Blank | BorrowedPayload::Membership(_) => ["null"],
    });
    // `pack` joins the parts of each text (here there is one), and yields a `Command` for each, in order.
    let entries = borrowed.iter().zip(Command::pack(texts)).map(|(entry, command)| {
        let payload = match &entry.payload {
            BorrowedPayload::Blank => Payload::Blank,
            BorrowedPayload::Command(_) => Payload::Command(command),
            BorrowedPayload::Membership(membership) => Payload::Membership(membership.clone()),
        };
        Entry { term: entry.term, payload }
    });
    Ok(entries.collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{json, to_string};

    use super::*;
    use crate::services::raft::LinkDelay;

    fn entry((term, kind, text): (Term, u8, String)) -> Entry {
        let payload = match kind {
            0 => Payload::Blank,
            1 => Payload::Membership(Membership::from_voters(1..=3).into()),
            2 => Payload::Command(Command::new(&term).unwrap()),
            _ => Payload::Command(Command::from_json(format!("{:#}", json!({ "put": [text] }))).unwrap()),
        };
        Entry { term, payload }
    }

    proptest! {
        #[test]
        fn the_text_comes_back(
            [term, round, prev_index, prev_term, commit] in any::<[u64; 5]>(),
            entries in prop::collection::vec((any::<Term>(), 0..5_u8, ".{0,8}").prop_map(entry), 0..6),
            delay in any::<Option<(u64, u64)>>(),
            cluster in ".{0,8}",
        ) {
            let delay = delay.map(|(round_trip_ms, busy_ms)| LinkDelay { round_trip_ms, busy_ms });
            let args = AppendEntriesArgs { term, round, prev_index, prev_term, entries, commit, delay };
            let sender = Sender { cluster, ..Sender::default() };
            let derived = format!(r#"{{"sender":{},"args":{}}}"#, to_string(&sender)?, to_string(&args)?);
            prop_assert_eq!(String::from_utf8(args.encode(&sender)?)?, derived);
            prop_assert_eq!(serde_json::from_str::<AppendEntriesArgs>(&to_string(&args)?)?, args);
        }
    }
}
