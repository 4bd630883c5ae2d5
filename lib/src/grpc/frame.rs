//! What gRPC, gRPC-Web and Connect put around a message: gzip, and the header for its deadline.

use std::io::{Read, Write};
use std::time::Duration;

use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use http::{HeaderName, HeaderValue};

use super::codec::Mistake;

pub(crate) static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
pub(crate) static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
pub(crate) static ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

pub(crate) const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// The units of a timeout, each with its nanoseconds.
const UNITS: [(char, u64); 6] =
    [('n', 1), ('u', 1_000), ('m', 1_000_000), ('S', 1_000_000_000), ('M', 60_000_000_000), ('H', 3_600_000_000_000)];

/// The greatest number in a timeout: gRPC allows eight digits.
const TIMEOUT_MAX: u128 = 99_999_999;

/// The fastest level that adapts its codes to the message. Level 1 leaves JSON about a third larger.
const LEVEL: u32 = 2;

pub(crate) fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(bytes.len() / 4), Compression::new(LEVEL));
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("writing to a Vec cannot fail")
}

/// Decompresses a message. It stops one byte past `max_bytes`, so a small input cannot fill the memory.
pub(crate) fn decompress(bytes: &[u8], max_bytes: usize) -> Result<Vec<u8>, Mistake> {
    let mut out = Vec::new();
    // Connect forbids decompressing an empty message.
    if bytes.is_empty() {
        return Ok(out);
    }
    // gzip allows several compressed streams in a row, but only one is accepted. Each further one, however small, would
    // cost the setup of a decoder.
    let mut decoder = GzDecoder::new(bytes).take((max_bytes as u64).saturating_add(1));
    decoder.read_to_end(&mut out).map_err(|error| Mistake::damaged(format_args!("it is not valid gzip: {error}")))?;
    if out.len() > max_bytes {
        return Err(Mistake::TooLarge);
    }
    let unread = decoder.get_ref().get_ref();
    if !unread.is_empty() {
        return Err(Mistake::damaged("bytes follow its gzip"));
    }
    Ok(out)
}

/// The value of `grpc-timeout`, rounded up to the finest unit that fits.
pub(crate) fn write_timeout(timeout: Duration) -> HeaderValue {
    let mut counts = UNITS.iter().map(|(unit, nanos)| (timeout.as_nanos().div_ceil((*nanos).into()), *unit));
    let (count, unit) = counts.find(|(count, _)| *count <= TIMEOUT_MAX).unwrap_or((TIMEOUT_MAX, 'H'));
    HeaderValue::try_from(format!("{count}{unit}")).expect("digits and a letter can be sent in a header")
}

/// Reads the value of `grpc-timeout`, such as `100m`; `None` if it is malformed.
pub(crate) fn read_timeout(value: &HeaderValue) -> Option<Duration> {
    let text = value.to_str().ok()?;
    let (digits, nanos) = UNITS.iter().find_map(|(unit, nanos)| Some((text.strip_suffix(*unit)?, *nanos)))?;
    // `parse` alone would accept a plus sign.
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let count: u32 = digits.parse().ok()?;
    Duration::from_nanos(nanos).checked_mul(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_has_at_most_eight_digits() {
        for (timeout, text) in [
            (Duration::ZERO, "0n"),
            (Duration::from_millis(100), "100000u"),
            (Duration::new(1_000, 1), "1000001m"),
            (Duration::MAX, "99999999H"),
        ] {
            assert_eq!(write_timeout(timeout), text);
        }
        let read = |text| read_timeout(&HeaderValue::from_static(text));
        assert_eq!(read("2M"), Some(Duration::from_secs(120)));
        assert_eq!(["", "5", "S", "+1S", "-1S", "1s", "1.5S"].map(read), [None; 7]);
    }
}
