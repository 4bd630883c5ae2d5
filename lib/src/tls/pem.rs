//! Reads PEM files completely or not at all.
//!
//! The usual parsers skip every line that they do not recognize, and with it a block that is indented, follows a byte
//! order mark, or begins on the last line of another one. If that block is a list of revoked certificates, the
//! certificates are accepted again.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use rustls::pki_types::pem::{PemObject, SectionKind};
use traitwire_schema::text;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// What the byte order mark of a file becomes when `cat` appends that file to another.
const ZERO_WIDTH_SPACE: char = '\u{feff}';
const ENCRYPTED_KEY: &str = "ENCRYPTED PRIVATE KEY";

/// Blocks that OpenSSL writes beside keys and certificates. They grant and revoke nothing.
const HARMLESS: [&str; 4] = ["EC PARAMETERS", "DH PARAMETERS", ENCRYPTED_KEY, "NEW CERTIFICATE REQUEST"];

/// The characters of a line of base64 (RFC 7468, section 2).
const LINE_COLUMNS: usize = 64;

/// A block of a PEM file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    label: String,
    der: Vec<u8>,
    /// The lines of text that follow it.
    comments: String,
}

/// Why a file cannot be read completely.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PemError(String);

impl PemError {
    fn at(line: usize, problem: &str) -> Self {
        Self(format!("line {line}: {problem}"))
    }
}

impl Block {
    /// The decoded content.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// The block in the form that every parser reads, with the comments that follow it.
    pub fn to_pem(&self) -> String {
        let base64 = STANDARD_PAD_INDIFFERENT.encode(&self.der);
        let lines: Vec<_> = base64.as_bytes().chunks(LINE_COLUMNS).map(String::from_utf8_lossy).collect();
        format!("{BEGIN}{0}{DASHES}\n{1}\n{END}{0}{DASHES}\n{2}", self.label, lines.join("\n"), self.comments)
    }

    pub(super) fn is_encrypted_key(&self) -> bool {
        self.label == ENCRYPTED_KEY
    }

    /// The content, if the block holds a `T`.
    pub(super) fn parse<T: PemObject>(&self) -> Option<T> {
        T::from_pem(SectionKind::try_from(self.label.as_bytes()).ok()?, self.der.clone())
    }
}

/// A block whose end has not been read yet.
struct Open<'a> {
    line: usize,
    label: &'a str,
    base64: String,
}

impl<'a> Open<'a> {
    /// Begins a block. Fails unless its label is one that rustls reads, or is in `HARMLESS`.
    fn new(line: usize, label: &'a str) -> Result<Self, PemError> {
        if SectionKind::try_from(label.as_bytes()).is_err() && !HARMLESS.contains(&label) {
            let problem = format!("a block of the kind {label:?} cannot be read: convert it or remove it");
            return Err(PemError::at(line, &problem));
        }
        Ok(Self { line, label, base64: String::new() })
    }

    fn close(self) -> Result<Block, PemError> {
        match STANDARD_PAD_INDIFFERENT.decode(&self.base64) {
            Ok(der) => Ok(Block { label: self.label.to_owned(), der, comments: String::new() }),
            Err(_) => Err(self.error("is not valid base64")),
        }
    }

    fn error(&self, problem: &str) -> PemError {
        PemError::at(self.line, &format!("the block {:?} {problem}", self.label))
    }
}

/// All blocks of a file. Lines of text between them are comments.
///
/// # Errors
/// If the file holds a block, or a part of one, that cannot be read.
pub fn blocks(file: &[u8]) -> Result<Vec<Block>, PemError> {
    let text =
        text::decode(file).map_err(|error| PemError(format!("{error}. Convert binary data, such as DER, to PEM")))?;
    let mut blocks: Vec<Block> = Vec::new();
    let mut open: Option<Open<'_>> = None;
    for (line, mut rest) in (1..).zip(text::lines(&text)) {
        let error = |problem: &str| Err(PemError::at(line, problem));
        // Files that are joined without a line end have the end of a block and the next beginning on one line.
        loop {
            rest =
                rest.trim_start_matches(|character: char| character.is_whitespace() || character == ZERO_WIDTH_SPACE);
            // Inside a block, the text is either its end or more of its base64.
            if let Some(mut block) = open.take() {
                if marker(rest, BEGIN).is_some() {
                    return Err(block.error("has no end"));
                }
                if let Some((label, after)) = marker(rest, END) {
                    if label != block.label {
                        return Err(block.error("has no end"));
                    }
                    blocks.push(block.close()?);
                    rest = after;
                    continue;
                }
                // This header marks a key in OpenSSL's older encrypted format.
                if rest.starts_with("Proc-Type:") {
                    return Err(block.error("is encrypted: write it without a password, with `openssl pkey`"));
                }
                block.base64.extend(rest.split_whitespace());
                open = Some(block);
                break;
            }
            if let Some((label, after)) = marker(rest, BEGIN) {
                open = Some(Open::new(line, label)?);
                rest = after;
                continue;
            }
            if is_damaged_marker(rest) {
                return error("this part of a block cannot be read: a block begins its line with `-----BEGIN`");
            }
            // Any other text is a comment on the block before it.
            if !rest.is_empty()
                && let Some(last) = blocks.last_mut()
            {
                last.comments.extend([rest, "\n"]);
            }
            break;
        }
    }
    match open {
        Some(block) => Err(block.error("has no end")),
        None => Ok(blocks),
    }
}

