//! Follows the frames in the bytes of a WebSocket (RFC 6455, 5.2), to learn the size of a message before it arrives.
//! The library checks and decodes them.

/// A frame of up to this size makes the library reserve no more than a connection takes anyway. So a message of up to
/// this size can always arrive. By default, those of stubs are smaller.
pub(super) const SMALL_MESSAGE_BYTES: usize = 64 << 10;

/// The longest head of a frame: two bytes, a length of eight, and the mask.
const HEAD_BYTES_MAX: usize = 14;

/// The place in the stream of frames that the bytes so far have reached.
#[derive(Default)]
pub(super) struct Frames {
    /// What has arrived of the next head.
    head: [u8; HEAD_BYTES_MAX],
    head_length: usize,
    /// What the current frame still lacks of its payload.
    missing_bytes: usize,
    /// Whether the current frame is the last of its message. A ping or a pong in between is not.
    ends_message: bool,
    /// The payload that the frames of the current message have announced so far.
    message_bytes: usize,
}

impl Frames {
    /// Follows the next bytes. Returns the announced size of the largest message that they have a part of.
    pub(super) fn follow(&mut self, mut bytes: &[u8]) -> usize {
        let mut largest = self.message_bytes;
        while !bytes.is_empty() {
            let taken = if self.missing_bytes > 0 { self.skip_payload(bytes.len()) } else { self.read_head(bytes) };
            bytes = &bytes[taken..];
            largest = largest.max(self.message_bytes);
            if self.missing_bytes == 0 && self.ends_message {
                self.ends_message = false;
                self.message_bytes = 0;
            }
        }
        largest
    }

    /// The announced size of the message that is arriving; 0 between two messages.
    pub(super) fn message_bytes(&self) -> usize {
        self.message_bytes
    }

    /// How many bytes may be read at once. A read never passes the end of a large message, so the library's buffer is
    /// empty after one, and can be replaced.
    pub(super) fn readable_bytes(&self) -> usize {
        if self.message_bytes <= SMALL_MESSAGE_BYTES {
            // A large frame that begins within this many bytes cannot also end there.
            SMALL_MESSAGE_BYTES
        } else if self.missing_bytes > 0 {
            self.missing_bytes
        } else {
            self.head_bytes() - self.head_length
        }
    }

    fn skip_payload(&mut self, available: usize) -> usize {
        let skipped = self.missing_bytes.min(available);
        self.missing_bytes -= skipped;
        skipped
    }

    /// Takes bytes of a head, and returns how many. Begins the frame if that completes its head.
    fn read_head(&mut self, bytes: &[u8]) -> usize {
        let taken = bytes.len().min(self.head_bytes() - self.head_length);
        self.head[self.head_length..][..taken].copy_from_slice(&bytes[..taken]);
        self.head_length += taken;
        if self.head_length == self.head_bytes() {
            self.begin_frame();
        }
        taken
    }

    fn begin_frame(&mut self) {
        let length = match self.length_bytes() {
            0 => u64::from(self.head[1] & 0x7f),
            count => self.head[2..][..count].iter().fold(0, |length, byte| length << 8 | u64::from(*byte)),
        };
        self.missing_bytes = usize::try_from(length).unwrap_or(usize::MAX);
        self.head_length = 0;
        let is_control = self.head[0] & 0x08 != 0;
        if !is_control {
            self.ends_message = self.head[0] & 0x80 != 0;
            self.message_bytes = self.message_bytes.saturating_add(self.missing_bytes);
        }
    }

    /// The size of the next head, as far as its first bytes tell.
    fn head_bytes(&self) -> usize {
        if self.head_length < 2 {
            return 2;
        }
        let mask_bytes = if self.head[1] & 0x80 == 0 { 0 } else { 4 };
        2 + self.length_bytes() + mask_bytes
    }

    /// How many bytes of a length follow the first two of the head.
    fn length_bytes(&self) -> usize {
        match self.head[1] & 0x7f {
            126 => 2,
            127 => 8,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PING: u8 = 0x89;

    fn frame(first_byte: u8, length: usize) -> Vec<u8> {
        let mut frame = vec![first_byte];
        match length {
            0..126 => frame.push(0x80 | length as u8),
            126..65_536 => frame.extend([&[0xfe][..], &(length as u16).to_be_bytes()].concat()),
            _ => frame.extend([&[0xff][..], &(length as u64).to_be_bytes()].concat()),
        }
        // The mask and the payload look like the heads of huge frames.
        frame.resize(frame.len() + 4 + length, 0xff);
        frame
    }

    proptest! {
        #[test]
        fn a_message_is_announced_and_a_large_frame_ends_a_read(
            lengths in prop::collection::vec(prop::sample::select(vec![0, 5, 125, 126, 65_536, 65_537]), 1..4),
            chunk_bytes in prop::sample::select(vec![5, 1_000, 1 << 20]),
        ) {
            let mut bytes = frame(0x81, 3);
            for (index, length) in lengths.iter().enumerate() {
                let opcode = u8::from(index == 0);
                let last = if index + 1 == lengths.len() { 0x80 } else { 0 };
                bytes.extend(frame(PING, 100));
                bytes.extend(frame(last | opcode, *length));
            }
            let message_end = bytes.len();
            bytes.extend(frame(0x81, 3));

            let mut frames = Frames::default();
            let mut largest = 0;
            let mut read_ends = vec![0];
            while let Some(&start) = read_ends.last().filter(|start| **start < bytes.len()) {
                let end = bytes.len().min(start + chunk_bytes.min(frames.readable_bytes()));
                largest = largest.max(frames.follow(&bytes[start..end]));
                read_ends.push(end);
            }
            prop_assert_eq!(largest, lengths.iter().sum::<usize>().max(3));
            prop_assert_eq!(frames.message_bytes(), 0);
            prop_assert!(!lengths.contains(&65_537) || read_ends.contains(&message_end));
        }
    }
}
