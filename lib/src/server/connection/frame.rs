//! The frames of HTTP/2 that the server reads or writes itself, beside h2 (RFC 9113, 4.1).

/// The length, the type, the flags and the stream of a frame.
pub(super) const HEAD_BYTES: usize = 9;

/// Types of frames.
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const GOAWAY: u8 = 7;

/// What the head of a frame says, without its stream.
pub(super) struct Head {
    pub(super) payload_bytes: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
}

/// The head with which `bytes` begin, and what follows it. `None` if they end before it does.
pub(super) fn split_head(bytes: &[u8]) -> Option<(Head, &[u8])> {
    let (&[high, middle, low, kind, flags, ..], rest) = bytes.split_first_chunk::<HEAD_BYTES>()?;
    let payload_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
    Some((Head { payload_bytes, kind, flags }, rest))
}

/// A frame without flags, for the connection as a whole.
pub(super) fn write(kind: u8, payload: &[u8]) -> Vec<u8> {
    let [_, high, middle, low] = u32::try_from(payload.len()).expect("the payload is short").to_be_bytes();
    [&[high, middle, low, kind, 0, 0, 0, 0, 0], payload].concat()
}
