//! Reads the replies of the gateway, and turns its errors into those of calls.

use reqwest::Response;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use traitwire::log::Excerpt;
use traitwire::{Code, RpcError, RpcResult};

/// The greatest size of a reply. etcd itself limits values to 1.5 MiB.
pub(in crate::etcd) const REPLY_BYTES_MAX: usize = 64 << 20;
/// What the error for a larger one ends with.
const TOO_LARGE: &str = "ask for less";

/// An error as the gateway reports it.
#[derive(Deserialize)]
struct ErrorReply {
    #[serde(alias = "grpc_code")]
    code: u8,
    message: String,
}

/// Reads the whole body of a response, up to `REPLY_BYTES_MAX`, and parses it as JSON.
pub(super) async fn read<T: DeserializeOwned>(mut response: Response) -> RpcResult<T> {
    let mut body = Vec::new();
    while let Some(chunk) = next_chunk(&mut response).await? {
        append(&mut body, &chunk)?;
    }
    serde_json::from_slice(&body).map_err(|error| unreadable(&error))
}

pub(in crate::etcd) async fn next_chunk(response: &mut Response) -> RpcResult<Option<Vec<u8>>> {
    let chunk = response.chunk().await.map_err(|error| unreachable(&error))?;
    Ok(chunk.map(|chunk| chunk.to_vec()))
}

/// Adds a chunk to what has been read of a message. Fails if that would exceed `REPLY_BYTES_MAX`.
pub(in crate::etcd) fn append(read: &mut Vec<u8>, chunk: &[u8]) -> RpcResult<()> {
    if read.len() + chunk.len() > REPLY_BYTES_MAX {
        let message = format!("a reply of etcd has more than {REPLY_BYTES_MAX} bytes: {TOO_LARGE}");
        return Err(RpcError::new(Code::ResourceExhausted, message));
    }
    read.extend_from_slice(chunk);
    Ok(())
}

pub(in crate::etcd) fn unreadable(error: &serde_json::Error) -> RpcError {
    RpcError::internal(format!("etcd's reply cannot be read: {error}"))
}

/// The error for a failed connection, with all its causes.
pub(super) fn unreachable(error: &reqwest::Error) -> RpcError {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(next) = cause {
        text.push_str(&format!(": {next}"));
        cause = next.source();
    }
    RpcError::unavailable(text)
}

/// The error for a response whose status is not 200.
pub(super) async fn refusal(mut response: Response) -> RpcError {
    let status = response.status();
    let mut body = Vec::new();
    while let Ok(Some(chunk)) = next_chunk(&mut response).await {
        if append(&mut body, &chunk).is_err() {
            break;
        }
    }
    if let Ok(json) = serde_json::from_slice(&body)
        && let Some(error) = error_from(&json)
    {
        return error;
    }
    // The response is not in the gateway's format, so it may come from a proxy or from some other server.
    if matches!(status.as_u16(), 429 | 502 | 503 | 504) {
        return RpcError::unavailable(format!("the server answered HTTP {status}"));
    }
    let text = String::from_utf8_lossy(&body);
    // The gateway itself refuses such a client certificate in plain text.
    if text.contains("CommonName") {
        let message = "etcd with users refuses a certificate that has a common name: leave out --cert and \
                       --key, or use a certificate without one";
        return RpcError::new(Code::Unauthenticated, message).not_executed();
    }
    let text = Excerpt(text.trim());
    RpcError::internal(format!("this is not the JSON gateway of etcd: it answered HTTP {status} ({text})"))
}

/// Whether a reply was too large for the gateway, or for this client.
pub(super) fn is_too_large(error: &RpcError) -> bool {
    error.message().ends_with(TOO_LARGE) || error.message().contains("larger than max")
}

/// Converts an error of the gateway, whose code is one of gRPC (`google/rpc/code.proto`). `None` if `reply` is not such
/// an error.
pub(in crate::etcd) fn error_from(reply: &serde_json::Value) -> Option<RpcError> {
    // The error of a stream is inside another object.
    let ErrorReply { code, message } =
        ErrorReply::deserialize(reply).or(ErrorReply::deserialize(&reply["error"])).ok()?;
    // `is_refused` means that the request was certainly not executed.
    let (code, is_refused) = match code {
        // Unlike other exhausted resources, this error does not go away with time.
        8 if message.contains("larger than max") => (Code::InvalidArgument, true),
        // etcd checks its quota again when it applies a write, reports this, and writes all the same.
        8 if message.contains("database space exceeded") => (Code::ResourceExhausted, false),
        // It is not the caller who has given up, but the gateway of a member that stops.
        1 => (Code::Unavailable, false),
        3 => (Code::InvalidArgument, true),
        4 => (Code::DeadlineExceeded, false),
        5 => (Code::NotFound, true),
        6 => (Code::AlreadyExists, true),
        7 => (Code::PermissionDenied, true),
        8 => (Code::ResourceExhausted, true),
        9 => (Code::FailedPrecondition, true),
        10 => (Code::Aborted, false),
        11 => (Code::OutOfRange, true),
        12 => (Code::Unimplemented, true),
        13 => (Code::Internal, false),
        14 => (Code::Unavailable, false),
        15 => (Code::DataLoss, false),
        16 => (Code::Unauthenticated, true),
        _ => (Code::Unknown, false),
    };
    let error = RpcError::new(code, message);
    Some(if is_refused { error.not_executed() } else { error.maybe_executed() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use traitwire::Executed;

    use super::*;

    #[test]
    fn errors_say_whether_a_request_was_executed() {
        for (code, expected, executed) in [
            (5, Code::NotFound, Executed::No),
            (8, Code::ResourceExhausted, Executed::No),
            (14, Code::Unavailable, Executed::Unknown),
            (2, Code::Unknown, Executed::Unknown),
            (4, Code::DeadlineExceeded, Executed::Unknown),
        ] {
            let error = error_from(&json!({ "error": "x", "code": code, "message": "x" })).unwrap();
            assert_eq!((error.code(), error.executed()), (expected, executed));
        }
        assert!(error_from(&json!({ "message": "no code" })).is_none());
        let read = |reply| error_from(&reply).map(|error| (error.code(), error.executed()));
        let full = json!({ "code": 8, "message": "etcdserver: mvcc: database space exceeded" });
        assert_eq!(read(full), Some((Code::ResourceExhausted, Executed::Unknown)));
        let of_stream = json!({ "error": { "grpc_code": 16, "http_code": 401, "message": "invalid auth token" } });
        assert_eq!(read(of_stream), Some((Code::Unauthenticated, Executed::No)));
        let closing = json!({ "code": 1, "message": "grpc: the client connection is closing" });
        assert_eq!(read(closing), Some((Code::Unavailable, Executed::Unknown)));
    }
}
