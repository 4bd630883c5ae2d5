//! The one reader for files that people write. A byte order mark selects UTF-16, and all else is UTF-8. The mark is not
//! part of the text, and malformed bytes are an error. So is NUL, which no format here has, and which is what other
//! encodings look like.

use std::borrow::Cow;
use std::io::{self, BufRead, ErrorKind, Read};
use std::path::Path;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// How much text a [`Reader`] holds.
const BUFFER_BYTES: usize = 8 << 10;

/// Reads a file with [`decode`].
///
/// # Errors
/// If the file cannot be read, or is not text.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&std::fs::read(path)?).map(Cow::into_owned)
}

/// The text in these bytes. Line ends stay as they are.
///
/// # Errors
/// If a byte is malformed, or the text has a NUL. The error names its line, and quotes nothing.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let text = decode_with_nul(bytes)?;
    match text.split_once('\0') {
        Some((before, _)) => Err(has_nul(before.split('\n').count())),
        None => Ok(text),
    }
}

/// [`decode`] for a value that may have any character.
///
/// # Errors
/// If a byte is malformed.
pub fn decode_with_nul(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        return Err(malformed(valid.split('\n').count(), encoding));
    }
    Ok(text)
}

/// The length of the byte order mark before a message, which must be UTF-8; 0 if there is none.
///
/// # Errors
/// The name of the encoding, if the mark is that of another one.
pub fn utf8_mark_bytes(message: &[u8]) -> Result<usize, &'static str> {
    match Encoding::for_bom(message) {
        None => Ok(0),
        Some((encoding, bytes)) if encoding == UTF_8 => Ok(bytes),
        Some((encoding, _)) => Err(encoding.name()),
    }
}

/// The lines of a text, which end with LF, CRLF or CR.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r'))
}

/// The message of an error, without the value that serde quotes in it. That value may be a secret.
pub fn json_error(error: &serde_json::Error) -> String {
    let message = error.to_string();
    if let Some((found, expected)) = message.rsplit_once(", expected ")
        && found.starts_with("invalid ")
        && let Some((kind, _value)) = found.split_once(['"', '`'])
    {
        return format!("{}, expected {expected}", kind.trim_end());
    }
    message
}

/// [`decode`] for input of any size: it gives the text as UTF-8, up to the first malformed byte or NUL. Then it fails
/// with [`ErrorKind::InvalidData`]. The reader of `encoding_rs_io` would replace such a byte in silence.
#[expect(missing_debug_implementations, reason = "the text may be secret")]
pub struct Reader<R> {
    input: R,
    decoder: Decoder,
    /// Whole characters, of which `consumed` bytes have been read.
    text: String,
    consumed: usize,
    /// The line at the end of `text`.
    line: usize,
    state: State,
}

/// What follows the text that a [`Reader`] holds.
enum State {
    Open,
    Ended,
    Malformed,
    Nul,
}

impl<R: BufRead> Reader<R> {
    /// Reads nothing yet.
    pub fn new(input: R) -> Self {
        let text = String::with_capacity(BUFFER_BYTES);
        Self { input, decoder: UTF_8.new_decoder(), text, consumed: 0, line: 1, state: State::Open }
    }

    fn decode_more(&mut self) -> io::Result<()> {
        let bytes = self.input.fill_buf()?;
        let is_last = bytes.is_empty();
        self.text.clear();
        self.consumed = 0;
        let (result, read) = self.decoder.decode_to_string_without_replacement(bytes, &mut self.text, is_last);
        self.input.consume(read);
        let nul = self.text.find('\0');
        self.text.truncate(nul.unwrap_or(self.text.len()));
        self.line += self.text.matches('\n').count();
        self.state = match result {
            _ if nul.is_some() => State::Nul,
            DecoderResult::Malformed(..) => State::Malformed,
            DecoderResult::InputEmpty if is_last => State::Ended,
            DecoderResult::InputEmpty | DecoderResult::OutputFull => State::Open,
        };
        Ok(())
    }
}

