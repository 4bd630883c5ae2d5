//! The snapshot of a state that implements serde's traits. From version 2 of the machinery on, nodes write CBOR.
//! `Snapshot::snapshot` gives JSON if that holds the state exactly, which takes several copies to find out.
//!
//! JSON has no infinities and no keys but strings, and confuses `Some(None)` with `None`. The CBOR (RFC 8949) begins
//! with [`MAGIC`] and has the structure that the JSON would have, with three additions:
//!
//! - Tag 2 and tag 3 hold integers of more than 64 bits.
//! - The tag [`SOME`] stands before a `Some` whose content would be taken for `None`.
//! - `()` is `undefined`, and `None` is `null`.

mod checker;
mod read;
mod write;

use std::io::{self, Read};
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::write::Written;
use crate::rows::serde_context;
use crate::rsm::Digest;

/// The deepest nesting in a state: four times what a caller can send. Reading it fits the stack of any thread.
const DEPTH_MAX: usize = 512;

/// The tag of self-described CBOR, and an array of a name, the version of this format and the state.
const MAGIC: [u8; 15] = *b"\xd9\xd9\xf7\x83\x69traitwire\x01";

/// A buffer with a whole snapshot has at most this part unused: a quarter.
const SLACK_PART: usize = 4;

/// "Some" in ASCII.
const SOME: u64 = 0x536f_6d65;

/// The major types of CBOR, in the upper bits of the first byte of an item.
mod major {
    pub(in crate::rsm) const UNSIGNED: u8 = 0x00;
    pub(in crate::rsm) const NEGATIVE: u8 = 0x20;
    pub(in crate::rsm) const BYTES: u8 = 0x40;
    pub(in crate::rsm) const TEXT: u8 = 0x60;
    pub(in crate::rsm) const TAG: u8 = 0xc0;
}

/// First bytes that say all about the kind of their item.
mod byte {
    pub(in crate::rsm) const ARRAY: u8 = 0x9f;
    pub(in crate::rsm) const MAP: u8 = 0xbf;
    pub(in crate::rsm) const BIG_UNSIGNED: u8 = 0xc2;
    pub(in crate::rsm) const BIG_NEGATIVE: u8 = 0xc3;
    pub(in crate::rsm) const FALSE: u8 = 0xf4;
    pub(in crate::rsm) const TRUE: u8 = 0xf5;
    pub(in crate::rsm) const NULL: u8 = 0xf6;
    pub(in crate::rsm) const UNDEFINED: u8 = 0xf7;
    pub(in crate::rsm) const F32: u8 = 0xfa;
    pub(in crate::rsm) const F64: u8 = 0xfb;
    pub(in crate::rsm) const END: u8 = 0xff;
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

/// The snapshot of a state. Only writing the CBOR happens now. The rest is left to the first read, so that commands
/// need not wait for it. A read fails if the state would not come back.
pub(in crate::rsm) fn save<T: Serialize + DeserializeOwned + 'static>(state: &T) -> impl Read + Send + 'static {
    let (written, bytes) = match write::write(state) {
        // Only the node can read its references to tables.
        Ok(Written { cbor, .. }) if serde_context::has_frozen_tables() => (None, Some(io::Cursor::new(cbor))),
        written => (Some(written), None),
    };
    Saved::<T> { written, bytes, state: PhantomData }
}

/// The snapshot of a state as CBOR. It is the only copy, and its memory is freed while it is read.
pub(in crate::rsm) fn save_cbor<T: Serialize>(state: &T) -> impl Read + Send + 'static {
    Draining::new(write::write(state))
}

/// The value of a row, as CBOR without [`MAGIC`].
#[cfg(feature = "tables")]
pub(crate) fn save_row<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    const USUAL_BYTES: usize = 256;
    Ok(write::write_after(Vec::with_capacity(USUAL_BYTES), value)?.cbor)
}

#[cfg(feature = "tables")]
pub(crate) fn load_row<T: DeserializeOwned>(cbor: &[u8]) -> io::Result<T> {
    Ok(read::read(cbor)?)
}

/// Bytes that are taken from the end of their vector, because only that end can be freed.
struct Draining {
    bytes: Result<Vec<u8>, Error>,
    is_reversed: bool,
}

