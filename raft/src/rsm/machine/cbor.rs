//! The snapshot of a state that implements serde's traits, and the values of rows.
//!
//! It is written as CBOR. JSON is read too, since the first releases and recorded histories have it.
//!
//! JSON has no infinities and no keys but strings, and confuses `Some(None)` with `None`. The CBOR (RFC 8949) begins
//! with [`MAGIC`] and has the structure that the JSON would have, with three additions:
//!
//! - Tag 2 and tag 3 hold integers of more than 64 bits.
//! - The tag [`SOME`] stands before a `Some` whose content would be taken for `None`.
//! - `()` is `undefined`, and `None` is `null`.
//!
//! Within the state, arrays and maps have an end byte in place of a length. Only the outer array, in `MAGIC`, has a
//! length. No CBOR library is used, because their serde formats confuse `Some(None)` with `None` too.

mod checker;
mod read;
mod survey;
mod write;

use std::io::{self, Read};

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::survey::Survey;

/// The deepest nesting in a state: four times what a caller can send. Reading it fits the stack of any thread.
const DEPTH_MAX: usize = 512;

/// The tag of self-described CBOR, and an array of a name, the version of this format and the state.
const MAGIC: [u8; 15] = *b"\xd9\xd9\xf7\x83\x69traitwire\x01";

/// A buffer with a whole snapshot has at most its length divided by this as spare capacity: 25 MiB for 100 MiB.
const SLACK_DIVISOR: usize = 4;

/// The tag before a `Some` that would be ambiguous. Its number has four bytes, which are "Some" in ASCII.
const SOME: [u8; 5] = [major::TAG | 26, b'S', b'o', b'm', b'e'];

/// The bits of the first byte of an item that hold its major type. The others hold or announce its argument.
const MAJOR_BITS: u8 = 0xe0;

/// The major types of CBOR.
mod major {
    pub(super) const UNSIGNED: u8 = 0x00;
    pub(super) const NEGATIVE: u8 = 0x20;
    pub(super) const BYTES: u8 = 0x40;
    pub(super) const TEXT: u8 = 0x60;
    pub(super) const TAG: u8 = 0xc0;
}

/// First bytes that have no argument of variable size, and so are compared as a whole.
mod byte {
    pub(super) const ARRAY: u8 = 0x9f;
    pub(super) const MAP: u8 = 0xbf;
    pub(super) const BIG_UNSIGNED: u8 = 0xc2;
    pub(super) const BIG_NEGATIVE: u8 = 0xc3;
    pub(super) const FALSE: u8 = 0xf4;
    pub(super) const TRUE: u8 = 0xf5;
    pub(super) const NULL: u8 = 0xf6;
    pub(super) const UNDEFINED: u8 = 0xf7;
    pub(super) const F32: u8 = 0xfa;
    pub(super) const F64: u8 = 0xfb;
    pub(super) const END: u8 = 0xff;
}

/// Why a state cannot be written or read.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
struct Error(Box<str>);

impl Error {
    fn too_deep() -> Self {
        Self(format!("the state is nested deeper than {DEPTH_MAX} levels").into())
    }
}

impl serde::ser::Error for Error {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self(message.to_string().into())
    }
}

impl serde::de::Error for Error {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self(message.to_string().into())
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// The snapshot of a state as CBOR. It is the only copy, and its memory is freed while it is read.
pub(in crate::rsm) fn save<T: Serialize>(state: &T) -> impl Read + Send + 'static {
    Draining::new(write::write(state))
}

/// The value of a row, or a state at a savepoint, as CBOR without [`MAGIC`].
pub(crate) fn save_row<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    const USUAL_BYTES: usize = 256;
    Ok(write::write_after(Vec::with_capacity(USUAL_BYTES), value)?)
}

/// The inverse of [`save_row`].
pub(crate) fn load_row<T: DeserializeOwned>(cbor: &[u8]) -> io::Result<T> {
    Ok(read::read(cbor)?)
}

/// A copy of what is left of a snapshot. Its memory is freed while it is read.
pub(in crate::rsm) fn buffered(snapshot: &mut dyn Read) -> io::Result<impl Read + use<>> {
    Ok(Draining::new(Ok(read_whole(snapshot)?)))
}

