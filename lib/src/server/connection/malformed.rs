//! Logs that h2 has refused the first request of a connection as malformed. It only resets the stream, and the caller
//! sees no reason.

use std::time::Duration;

use super::frame::{self, HEADERS, RST_STREAM};
use crate::log::LogThrottle;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The payload of a reset for a malformed request (RFC 9113, 8.1.1).
const PROTOCOL_ERROR: [u8; 4] = [0, 0, 0, 1];

/// Logs a warning if the first answer among `frames`, which the server is writing, refuses a malformed request. Returns
/// whether they contain any answer, so that later frames need no check.
pub(super) fn check_first_answer(frames: &[u8]) -> bool {
    static THROTTLE: LogThrottle = LogThrottle::new(LOG_INTERVAL);
    let is_refusal = is_refusal(frames);
    if is_refusal == Some(true)
        && let Some(suppressed) = THROTTLE.permit()
    {
        tracing::warn!(
            suppressed,
            "a malformed HTTP/2 request was refused. gRPC clients send an invalid `:authority` if their target is a \
             list of addresses or `unix:`; set their channel option `grpc.default_authority` to a host name"
        );
    }
    is_refusal.is_some()
}

/// Whether the first answer among these frames refuses a malformed request; `None` if there is no answer.
fn is_refusal(mut frames: &[u8]) -> Option<bool> {
    loop {
        let (head, rest) = frame::split_head(frames)?;
        match head.kind {
            HEADERS => return Some(false),
            RST_STREAM => return Some(rest.starts_with(&PROTOCOL_ERROR)),
            _ => frames = rest.get(head.payload_bytes..)?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_protocol_error_before_any_response_is_a_refusal() {
        let frame = |kind: u8, code: u8| [0, 0, 4, kind, 0, 0, 0, 0, 1, 0, 0, 0, code];
        let window_update = frame(8, 1);
        let refusal = frame(RST_STREAM, 1);
        assert_eq!(is_refusal(&window_update), None);
        assert_eq!(is_refusal(&[window_update, refusal].concat()), Some(true));
        assert_eq!(is_refusal(&[frame(HEADERS, 1), refusal].concat()), Some(false));
        assert_eq!(is_refusal(&frame(RST_STREAM, 7)), Some(false));
    }
}