impl Draining {
    fn new(written: Result<Written, Error>) -> Self {
        Self { bytes: written.map(|it| it.cbor.into_boxed_slice().into_vec()), is_reversed: false }
    }
}

impl Read for Draining {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.bytes.as_mut().map_err(|error| error.clone())?;
        if !std::mem::replace(&mut self.is_reversed, true) {
            bytes.reverse();
        }
        let count = buffer.len().min(bytes.len());
        let rest = bytes.len() - count;
        buffer[..count].copy_from_slice(&bytes[rest..]);
        buffer[..count].reverse();
        bytes.truncate(rest);
        if bytes.capacity() - rest > rest / SLACK_PART {
            bytes.shrink_to_fit();
        }
        Ok(count)
    }
}

/// A snapshot for programs that know only JSON. Reading it fails if some part of it is CBOR.
pub(in crate::rsm) struct WithoutCbor<R>(pub(in crate::rsm) R);

impl<R: Read> Read for WithoutCbor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        if memchr::memmem::find(&buffer[..count], &MAGIC).is_some() {
            return Err(io::Error::other("JSON cannot hold the state, and CBOR must wait until `rsm` has version 2"));
        }
        Ok(count)
    }
}

/// Reads a snapshot in either form.
pub(in crate::rsm) fn load<T: DeserializeOwned>(snapshot: &mut dyn Read) -> io::Result<T> {
    decode(&read_whole(snapshot)?)
}

/// Checks that [`load`] would succeed.
pub(in crate::rsm) fn check<T: DeserializeOwned>(snapshot: &mut dyn Read) -> io::Result<()> {
    checker::run(|bytes| decode::<T>(bytes).map(drop), read_whole(snapshot)?)
}

fn read_whole(snapshot: &mut dyn Read) -> io::Result<Vec<u8>> {
    const STEP_MIN: usize = 4 << 10;
    let mut bytes = Vec::new();
    loop {
        let step = STEP_MIN.max(bytes.len() / SLACK_PART);
        bytes.try_reserve_exact(step)?;
        if snapshot.take(step as u64).read_to_end(&mut bytes)? < step {
            return Ok(bytes);
        }
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    match bytes.split_first_chunk::<{ MAGIC.len() }>() {
        Some((&MAGIC, cbor)) => Ok(read::read(cbor)?),
        Some(([tag @ .., format], _)) if *tag == MAGIC[..MAGIC.len() - 1] => {
            Err(Error(format!("the state has format {format}, and this binary reads format 1").into()).into())
        }
        _ => from_json(bytes),
    }
}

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

fn json_depth(json: &[u8]) -> usize {
    let (mut depth, mut deepest, mut is_text) = (0_usize, 0, false);
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match (is_text, byte) {
            (true, b'\\') => drop(bytes.next()),
            (_, b'"') => is_text = !is_text,
            (false, b'[' | b'{') => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            (false, b']' | b'}') => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

struct Saved<T> {
    /// Until the first read.
    written: Option<Result<Written, Error>>,
    bytes: Option<io::Cursor<Vec<u8>>>,
    state: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> Read for Saved<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(written) = self.written.take() {
            self.bytes = Some(io::Cursor::new(finish::<T>(written?)?));
        }
        self.bytes.as_mut().ok_or(io::ErrorKind::InvalidData)?.read(buffer)
    }
}

/// Chooses the form. JSON is tried, since some types misread their own: a flattened map with numbers as keys fails,
/// and an untagged key turns from a number into a string.
fn finish<T: Serialize + DeserializeOwned>(Written { cbor, fits_json }: Written) -> io::Result<Vec<u8>> {
    let copy: T = read::read(&cbor[MAGIC.len()..])
        .map_err(|error| Error(format!("the state does not come back from its snapshot: {error}").into()))?;
    let json = fits_json.then(|| serde_json::to_vec(&copy).ok()).flatten();
    let Some(json) = json else { return Ok(cbor) };
    let digest = |state: T| {
        let mut digest = Digest::default();
        digest.add("state", &state);
        digest
    };
    let exact = digest(copy);
    Ok(if from_json(&json).is_ok_and(|read| digest(read).difference(&exact).is_none()) { json } else { cbor })
}

#[cfg(test)]
mod tests;
