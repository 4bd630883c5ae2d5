//! The parts of keys, as bytes that sort as the parts do. No part's bytes begin with those of another, or with 0x00 or
//! 0xff.
//!
//! - An integer is a byte for its sign and length, and then its significant bytes. So its type can be widened.
//! - A text is 0x02, its bytes with 0xff after each zero, and two zeros. Bytes are written like a text.
//! - A UUID is 0x03 and its 16 bytes.
//!
//! These bytes are stored, so the encoding must never change.

/// The first byte of zero. That of other numbers is above or below it by their length.
const ZERO: u8 = 0x80;

/// The first byte of a text.
const TEXT: u8 = 0x02;

/// The first byte of a UUID.
const UUID: u8 = 0x03;

/// Within a text, a zero is followed by one of these. The end sorts lower, so a text comes before any longer one.
const TEXT_END: u8 = 0x00;
const ESCAPED_ZERO: u8 = 0xff;

/// A value of any integer type. Neither `u128` nor `i128` holds them all.
#[derive(Clone, Copy)]
pub(crate) enum Integer {
    NonNegative(u128),
    Negative(i128),
}

/// Appends [`ZERO`] plus the number of significant bytes, and then those: 300 is `82 01 2c`.
///
/// A negative number is written as its complement with all bits inverted, so a lower number sorts first. The complement
/// of -300 is 299, or `82 01 2b`, which gives `7d fe d4`.
pub(crate) fn write_integer(integer: Integer, bytes: &mut Vec<u8>) {
    let (magnitude, inversion_mask) = match integer {
        Integer::NonNegative(number) => (number, 0x00),
        Integer::Negative(number) => (!number.cast_unsigned(), 0xff),
    };
    let leading_zero_bytes = magnitude.leading_zeros() as usize / 8;
    let digits = &magnitude.to_be_bytes()[leading_zero_bytes..];
    let first = ZERO + digits.len() as u8;
    bytes.push(first ^ inversion_mask);
    bytes.extend(digits.iter().map(|digit| digit ^ inversion_mask));
}

/// The inverse of [`write_integer`]. `None` if the bytes end too early.
pub(crate) fn read_integer(bytes: &mut &[u8]) -> Option<Integer> {
    let first = *bytes.split_off_first()?;
    let is_negative = first < ZERO;
    let inversion_mask = if is_negative { 0xff } else { 0x00 };
    // The first byte is `ZERO` plus the number of bytes that follow. All bytes of a negative number are inverted, and
    // then give its complement.
    let digit_count = usize::from((first ^ inversion_mask) - ZERO);
    let digits = bytes.split_off(..digit_count)?;
    let magnitude = digits.iter().fold(0, |number, digit| number << 8 | u128::from(digit ^ inversion_mask));
    Some(if is_negative { Integer::Negative(!magnitude.cast_signed()) } else { Integer::NonNegative(magnitude) })
}

/// Appends a text without its end, and with [`ESCAPED_ZERO`] after each zero: `61 00 62` becomes `02 61 00 ff 62`. All
/// encoded texts that have it as a prefix begin with these bytes.
pub(crate) fn begin_text(text: &[u8], bytes: &mut Vec<u8>) {
    bytes.push(TEXT);
    for part in text.split_inclusive(|byte| *byte == 0) {
        bytes.extend_from_slice(part);
        if part.ends_with(&[0]) {
            bytes.push(ESCAPED_ZERO);
        }
    }
}

/// Appends a text with its end.
pub(crate) fn write_text(text: &[u8], bytes: &mut Vec<u8>) {
    begin_text(text, bytes);
    bytes.extend([0, TEXT_END]);
}

pub(crate) fn starts_with_text(bytes: &[u8]) -> bool {
    bytes.first() == Some(&TEXT)
}

/// Decodes a text, and advances `bytes` past its end. `None` if they do not begin with a complete text.
pub(crate) fn read_text(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    *bytes = bytes.strip_prefix(&[TEXT])?;
    loop {
        let next_zero = memchr::memchr(0, bytes)?;
        text.extend_from_slice(bytes.split_off(..next_zero)?);
        // A zero is followed by `TEXT_END`, or by `ESCAPED_ZERO` if it is a part of the text.
        let zero_and_next = bytes.split_off(..2)?;
        if zero_and_next == [0, TEXT_END] {
            return Some(text);
        }
        text.push(0);
    }
}

pub(crate) fn write_uuid(uuid: &[u8; 16], bytes: &mut Vec<u8>) {
    bytes.push(UUID);
    bytes.extend_from_slice(uuid);
}

/// Decodes a UUID, and advances `bytes` past it. `None` if they do not begin with one.
pub(crate) fn read_uuid(bytes: &mut &[u8]) -> Option<[u8; 16]> {
    let (uuid, rest) = bytes.strip_prefix(&[UUID])?.split_first_chunk()?;
    *bytes = rest;
    Some(*uuid)
}

/// Reverses the order of an encoded key.
pub(crate) fn invert(bytes: &mut [u8]) {
    for byte in bytes {
        *byte = !*byte;
    }
}
