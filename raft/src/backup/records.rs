//! Entries of the log as bytes, for the stream of `backup.log` and the files of an archive.
//!
//! | record | bytes | |
//! |---|---|---|
//! | 0 | 8 | the term, little-endian |
//! | 8 | 1 | 0 for a blank entry, 1 for a command, 2 for a membership |
//! | 9 | 4 | the length of the text, little-endian |
//! | 13 | | the text: the command as it is in the log, or the membership as JSON |

use crate::services::raft::{Entry, Payload};

const BLANK: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// Appends the record of an entry.
pub(crate) fn write_record(entry: &Entry, out: &mut Vec<u8>) {
    let mut append = |kind: u8, text: &str| {
        let length = u32::try_from(text.len()).expect("an entry is far shorter than 4 GiB");
        out.extend(entry.term.to_le_bytes());
        out.push(kind);
        out.extend(length.to_le_bytes());
        out.extend(text.as_bytes());
    };
    match &entry.payload {
        Payload::Blank => append(BLANK, ""),
        Payload::Command(command) => append(COMMAND, command.json()),
        Payload::Membership(members) => {
            append(MEMBERSHIP, &serde_json::to_string(members).expect("it has string keys"));
        }
    }
}

/// Takes the first record from `bytes`. `None` if they do not begin with a whole one.
#[cfg(any(feature = "cli", feature = "bugs"))]
pub(crate) fn read_record(bytes: &mut &[u8]) -> Option<Entry> {
    use crate::services::raft::Command;

    let (term, rest) = bytes.split_first_chunk()?;
    let (kind, rest) = rest.split_first()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (text, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    let text = std::str::from_utf8(text).ok()?;
    let payload = match *kind {
        BLANK => Payload::Blank,
        // The text is checked later, when the command is parsed.
        COMMAND => Payload::Command(Command::pack(std::iter::once([text])).next()?),
        MEMBERSHIP => Payload::Membership(serde_json::from_str(text).ok()?),
        _ => return None,
    };
    *bytes = rest;
    Some(Entry { term: u64::from_le_bytes(*term), payload })
}

#[cfg(all(test, feature = "cli"))]
mod tests {
    use super::*;
    use crate::services::raft::{Command, Membership};

    #[test]
    fn an_entry_keeps_its_text_and_is_read_only_whole() {
        let command = Command::from_json("{ \"a\":\n1e999 }".to_owned()).unwrap();
        let members = Box::new(Membership::from_voters([1, 2]));
        for payload in [Payload::Blank, Payload::Command(command), Payload::Membership(members)] {
            let entry = Entry { term: 7, payload };
            let mut bytes = Vec::new();
            write_record(&entry, &mut bytes);
            for end in 0..bytes.len() {
                assert_eq!(read_record(&mut &bytes[..end]), None);
            }
            let mut rest = &bytes[..];
            assert_eq!(read_record(&mut rest), Some(entry));
            assert!(rest.is_empty());
        }
    }
}