/// Frees its bytes while they are read. A vector can shrink only at its end, so they are kept in reverse order.
struct Draining {
    /// The bytes that have not been read, or the error that each read returns.
    bytes: Result<Vec<u8>, Error>,
    /// The first read reverses the bytes, so that commands need not wait for that.
    is_reversed: bool,
}

impl Draining {
    fn new(mut bytes: Result<Vec<u8>, Error>) -> Self {
        if let Ok(bytes) = &mut bytes {
            bytes.shrink_to_fit();
        }
        Self { bytes, is_reversed: false }
    }
}

impl Read for Draining {
    /// Yields the next bytes of the snapshot, and frees them. A vector can shrink only at its end, so the first call
    /// reverses it.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.bytes.as_mut().map_err(|error| error.clone())?;
        if !self.is_reversed {
            bytes.reverse();
            self.is_reversed = true;
        }
        // The next bytes of the snapshot are the last ones of the vector. Reversing their copy restores their order.
        let count = buffer.len().min(bytes.len());
        let remaining = bytes.len() - count;
        buffer[..count].copy_from_slice(&bytes[remaining..]);
        buffer[..count].reverse();
        bytes.truncate(remaining);
        // Shrinking may copy the vector, so it waits until enough capacity is unused.
        if bytes.capacity() - remaining > remaining / SLACK_DIVISOR {
            bytes.shrink_to_fit();
        }
        Ok(count)
    }
}

/// Reads a state from a snapshot in JSON or CBOR.
pub(in crate::rsm) fn load<T: DeserializeOwned>(snapshot: &mut dyn Read) -> io::Result<T> {
    decode(&read_whole(snapshot)?)
}

/// Checks that [`load`] would succeed.
pub(in crate::rsm) fn check<T: DeserializeOwned>(snapshot: &mut dyn Read) -> io::Result<()> {
    checker::run(|bytes| decode::<T>(bytes).map(drop), read_whole(snapshot)?)
}

/// Like [`check`], and compares the saved fields with those of `T`. A snapshot in JSON has an empty survey.
pub(in crate::rsm) fn survey<T: DeserializeOwned>(snapshot: &mut dyn Read) -> io::Result<Survey> {
    let take_survey = |bytes: &[u8]| match bytes.strip_prefix(&MAGIC) {
        Some(cbor) => Ok(survey::survey::<T>(cbor)?),
        None => decode::<T>(bytes).map(|_| Survey::default()),
    };
    checker::run(take_survey, read_whole(snapshot)?)
}

/// Reads a snapshot into memory, in steps of a quarter of what has been read. A single `read_to_end` would double its
/// buffer, which may waste as much as the snapshot takes.
fn read_whole(snapshot: &mut dyn Read) -> io::Result<Vec<u8>> {
    const STEP_MIN: usize = 4 << 10;
    let mut bytes = Vec::new();
    loop {
        let step = STEP_MIN.max(bytes.len() / SLACK_DIVISOR);
        bytes.try_reserve_exact(step)?;
        let count = snapshot.take(step as u64).read_to_end(&mut bytes)?;
        if count < step {
            return Ok(bytes);
        }
    }
}

/// Decodes a snapshot as CBOR if it begins with [`MAGIC`], and otherwise as JSON.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    if let Some(cbor) = bytes.strip_prefix(&MAGIC) {
        return Ok(read::read(cbor)?);
    }
    let magic_without_format = &MAGIC[..MAGIC.len() - 1];
    if let Some([format, ..]) = bytes.strip_prefix(magic_without_format) {
        return Err(Error(format!("the state has format {format}, and this binary reads format 1").into()).into());
    }
    from_json(bytes)
}

/// Decodes JSON, with [`DEPTH_MAX`] in place of serde_json's own, lower limit.
fn from_json<T: DeserializeOwned>(json: &[u8]) -> io::Result<T> {
    if json_depth(json) > DEPTH_MAX {
        return Err(Error::too_deep().into());
    }
    let mut reader = serde_json::Deserializer::from_slice(json);
    reader.disable_recursion_limit();
    let state = T::deserialize(&mut reader)?;
    reader.end()?;
    Ok(state)
}

/// The deepest nesting of arrays and objects, found without recursion. Brackets within strings do not count.
fn json_depth(json: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => {
                // The escaped character may be a quote, which does not end the string.
                bytes.next();
            }
            b'[' | b'{' if !is_in_string => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b']' | b'}' if !is_in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

#[cfg(test)]
mod tests;
