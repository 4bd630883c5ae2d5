//! The id by which a server without a cluster recognizes the copies of a command, and how it refuses them.
//!
//! The id is the first member of the arguments, as in `{"_traitwire_id":"7f3a.1204","key":"a"}`. In a header, it would
//! keep each call out of batches. The nodes of a cluster skip it as an unknown field, so it only suits a method that
//! takes an object and allows such fields.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::json;
use traitwire::{Bytes, Code, RpcError};

/// How arguments with an id begin.
const PREFIX: &[u8] = br#"{"_traitwire_id":""#;

/// The longest text of an id: 32 hexadecimal digits, a dot and 20 decimal digits.
const TEXT_BYTES_MAX: usize = 53;

/// The reasons in the details of errors.
const REPEATED: &str = "repeated_command";
const UNCERTAIN: &str = "uncertain_command";
const NO_CLUSTER: &str = "no_cluster";

/// What each copy of a command carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandId {
    /// The same in all copies of a command, and in no other command.
    pub number: u128,
    /// A revision of the server up to which no copy has run, or 0. It tells the server how far back it must remember.
    pub after: u64,
}

/// Why a server does not run a copy of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyRefusal {
    /// Another copy has run.
    Repeated,
    /// The server does not remember back to [`CommandId::after`], so another copy may have run.
    Uncertain {
        /// The current revision of the server.
        revision: u64,
        /// No copy has run within this time before the refusal.
        remembered: Duration,
    },
}

impl CommandId {
    /// The id of a new command. `after` is any revision that the server has reported before, or 0.
    pub fn new(after: u64) -> Self {
        // These keys come from the operating system. With `fastrand`, two processes that seed it would share their ids.
        let keys = RandomState::new();
        let high = u128::from(keys.hash_one(0_u8));
        let low = u128::from(keys.hash_one(1_u8));
        Self { number: (high << 64) | low, after }
    }

    /// The id at the start of `arguments`, and the other members up to the closing brace.
    pub fn read(arguments: &[u8]) -> Option<(Self, &[u8])> {
        let rest = arguments.strip_prefix(PREFIX)?;
        let end = rest.iter().take(TEXT_BYTES_MAX + 1).position(|byte| *byte == b'"')?;
        let (text, rest) = rest.split_at(end);
        let others = rest.strip_prefix(b"\",")?;
        let (number, after) = std::str::from_utf8(text).ok()?.split_once('.')?;
        let id = Self { number: u128::from_str_radix(number, 16).ok()?, after: after.parse().ok()? };
        Some((id, others))
    }

    /// The arguments without their id, if they have one.
    pub fn remove(arguments: Bytes) -> Bytes {
        match Self::read(&arguments) {
            Some((_, others)) => [b"{", others].concat().into(),
            None => arguments,
        }
    }

    /// By how many bytes [`CommandId::remove`] shortens `arguments`.
    pub(super) fn bytes_in(arguments: &[u8]) -> usize {
        Self::read(arguments).map_or(0, |(_, others)| arguments.len() - others.len() - "{".len())
    }
}

/// Writes the value of the member `_traitwire_id`, which must be the first of several.
impl Serialize for CommandId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:x}.{}", self.number, self.after))
    }
}

impl CopyRefusal {
    /// The refusal that `error` carries, if it is one.
    pub fn read(error: &RpcError) -> Option<Self> {
        if error.has_reason(REPEATED) {
            return Some(Self::Repeated);
        }
        let detail = error.details().iter().find(|detail| detail["reason"] == UNCERTAIN)?;
        let revision = detail["revision"].as_u64()?;
        let remembered = Duration::from_micros(detail["remembered_us"].as_u64()?);
        Some(Self::Uncertain { revision, remembered })
    }
}

impl From<CopyRefusal> for RpcError {
    fn from(refusal: CopyRefusal) -> Self {
        // No transport retries this code, and the same copy would only be refused again.
        let refused = |message| Self::new(Code::FailedPrecondition, message).maybe_executed();
        match refusal {
            CopyRefusal::Repeated => refused("another copy of this command has run").with_reason(REPEATED),
            CopyRefusal::Uncertain { revision, remembered } => {
                let remembered_us = u64::try_from(remembered.as_micros()).unwrap_or(u64::MAX);
                let detail = json!({ "reason": UNCERTAIN, "revision": revision, "remembered_us": remembered_us });
                refused("the server cannot tell whether another copy of this command has run").with_detail(detail)
            }
        }
    }
}

/// The error of a command that was not sent, because its server has no cluster and so gives out no request ids.
pub(super) fn no_cluster() -> RpcError {
    RpcError::new(Code::FailedPrecondition, "the server has no cluster").not_executed().with_reason(NO_CLUSTER)
}

/// Whether the first client of `ClusterTransport::into_clients` has left a command to the second.
pub fn is_no_cluster(error: &RpcError) -> bool {
    error.has_reason(NO_CLUSTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_the_first_of_several_members() {
        let id = |number, after| Some(CommandId { number, after });
        for (arguments, expected, rest) in [
            (r#"{"_traitwire_id":"1f.7","a":1}"#, id(31, 7), Some(r#"{"a":1}"#)),
            (r#"{"a":1,"_traitwire_id":"1f.7"}"#, None, None),
            (r#"{"_traitwire_id":"1f.7"}"#, None, None),
            (r#"{"_traitwire_id":"1f","a":1}"#, None, None),
            (r#"{"_traitwire_id":"1f.x","a":1}"#, None, None),
            (r#"{"_traitwire_id":""#, None, None),
            ("", None, None),
        ] {
            let rest = rest.unwrap_or(arguments);
            assert_eq!(CommandId::read(arguments.as_bytes()).map(|(id, _)| id), expected, "{arguments}");
            assert_eq!(CommandId::remove(arguments.into()), rest);
            assert_eq!(CommandId::bytes_in(arguments.as_bytes()), arguments.len() - rest.len());
        }
    }

    #[test]
    fn the_longest_id_is_read_back() {
        let id = CommandId { number: u128::MAX, after: u64::MAX };
        let arguments = json!({ "_traitwire_id": id, "a": 1 }).to_string();
        assert_eq!(CommandId::read(arguments.as_bytes()).map(|(id, _)| id), Some(id));
    }

    #[test]
    fn ids_do_not_follow_a_seed() {
        let seeded = || {
            fastrand::seed(1);
            CommandId::new(0)
        };
        assert_ne!(seeded(), seeded());
    }

    #[test]
    fn a_refusal_survives_its_json() {
        let uncertain = CopyRefusal::Uncertain { revision: 7, remembered: Duration::from_micros(1_500) };
        for refusal in [CopyRefusal::Repeated, uncertain] {
            let error = serde_json::from_value(json!(RpcError::from(refusal))).unwrap();
            assert_eq!(CopyRefusal::read(&error), Some(refusal));
        }
        assert_eq!(CopyRefusal::read(&no_cluster()), None);
    }
}
