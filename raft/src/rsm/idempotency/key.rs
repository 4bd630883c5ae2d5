//! An idempotency key in the log.
//!
//! The node that receives a call hashes its arguments into a *fingerprint*, and the leader hashes the caller with the
//! key into an *id*. So an entry holds four numbers, however long the key is.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Buf;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::rules;
use crate::services::rsm::CommandKey;

/// The first half of the SHA-256 of a caller and its key.
pub(super) type KeyId = u128;

/// A key as an entry holds it. Its text is the little-endian bytes of the four fields in base64.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct LoggedKey {
    id_low: u64,
    id_high: u64,
    /// The hash of the method and its arguments, which tells a retry from another command with the same key.
    pub(super) fingerprint: u64,
    pub(in crate::rsm) lifetime_s: u64,
}

impl LoggedKey {
    /// The length of the text: base64 takes 4 characters for 3 bytes, and so 43 for 32.
    pub(in crate::rsm) const TEXT_BYTES: usize = (4 * size_of::<Self>()).div_ceil(3);

    /// The form of a caller's key for the log. Its id is a cryptographic hash of the caller's name and the key, so that
    /// no caller can find a key that collides with another caller's.
    pub(crate) fn new(caller: Option<&str>, key: &CommandKey) -> Self {
        let mut hasher = Sha256::new();
        if let Some(name) = rules::calls::owner_of_key(caller) {
            hasher.update(name);
            // No UTF-8 text contains this byte, so the caller `a` with the key `bc` differs from `ab` with `c`.
            hasher.update([0xff]);
        }
        hasher.update(&key.text);
        let hash = hasher.finalize();
        let mut unread = &hash[..];
        let id_low = unread.get_u64_le();
        let id_high = unread.get_u64_le();
        Self { id_low, id_high, fingerprint: key.fingerprint, lifetime_s: key.lifetime_s }
    }

    /// The key with these fields, in the order of its text.
    pub(in crate::rsm) fn from_words([id_low, id_high, fingerprint, lifetime_s]: [u64; 4]) -> Self {
        Self { id_low, id_high, fingerprint, lifetime_s }
    }

    pub(super) fn id(self) -> KeyId {
        KeyId::from(self.id_high) << 64 | KeyId::from(self.id_low)
    }

    /// Appends the text of the key.
    pub(in crate::rsm) fn write(self, text: &mut String) {
        let words = [self.id_low, self.id_high, self.fingerprint, self.lifetime_s].map(u64::to_le_bytes);
        let mut digits = [0; Self::TEXT_BYTES];
        STANDARD_NO_PAD.encode_slice(words.as_flattened(), &mut digits).expect("they fit");
        text.push_str(str::from_utf8(&digits).expect("base64 is ASCII"));
    }

    /// Reads what [`LoggedKey::write`] has written. `None` for any other text.
    pub(in crate::rsm) fn read(text: &str) -> Option<Self> {
        let mut words = [[0; 8]; 4];
        let decoded_bytes = STANDARD_NO_PAD.decode_slice(text, words.as_flattened_mut()).ok()?;
        if decoded_bytes != size_of::<Self>() {
            return None;
        }
        Some(Self::from_words(words.map(u64::from_le_bytes)))
    }
}

impl From<LoggedKey> for String {
    fn from(key: LoggedKey) -> Self {
        let mut text = Self::new();
        key.write(&mut text);
        text
    }
}

impl TryFrom<String> for LoggedKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::read(&text).ok_or("an idempotency key must be 32 bytes in base64")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_tells_the_caller_from_the_key() {
        let id = |caller, text: &str| {
            LoggedKey::new(caller, &CommandKey { text: text.to_owned(), fingerprint: 0, lifetime_s: 1 }).id_low
        };
        assert_eq!(id(None, "abc").swap_bytes(), 0xba78_16bf_8f01_cfea, "stored ids are SHA-256");
        let ids = [id(None, "abc"), id(Some(""), "abc"), id(Some("a"), "bc"), id(Some("ab"), "c")];
        assert_eq!(std::collections::BTreeSet::from(ids).len(), ids.len());
    }
}