/// Whether a line outside a block was meant to begin or end one. Editors replace dashes, and people type in lower case.
fn is_damaged_marker(line: &str) -> bool {
    let is_marker = ["--BEGIN", "--END", "BEGIN CERTIFICATE"].iter().any(|part| line.contains(part));
    is_marker || line.to_ascii_uppercase().contains("BEGIN X509 CRL")
}

/// The label of the marker at the beginning of `text`, and the text after the marker.
fn marker<'a>(text: &'a str, beginning: &str) -> Option<(&'a str, &'a str)> {
    text.strip_prefix(beginning)?.split_once(DASHES)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const AUTHORITY: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----";
    const LIST: &str = "-----BEGIN X509 CRL-----\nBAUG\nBw==\n-----END X509 CRL-----";

    fn read(file: impl AsRef<[u8]>) -> Result<Vec<(String, Vec<u8>)>, String> {
        let blocks = blocks(file.as_ref()).map_err(|error| error.to_string())?;
        Ok(blocks.into_iter().map(|block| (block.label, block.der)).collect())
    }

    #[test]
    fn blocks_are_read_however_files_were_edited_and_joined() {
        let both = vec![("CERTIFICATE".to_owned(), vec![1, 2, 3]), ("X509 CRL".to_owned(), vec![4, 5, 6, 7])];
        for file in [
            format!("{AUTHORITY}\n{LIST}\n"),
            format!("{AUTHORITY}{LIST}"),
            format!("\u{feff}{AUTHORITY}\u{feff}{LIST}"),
            format!("{AUTHORITY}\n\u{feff}{LIST}"),
            format!("{AUTHORITY}\n\t{}", LIST.replace('\n', " \n  ")),
            format!("{AUTHORITY}\n{LIST}\n").replace('\n', "\r\n"),
            format!("{AUTHORITY}\n{LIST}\n").replace('\n', "\r"),
            format!("subject=CN = ours\n{AUTHORITY}\n\n# ----- revoked -----\n{LIST}\nThat is all."),
        ] {
            assert_eq!(read(&file), Ok(both.clone()), "{file:?}");
        }
        let windows = format!("\u{feff}{AUTHORITY}\n{LIST}\n").replace('\n', "\r\n");
        assert_eq!(read(windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()), Ok(both));
    }

    #[test]
    fn what_cannot_be_read_is_refused_with_its_line() {
        let utf16: String = LIST.chars().flat_map(|it| [it, '\0']).collect();
        for (list, expected) in [
            (format!("#{LIST}"), "line 4: this part of a block cannot be read"),
            (LIST.replace("-----", "\u{2014}\u{2014}"), "line 4: this part of a block cannot be read"),
            (LIST.to_lowercase(), "line 4: this part of a block cannot be read"),
            (LIST.replace("-----BEGIN X509 CRL-----", ""), "line 7: this part of a block cannot be read"),
            (LIST.replace("X509 CRL", "CRL"), "line 4: a block of the kind \"CRL\" cannot be read"),
            (LIST.replace("BAUG", "BA?G"), "line 4: the block \"X509 CRL\" is not valid base64"),
            (LIST.replace("END X509 CRL", "END CERTIFICATE"), "line 4: the block \"X509 CRL\" has no end"),
            (LIST.replace("-----END X509 CRL-----", AUTHORITY), "line 4: the block \"X509 CRL\" has no end"),
            (LIST.replace('\n', "\\n"), "line 4: the block \"X509 CRL\" has no end"),
            (utf16, "line 4 has a NUL"),
        ] {
            let error = read(format!("{AUTHORITY}\r\n{list}")).unwrap_err();
            assert!(error.starts_with(expected), "{list:?}: {error}");
        }
        let error = read(b"\x30\x82\x01\x0a").unwrap_err();
        assert!(error.starts_with("line 1 is not valid UTF-8") && error.contains("DER"), "{error}");
    }

    #[test]
    fn harmless_blocks_and_comments_are_written_again() {
        let file = format!("{AUTHORITY}\n# ours\n{}\n", AUTHORITY.replace("CERTIFICATE", "ENCRYPTED PRIVATE KEY"));
        assert_eq!(blocks(file.as_bytes()).unwrap().iter().map(Block::to_pem).collect::<String>(), file);
    }

    proptest! {
        #[test]
        fn no_text_around_a_block_hides_it(before in "[ \t\r\n\u{feff}#a-]{0,6}", der: Vec<u8>) {
            let list = Block { label: "X509 CRL".to_owned(), der, comments: String::new() };
            if let Ok(found) = blocks(format!("{AUTHORITY}{before}{}", list.to_pem()).as_bytes()) {
                prop_assert_eq!(&found[1..], [list]);
            }
        }
    }
}
