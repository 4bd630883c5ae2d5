//! Encodes messages as JSON. What JSON cannot hold is an error, and never silently becomes something else.
//!
//! A number that is not finite is written as null, and so are both `Some(None)` and `None`. The writer notices such
//! a null. Only then is the message walked once more, to find its place. That walk is behind `dyn`, so that
//! a type's `Serialize` is compiled only once for all rare paths.

mod loss;
mod writer;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::loss::Loss;
use super::decode;

/// Why a message cannot be sent as JSON.
pub(crate) enum Unencodable {
    /// The `Serialize` of its type failed.
    Failed(serde_json::Error),
    /// JSON cannot hold one of its values.
    Lost(Loss),
}

impl Unencodable {
    /// Whether the writer has stopped at its limit.
    pub(crate) fn is_too_long(&self) -> bool {
        matches!(self, Self::Failed(error) if error.io_error_kind() == Some(std::io::ErrorKind::OutOfMemory))
    }
}

impl std::fmt::Display for Unencodable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Failed(error) => error.fmt(f),
            Self::Lost(loss) => loss.fmt(f),
        }
    }
}

/// Encodes a message whose receiver may decode it as any type. Fails for a value that JSON cannot hold, such as NaN or
/// `Some(None)`.
#[inline]
pub(crate) fn untyped<T: Serialize + ?Sized>(message: &T) -> Result<String, Unencodable> {
    let (json, may_have_lost) = writer::write(&message, String::new(), usize::MAX).map_err(Unencodable::Failed)?;
    if may_have_lost && let Some(loss) = loss::find(&message) {
        return Err(Unencodable::Lost(loss));
    }
    Ok(json)
}

/// Encodes a message that its receiver decodes as the same type.
///
/// Some types can read what looks lost: one of them may tell a missing field from null. So the message is decoded, and
/// is an error only if it does not come back the same.
#[inline]
pub(crate) fn typed<T: Serialize + DeserializeOwned>(message: &T) -> Result<String, Unencodable> {
    typed_into(message, String::new(), usize::MAX)
}

/// Encodes a message into `buffer`, which must be empty, for a receiver that decodes it as the same type. Fails for a
/// value that JSON cannot hold, such as NaN or `Some(None)`, unless the type's own decoding restores it. Also fails
/// for a list, a map or a string that goes on beyond `bytes_max`.
#[inline]
pub(crate) fn typed_into<T: Serialize + DeserializeOwned>(
    message: &T,
    buffer: String,
    bytes_max: usize,
) -> Result<String, Unencodable> {
    unless_lost(writer::write(message, buffer, bytes_max), message, tally_of::<T>)
}

/// Decodes JSON as a `T`, and encodes that again. `None` if it does not fit. A value that cannot be encoded again gives
/// an empty text.
pub(crate) fn rewrite<T: DeserializeOwned + Serialize>(json: &str) -> Option<String> {
    let decoded: T = decode::quietly(json)?;
    Some(typed(&decoded).unwrap_or_default())
}

/// Fails with the first value of `message` that seems to be lost, unless decoding restores all of those.
#[inline]
fn unless_lost(
    written: serde_json::Result<(String, bool)>,
    message: &dyn erased_serde::Serialize,
    tally_of: fn(&str) -> Option<u64>,
) -> Result<String, Unencodable> {
    let (json, may_have_lost) = written.map_err(Unencodable::Failed)?;
    if may_have_lost
        && let Some(loss) = loss::find(message)
        && tally_of(&json) != Some(loss::tally(message))
    {
        return Err(Unencodable::Lost(loss));
    }
    Ok(json)
}

#[cold]
fn tally_of<T: Serialize + DeserializeOwned>(json: &str) -> Option<u64> {
    match decode::own::<T>(json) {
        Ok(decoded) => Some(loss::tally(&decoded)),
        Err(_) => None,
    }
}
