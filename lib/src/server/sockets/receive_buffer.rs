//! Bounds what the system holds of a caller's requests until the server reads them.
//!
//! Linux lets the receive buffer of a busy connection grow to megabytes, and charges that to the cgroup of the process.
//! A thousand callers that send faster than the server reads would fill a gigabyte.

/// The size with which Linux begins. Over loopback, a buffer that is smaller than two packets stalls the sender.
const BYTES_MIN: usize = 128 << 10;

/// About as far as Linux goes by itself. It is then left alone, because it caps a fixed size much lower by default.
const BYTES_MAX: usize = 6 << 20;

/// The buffers share this part of [`Limits::connection_bytes`](crate::Limits) by rank.
const SHARED_PART: usize = 8;

/// Linux does not grow a buffer before this much has been read. A buffer that shrinks would lose packets.
const READ_BYTES_BEFORE_GROWTH: usize = 12 << 10;

/// The size for a new connection, if `open` are open with it. `None` leaves it to the system.
///
/// The n-th oldest connection has seen at least n, and so has at most an n-th of the share. Hence the sum grows only
/// with the logarithm of their number until they reach the least size, and nothing needs to be returned.
pub(in crate::server) fn size_for(connection_bytes: usize, open: usize) -> Option<usize> {
    let bytes = connection_bytes / SHARED_PART / open.max(1);
    (bytes < BYTES_MAX).then_some(bytes.max(BYTES_MIN))
}

/// A size that is not set yet. It waits for as long as it can, because a peer is exempt, and is known only by its first
/// request.
pub(super) struct PendingSize {
    pub(super) bytes: usize,
    read_bytes: usize,
}

impl PendingSize {
    pub(super) fn new(bytes: usize) -> Self {
        Self { bytes, read_bytes: 0 }
    }

    pub(super) fn note_read(&mut self, bytes: usize) {
        self.read_bytes += bytes;
    }

    /// Whether a read of `bytes` could make the buffer grow.
    pub(super) fn is_due_before(&self, bytes: usize) -> bool {
        self.read_bytes + bytes > READ_BYTES_BEFORE_GROWTH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_the_smaller_the_more_connections_are_open() {
        for (connection_mib, open, expected_kib) in [
            (256, 1, None),
            (256, 5, None),
            (256, 8, Some(4_096)),
            (256, 64, Some(512)),
            (256, 4_000, Some(128)),
            (40, 1, Some(5_120)),
            (40, 40, Some(128)),
        ] {
            let size = size_for(connection_mib << 20, open);
            assert_eq!(size.map(|bytes| bytes >> 10), expected_kib, "{open} connections in {connection_mib} MiB");
        }
    }
}
