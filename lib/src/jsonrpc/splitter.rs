//! Splits a JSON-RPC batch into its elements while it is still arriving.

use bytes::{Buf, Bytes, BytesMut};

use super::measured;

/// Splits a JSON array that arrives in pieces into those of its elements that are objects. If the text is a single
/// object, that is the only element.
///
/// Replies reach their callers as soon as they are complete, not when the slowest call of a batch has ended. Those that
/// say how long they are need no search for their end. In others, the splitter only looks at strings and braces. A
/// parser checks the elements afterwards.
#[derive(Debug, Default)]
pub(crate) struct Splitter {
    buffer: BytesMut,
    /// How many bytes of the buffer the search for braces has passed. The fields below describe that position.
    scanned: usize,
    /// How many objects are open.
    depth: usize,
    in_string: bool,
    /// Whether the previous byte was a backslash that escapes the next one.
    escaped: bool,
}

impl Splitter {
    /// Adds the next piece of the text.
    pub(crate) fn push(&mut self, piece: Bytes) {
        if self.buffer.is_empty() {
            // Usually the buffer is empty and nobody else holds the piece. Then this does not copy it.
            self.buffer = BytesMut::from(piece);
        } else {
            self.buffer.extend_from_slice(&piece);
        }
    }

    /// The number of bytes that are buffered for an element that is not complete yet.
    pub(crate) fn held_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Takes the next complete object from the buffer; `None` if more bytes are needed. Elements of other types are
    /// skipped.
    pub(crate) fn next_object(&mut self) -> Option<Bytes> {
        if self.depth == 0 {
            // A reply that states its length can be cut off without a search for its end.
            let is_between = |byte: &u8| matches!(byte, b'[' | b',');
            let begin = self.buffer.iter().position(|byte| !is_between(byte)).unwrap_or(0);
            // This is the length of the whole reply, whose end may not have arrived yet.
            if let Some(length) = measured::reply_length(&self.buffer[begin..]) {
                if self.buffer.len() - begin < length {
                    return None;
                }
                // A proxy may have changed the JSON, so that the length is wrong. The search below then finds the end.
                if self.buffer[begin + length - 1] == b'}' {
                    self.buffer.advance(begin);
                    self.scanned = 0;
                    return Some(self.buffer.split_to(length).freeze());
                }
            }
        }
        self.scan_for_object()
    }

    /// Finds the next complete object by counting braces. It continues where the previous call ran out of bytes.
    fn scan_for_object(&mut self) -> Option<Bytes> {
        // An object that an earlier call has left open begins at the start of the buffer.
        let mut begin = 0;
        for at in self.scanned..self.buffer.len() {
            let byte = self.buffer[at];
            if self.in_string {
                match byte {
                    _ if self.escaped => self.escaped = false,
                    b'\\' => self.escaped = true,
                    b'"' => self.in_string = false,
                    _ => {}
                }
                continue;
            }
            match byte {
                b'"' => self.in_string = true,
                b'{' => {
                    if self.depth == 0 {
                        begin = at;
                    }
                    self.depth += 1;
                }
                b'}' if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        self.buffer.advance(begin);
                        self.scanned = 0;
                        return Some(self.buffer.split_to(at + 1 - begin).freeze());
                    }
                }
                _ => {}
            }
        }
        if self.depth > 0 {
            // Only the open object is kept.
            self.buffer.advance(begin);
        }
        self.scanned = self.buffer.len();
        None
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A batch yields the same objects in the same order however the network cuts it.
        #[test]
        fn pieces_of_any_size_give_the_same_elements(
            texts in proptest::collection::vec("[ -~\\\\\"{}\\[\\]é]{0,12}a{0,70}[\\\\\"}a]{0,3}a{0,70}", 0..6),
            size in 1_usize..90,
        ) {
            let objects: Vec<_> = texts.iter().map(|text| serde_json::json!({"a": text, "b": [{"c": 1}]})).collect();
            check_pieces(&serde_json::to_vec_pretty(&objects).unwrap(), size, &objects)?;
            // The same as replies, every other one of which says how long it is.
            let replies = objects.iter().enumerate().map(|(id, object)| {
                let measured = format!(r#""length":{},"#, object.to_string().len());
                let length = if id % 2 == 0 { measured } else { String::new() };
                format!(r#"{{"jsonrpc":"2.0","id":{id},{length}"result":{object}}}"#)
            });
            let replies: Vec<_> = replies.collect();
            let parsed: Vec<_> = replies.iter().map(|reply| serde_json::from_str(reply).unwrap()).collect();
            check_pieces(format!("[{}]", replies.join(",")).as_bytes(), size, &parsed)?;
        }
    }

    fn check_pieces(body: &[u8], size: usize, objects: &[serde_json::Value]) -> Result<(), TestCaseError> {
        let mut splitter = Splitter::default();
        let mut found: Vec<serde_json::Value> = Vec::new();
        for piece in body.chunks(size) {
            splitter.push(Bytes::copy_from_slice(piece));
            while let Some(object) = splitter.next_object() {
                found.push(serde_json::from_slice(&object).unwrap());
            }
        }
        prop_assert_eq!(found, objects);
        Ok(())
    }
}
