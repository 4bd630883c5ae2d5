//! The flags and the length before each message of a stream in Connect, and before every message in gRPC and gRPC-Web.

use bytes::Bytes;

use crate::error::{RpcError, RpcResult};

/// The size of the flags and the length.
pub(crate) const HEAD_BYTES: usize = 5;

/// The flags of a plain message, and those of a compressed one.
pub(crate) const MESSAGE: u8 = 0;
pub(crate) const COMPRESSED: u8 = 1;
/// The flags of the last envelope in Connect, which says how the stream has ended.
pub(crate) const END: u8 = 2;

/// The envelopes in the base64 of gRPC-Web. Each piece that a client has sent may have padding of its own.
#[cfg(feature = "grpc")]
pub(crate) fn from_text(text: &[u8]) -> Result<Bytes, base64::DecodeError> {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;

    // Four characters of base64 are three bytes.
    let mut bytes = Vec::with_capacity(text.len() / 4 * 3);
    for piece in text.trim_ascii().split(|byte| *byte == b'=').filter(|piece| !piece.is_empty()) {
        STANDARD_PAD_INDIFFERENT.decode_vec(piece, &mut bytes)?;
    }
    Ok(bytes.into())
}

/// The flags and the length of the message at the beginning of `bytes`; `None` if there are fewer than 5 bytes.
pub(crate) fn head(bytes: &[u8]) -> Option<(u8, usize)> {
    let [flags, length @ ..] = *bytes.first_chunk::<HEAD_BYTES>()?;
    Some((flags, u32::from_be_bytes(length) as usize))
}

/// The flags and the message of a body that is one envelope.
pub(crate) fn only(body: &Bytes) -> RpcResult<(u8, Bytes)> {
    let invalid =
        |why: &str| RpcError::invalid_argument(format!("the body must be one message in an envelope, but {why}"));
    let (flags, length) = head(body).ok_or_else(|| invalid("it has fewer than 5 bytes"))?;
    let message = body.slice(HEAD_BYTES..);
    if length != message.len() {
        return Err(invalid(&format!("it has {} bytes after the envelope", message.len())));
    }
    Ok((flags, message))
}

/// Appends the flags, the length, and the message that `write` appends. Returns the output of `write`.
pub(crate) fn write<T>(out: &mut Vec<u8>, flags: u8, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    let begin = out.len();
    // The zeros hold the place of the length, which is known only afterwards.
    out.extend_from_slice(&[flags, 0, 0, 0, 0]);
    let written = write(out);
    let length = u32::try_from(out.len() - begin - HEAD_BYTES).expect("a message has less than 4 GiB");
    out[begin + 1..begin + HEAD_BYTES].copy_from_slice(&length.to_be_bytes());
    written
}
