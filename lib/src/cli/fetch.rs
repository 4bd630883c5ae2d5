//! Fetches documents that servers publish about themselves.

use std::fmt;
use std::time::Duration;

use serde_json::Value;

use super::http::HttpClient;
use crate::transport::receive::with_advice;

/// The greatest size of a document.
const BYTES_MAX: usize = 16 * 1024 * 1024;

/// Why a document cannot be fetched.
#[derive(Debug)]
pub enum NoDocument {
    /// The server did not answer.
    NoAnswer(String),
    /// The server answered with something else.
    Other(String),
}

impl fmt::Display for NoDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAnswer(message) | Self::Other(message) => f.write_str(message),
        }
    }
}

/// Fetches the document at `url` within `time`.
///
/// # Errors
/// If the server does not answer in time, answers with an error, or sends anything but JSON of up to 16 MiB.
pub async fn fetch(http: &HttpClient, url: &str, time: Duration) -> Result<Value, NoDocument> {
    http.check_cleartext(url).map_err(|refusal| NoDocument::Other(refusal.message().to_owned()))?;
    let requested = http.get(url, time).await;
    let url = crate::log::without_password(url);
    let no_answer = |error: reqwest::Error| {
        // Only the last error in the chain names the cause.
        let mut cause: &dyn std::error::Error = &error;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        NoDocument::NoAnswer(with_advice(format!("cannot read {url}: {cause}")))
    };
    let mut response = requested.map_err(no_answer)?;
    if !response.status().is_success() {
        return Err(NoDocument::Other(format!("{url} answers {}", response.status())));
    }
    let mut text = Vec::new();
    // The limit is checked piece by piece, because a response need not announce its length.
    while let Some(piece) = response.chunk().await.map_err(no_answer)? {
        if text.len() + piece.len() > BYTES_MAX {
            return Err(NoDocument::Other(format!(
                "{url} sends more than {BYTES_MAX} bytes, the limit for a document"
            )));
        }
        text.extend_from_slice(&piece);
    }
    serde_json::from_slice(&text).map_err(|error| NoDocument::Other(format!("{url} does not send valid JSON: {error}")))
}

/// Fetches a document on a thread of its own, since the caller may be asynchronous code, which cannot start a runtime.
pub(super) fn fetch_blocking(http: &HttpClient, url: &str, time: Duration) -> Result<Value, NoDocument> {
    let fetch_here = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| NoDocument::Other(format!("cannot start: {error}")))?;
        runtime.block_on(fetch(http, url, time))
    };
    let fetched = std::thread::scope(|scope| scope.spawn(fetch_here).join());
    fetched.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
