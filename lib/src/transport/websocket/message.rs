//! Requests that are sent together.

use crate::call::Call;
use crate::jsonrpc;

/// A message gets no more calls once it has this size. The server then works on it while the next one is made.
const MESSAGE_BYTES: usize = 16 << 10;

/// Room for a request besides its arguments.
const REQUEST_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Message {
    /// A JSON array without its end.
    text: Vec<u8>,
    calls: Vec<WrittenCall>,
    /// Whether one of its callers has given up while the message was queued.
    pub(super) has_withdrawn: bool,
}

#[derive(Debug)]
struct WrittenCall {
    id: usize,
    /// Where its request ends in the text.
    end: usize,
}

impl Message {
    pub(super) fn bytes(&self) -> usize {
        self.text.len()
    }

    pub(super) fn is_full(&self, max_calls: usize) -> bool {
        self.text.len() >= MESSAGE_BYTES || self.calls.len() >= max_calls
    }

    /// Adds a call, and returns by how many bytes the message has grown.
    pub(super) fn push(&mut self, id: usize, call: &Call, trace: Option<&str>) -> usize {
        let before = self.text.len();
        self.text.reserve(REQUEST_BYTES + call.arguments.len());
        self.push_separator();
        let left_ms = call.time_left().map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
        jsonrpc::write_request(&mut self.text, id, &call.method, &call.arguments, left_ms, trace);
        self.calls.push(WrittenCall { id, end: self.text.len() });
        self.text.len() - before
    }

    /// Adds a request of another message.
    pub(super) fn push_request(&mut self, id: usize, request: &[u8]) {
        self.push_separator();
        self.text.extend_from_slice(request);
        self.calls.push(WrittenCall { id, end: self.text.len() });
    }

    /// The ids of the calls with their requests.
    pub(super) fn requests(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let mut begin = 0;
        self.calls.iter().map(move |WrittenCall { id, end }| {
            // Without the separator.
            let request = &self.text[begin + 1..*end];
            begin = *end;
            (*id, request)
        })
    }

    /// The whole JSON array.
    pub(super) fn into_text(mut self) -> Vec<u8> {
        self.text.push(b']');
        self.text
    }

    fn push_separator(&mut self) {
        self.text.push(if self.text.is_empty() { b'[' } else { b',' });
    }
}
