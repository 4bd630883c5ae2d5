//! The size of entries, as limits count it.

use crate::services::raft::{Entry, Membership, Payload};

/// The bytes that an entry counts for in limits.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    /// The term and the names of the fields, in JSON.
    const AROUND: usize = 40;
    let payload_bytes = match &entry.payload {
        Payload::Blank => 0,
        Payload::Command(command) => command.bytes(),
        Payload::Membership(membership) => membership_bytes(membership),
    };
    AROUND + payload_bytes
}

fn membership_bytes(membership: &Membership) -> usize {
    /// The fields of a member except its URL.
    const AROUND: usize = 90;
    /// The digits of the longest id.
    const ID_BYTES: usize = 20;
    let members = membership.members.iter().chain(membership.incoming.as_deref());
    let ids = membership.voters.len() + membership.outgoing.len() + membership.learners.len();
    ID_BYTES * ids + members.map(|member| AROUND + member.url.len()).sum::<usize>()
}

/// The first entries that fit into `bytes_max`, but at least one if there is one: an entry that is longer than the
/// limit must be sent all the same.
pub(super) fn fitting<'a>(entries: impl Iterator<Item = &'a Entry>, bytes_max: usize) -> Vec<Entry> {
    let mut bytes = 0;
    let mut taken = Vec::new();
    for entry in entries {
        bytes += entry_bytes(entry);
        if bytes > bytes_max && !taken.is_empty() {
            break;
        }
        taken.push(entry.clone());
    }
    taken
}