impl<R: BufRead> BufRead for Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() {
            match self.state {
                State::Open => self.decode_more()?,
                State::Ended => break,
                State::Malformed => return Err(malformed(self.line, self.decoder.encoding())),
                State::Nul => return Err(has_nul(self.line)),
            }
        }
        Ok(&self.text.as_bytes()[self.consumed..])
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }
}

impl<R: BufRead> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(buffer)?;
        self.consume(bytes);
        Ok(bytes)
    }
}

fn malformed(line: usize, encoding: &'static Encoding) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("line {line} is not valid {}: save it as UTF-8", encoding.name()))
}

fn has_nul(line: usize) -> io::Error {
    let message =
        format!("line {line} has a NUL, as in UTF-32 or in UTF-16 without a byte order mark: save it as UTF-8");
    io::Error::new(ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    const TEXT: &str = "{\"a\":\"grün 🌲\"}\r\n\u{feff}";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
    }

    /// The result of `decode`, which must also be that of a `Reader`, wherever its input is cut into pieces.
    fn decoded(bytes: &[u8]) -> Result<String, String> {
        let whole = decode(bytes).map(Cow::into_owned).map_err(|error| error.to_string());
        for piece_bytes in [1, 3, 4 * BUFFER_BYTES] {
            let streamed = io::read_to_string(Reader::new(BufReader::with_capacity(piece_bytes, bytes)));
            assert_eq!(streamed.map_err(|error| error.to_string()), whole, "pieces of {piece_bytes}");
        }
        whole
    }

    #[test]
    fn the_forms_of_windows_give_the_same_text() {
        for text in ["", "\u{fffd}", TEXT, &TEXT.repeat(BUFFER_BYTES / 16)] {
            let marked = format!("\u{feff}{text}").into_bytes();
            for bytes in [text.into(), marked, utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)] {
                assert_eq!(decoded(&bytes).as_deref(), Ok(text));
            }
        }
    }

    #[test]
    fn malformed_bytes_are_refused_with_their_line() {
        for (bytes, expected) in [
            (&b"{\n\"gr\xfcn\""[..], "line 2 is not valid UTF-8"),
            (b"\xef\xbb\xbfgr\xfcn", "line 1 is not valid UTF-8"),
            (b"a\r\nb\r\n\xf0\x9f", "line 3 is not valid UTF-8"),
            (b"\xef\xbb", "line 1 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2 is not valid UTF-16LE"),
            (b"\xfe\xff\xd8\x3c\0a", "line 1 is not valid UTF-16BE"),
        ] {
            assert_eq!(decoded(bytes), Err(format!("{expected}: save it as UTF-8")));
        }
    }

    #[test]
    fn other_encodings_are_refused_for_their_nul() {
        for (bytes, line) in [(&b"{\0}\0"[..], 1), (b"\xff\xfe\0\0{\0\0\0", 1), (b"a\nb\n\0c", 3)] {
            let error = decoded(bytes).unwrap_err();
            assert!(error.starts_with(&format!("line {line} has a NUL, as in UTF-32")), "{error}");
        }
    }

    #[test]
    fn all_line_ends_give_the_same_lines() {
        for end in ["\n", "\r\n", "\r"] {
            assert_eq!(lines(&format!("a{end}{end}b")).collect::<Vec<_>>(), ["a", "", "b"]);
        }
    }

    #[test]
    fn an_error_about_json_quotes_no_value() {
        for (json, expected) in [
            (r#"["se\", expected cret"]"#, "invalid type: string, expected u8 at line 1 column 22"),
            ("[4711]", "invalid value: integer, expected u8 at line 1 column 5"),
            ("{}", "invalid type: map, expected a sequence at line 1 column 0"),
            ("[1 2]", "expected `,` or `]` at line 1 column 4"),
        ] {
            assert_eq!(json_error(&serde_json::from_str::<Vec<u8>>(json).unwrap_err()), expected);
        }
    }
}
