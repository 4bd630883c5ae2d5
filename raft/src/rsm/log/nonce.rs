//! The random number that makes an entry unique.
//!
//! In Raft, an index and a term identify a log up to there. That ends when a cluster goes back to an earlier copy of
//! its disks, since it then uses the same terms again, and often the same log times. A nonce is drawn once, for one
//! place in one log. So two logs that have it at the same index are equal up to there, unless Raft has joined them: a
//! node that keeps what a quorum has lost takes new entries after its own, until a consistency check stops it.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::decision::Decision;
use super::entry::RunEntry;
use crate::services::raft::{Entry, Index, Payload};

/// The nonce of an entry, and where that is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Nonce {
    pub(crate) index: Index,
    pub(crate) value: u64,
}

/// The fields of an entry that may be random.
#[derive(Deserialize)]
struct Fields<'a> {
    nonce: Option<u64>,
    id: Option<u64>,
    #[serde(borrow)]
    action: Option<&'a RawValue>,
}

impl Nonce {
    pub(crate) fn of(index: Index, entry: &Entry) -> Option<Self> {
        nonce_value(entry).map(|value| Self { index, value })
    }
}

/// The id of a command or a timer, or the `nonce` of a decision, if it has one.
pub(crate) fn nonce_value(entry: &Entry) -> Option<u64> {
    let Payload::Command(command) = &entry.payload else { return None };
    if let Some(run) = RunEntry::recognize(command) {
        return Some(run.id);
    }
    let fields: Fields<'_> = serde_json::from_str(command.json()).ok()?;
    if Decision::is_in(command) {
        return fields.nonce;
    }
    // Its id comes from the client, which sends it again to a cluster that has gone back.
    let opens_session = fields.action?.get() == r#""open_session""#;
    if opens_session { None } else { fields.id }
}

#[cfg(test)]
mod tests {
    use super::super::entry::{self, Action, Stamp};
    use super::*;
    use crate::services::raft::Command;

    #[test]
    fn only_a_number_that_a_leader_has_drawn_is_a_nonce() {
        let run = |by| {
            let stamp = Stamp { by, ..Stamp::default() };
            let run = RunEntry { id: 5, stamp, ticket: None, key: None, frees_space: false, command: "7" };
            RunEntry::encode(&[run]).remove(0)
        };
        let raise = || Decision::Raise { service: "seats".into(), to: 2, binaries: [].into() };
        for (command, expected) in [
            (run(None), Some(5)),
            (run(Some("a \"name\" for the parser")), Some(5)),
            (entry::timer(5, Stamp::default()), Some(5)),
            (entry::encode(5, None, 0, &Action::KnowCommands(Vec::new())), Some(5)),
            (entry::encode(5, Some(1), 0, &Action::OpenSession), None),
            (Decision::FreeKeys.encode(1, 0, Some(5)), Some(5)),
            (Decision::FreeKeys.encode(1, 0, None), None),
            (raise().encode(1, 0, Some(5)), Some(5)),
            (raise().encode(1, 0, None), None),
            (Command::new(&"of another user of the log").unwrap(), None),
        ] {
            let entry = Entry { term: 1, payload: Payload::Command(command) };
            assert_eq!(nonce_value(&entry), expected, "{entry:?}");
        }
    }
}
