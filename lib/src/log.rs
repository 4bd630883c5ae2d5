//! Helpers for log lines and error messages that a caller can trigger: quoted text is escaped and bounded, and a
//! repeated line is throttled.

use std::error::Error;
use std::fmt::{self, Write as _};
use std::time::{Duration, Instant};

use crate::sync::Mutex;

/// How many characters of a text an [`Excerpt`] shows.
const EXCERPT_CHARS_MAX: usize = 128;

/// Shows text from outside in a log line or an error message: control characters are escaped, and everything after the
/// first 128 characters is replaced by the number of bytes left out.
///
/// ```
/// use traitwire::log::Excerpt;
///
/// assert_eq!(Excerpt("a\nb").to_string(), r"a\nb");
/// assert_eq!(Excerpt(&"x".repeat(130)).to_string(), format!("{}… (2 more bytes)", "x".repeat(128)));
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Excerpt<'a>(pub &'a str);

impl fmt::Display for Excerpt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = excerpt_end(self.0);
        for letter in self.0[..end].chars() {
            if is_plain(letter) {
                f.write_char(letter)?;
            } else {
                write!(f, "{}", letter.escape_default())?;
            }
        }
        match self.0.len() - end {
            0 => Ok(()),
            left => write!(f, "… ({left} more bytes)"),
        }
    }
}

/// A text that was meant as a URL, without the user and the password that it may have.
#[doc(hidden)]
pub fn without_password(url: &str) -> String {
    // A password may have any character that its writer has forgotten to escape.
    let Some((before, host)) = url.rsplit_once('@') else { return url.to_owned() };
    match before.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://{host}"),
        None => host.to_owned(),
    }
}

/// The byte offset at which the part of `text` that an [`Excerpt`] shows ends.
fn excerpt_end(text: &str) -> usize {
    text.char_indices().nth(EXCERPT_CHARS_MAX).map_or(text.len(), |(offset, _)| offset)
}

/// Shows only the names of headers in debug output, since any value may be a secret.
pub(crate) struct HeaderNames<'a>(pub(crate) &'a http::HeaderMap);

impl fmt::Debug for HeaderNames<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// The text of an error and of its causes.
///
/// The errors of HTTP clients say only that a request failed. The reason, such as a refused connection, is a cause.
pub(crate) fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// The longest text that [`brief`] leaves unchanged, in bytes.
const BRIEF_BYTES_MAX: usize = 512;
/// How many characters [`brief`] keeps of the end of a longer text.
const BRIEF_END_CHARS: usize = 96;

/// An error or a path that may quote text from outside, as one bounded line. Longer texts are shortened in the middle:
/// errors of serde end with what they expected and where.
#[doc(hidden)]
pub fn brief(text: impl fmt::Display) -> String {
    let text = text.to_string();
    if text.len() <= BRIEF_BYTES_MAX && text.chars().all(is_plain) {
        return text;
    }
    let head_end = excerpt_end(&text);
    let tail_start = text.char_indices().rev().nth(BRIEF_END_CHARS - 1).map_or(0, |(offset, _)| offset);
    // With characters of several bytes, the head and the tail may cover even a text that is too long.
    // Nothing is left out then, and only the characters that a terminal would not show are replaced.
    if text.len() <= BRIEF_BYTES_MAX || tail_start <= head_end {
        let printable = |letter| if is_plain(letter) { letter } else { char::REPLACEMENT_CHARACTER };
        return text.chars().map(printable).collect();
    }
    let head = Excerpt(&text[..head_end]);
    let tail = Excerpt(&text[tail_start..]);
    format!("{head}… ({} more bytes) …{tail}", tail_start - head_end)
}

/// Whether a terminal shows the character as itself. Besides control characters, this excludes line and paragraph
/// separators and the characters that change the direction of text (Unicode Standard Annex 9, section 2).
#[doc(hidden)]
pub fn is_plain(letter: char) -> bool {
    !letter.is_control()
        && !matches!(letter, '\u{2028}' | '\u{2029}' | '\u{200e}' | '\u{200f}' | '\u{061c}')
        && !matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Limits how often a log line is written.
///
/// ```
/// use std::time::Duration;
/// use traitwire::log::LogThrottle;
///
/// static REFUSED: LogThrottle = LogThrottle::new(Duration::from_secs(10));
///
/// for _ in 0..1_000 {
///     if let Some(suppressed) = REFUSED.permit() {
///         // Written once; `suppressed` is what it left out since the line before.
///         assert_eq!(suppressed, 0);
///     }
/// }
/// ```
#[derive(Debug)]
pub struct LogThrottle {
    interval: Duration,
    state: Mutex<ThrottleState>,
}

#[derive(Debug)]
struct ThrottleState {
    last: Option<Instant>,
    suppressed: u64,
}

impl LogThrottle {
    /// At most one line in each `interval`.
    pub const fn new(interval: Duration) -> Self {
        Self { interval, state: Mutex::new(ThrottleState { last: None, suppressed: 0 }) }
    }

    /// Whether a line may be written now. If so, returns how many lines were suppressed since the last one.
    ///
    /// The first line is always permitted. Suppressed lines are reported only with the next permitted one, so the count
    /// at the end of a burst may never appear.
    pub fn permit(&self) -> Option<u64> {
        let mut state = self.state.lock();
        if state.last.is_some_and(|last| last.elapsed() < self.interval) {
            state.suppressed += 1;
            return None;
        }
        state.last = Some(Instant::now());
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_is_one_bounded_line() {
        assert_eq!(Excerpt("plain ünïcode").to_string(), "plain ünïcode");
        assert_eq!(Excerpt("\u{1b}[31mred\r\n\u{202e}").to_string(), r"\u{1b}[31mred\r\n\u{202e}");
        let long = "é".repeat(10_000);
        assert_eq!(Excerpt(&long).to_string(), format!("{}… (19744 more bytes)", "é".repeat(128)));
    }

    #[test]
    fn a_brief_error_keeps_its_start_and_its_end() {
        assert_eq!(brief("unknown field `a`\n"), "unknown field `a`\u{fffd}");
        let long = format!("unknown field `{}`, expected `key` at line 1 column 9", "é".repeat(10_000));
        let short = brief(&long);
        assert!(short.starts_with("unknown field `éé") && short.len() < BRIEF_BYTES_MAX * 2, "{short}");
        assert!(short.ends_with("expected `key` at line 1 column 9") && short.contains("more bytes"), "{short}");
    }

    #[test]
    fn a_throttle_counts_what_it_suppresses() {
        let hour = LogThrottle::new(Duration::from_secs(3_600));
        assert_eq!((hour.permit(), hour.permit(), hour.permit()), (Some(0), None, None));
        let never = LogThrottle::new(Duration::ZERO);
        assert_eq!((never.permit(), never.permit()), (Some(0), Some(0)));
    }
}
