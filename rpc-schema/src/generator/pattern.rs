//! The keyword `pattern`: makes texts of a regular expression, and matches them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use fastrand::Rng;
use regex::Regex;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

use super::pick;

/// Repetitions stop at this length, since nested ones multiply.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// The patterns of a document, each compiled on its first use.
#[derive(Debug, Default)]
pub(super) struct Matchers(RefCell<BTreeMap<String, Option<Regex>>>);

impl Matchers {
    /// `None` if the pattern is not supported.
    pub(super) fn is_match(&self, pattern: &str, text: &str) -> Option<bool> {
        let mut compiled = self.0.borrow_mut();
        let regex = compiled.entry(pattern.to_owned()).or_insert_with(|| Regex::new(pattern).ok());
        Some(regex.as_ref()?.is_match(text))
    }
}

/// A text that probably matches, and that sometimes has `least_chars` characters. Anchors are ignored.
pub(super) fn text_of(pattern: &str, least_chars: usize, random: &mut Rng) -> Result<String, String> {
    let Ok(expression) = regex_syntax::parse(pattern) else {
        return Err(format!("the pattern `{pattern}` is invalid, or has a look-around or a backreference"));
    };
    // One repetition may have to give the whole length, or several may share it.
    let fewest = if random.bool() { least_chars.saturating_sub(2) } else { 0 };
    let further_repeats = random.usize(fewest..=least_chars + 2);
    let mut writer = Writer { text: String::new(), further_repeats, random };
    writer.write(&expression);
    Ok(writer.text)
}

struct Writer<'a> {
    text: String,
    /// How far a long repetition exceeds its minimum.
    further_repeats: usize,
    random: &'a mut Rng,
}

impl Writer<'_> {
    fn write(&mut self, expression: &Hir) {
        match expression.kind() {
            HirKind::Empty | HirKind::Look(_) => {}
            HirKind::Literal(literal) => self.text += &String::from_utf8_lossy(&literal.0),
            HirKind::Class(Class::Unicode(class)) => self.write_one_of(class),
            HirKind::Class(Class::Bytes(class)) => {
                self.write_one_of(&class.to_unicode_class().unwrap_or_else(ClassUnicode::empty));
            }
            HirKind::Capture(capture) => self.write(&capture.sub),
            HirKind::Concat(parts) => {
                for part in parts {
                    self.write(part);
                }
            }
            HirKind::Alternation(branches) => {
                let branch = pick(self.random, branches);
                self.write(branch);
            }
            HirKind::Repetition(repetition) => {
                let further = if self.random.u8(..4) == 0 { 0 } else { self.further_repeats };
                let most = repetition.max.map_or(usize::MAX, |max| max as usize);
                for _ in 0..most.min(repetition.min as usize + further) {
                    if self.text.len() >= TEXT_BYTES_MAX {
                        break;
                    }
                    self.write(&repetition.sub);
                }
            }
        }
    }

    /// Prefers ASCII, because `\d` and `\w` mean only that in JSON Schema, and all of Unicode in Rust.
    fn write_one_of(&mut self, class: &ClassUnicode) {
        let mut printable = ClassUnicode::new([ClassUnicodeRange::new(' ', '~')]);
        printable.intersect(class);
        let ranges = if printable.ranges().is_empty() { class.ranges() } else { printable.ranges() };
        if let Some(range) = self.random.choice(ranges) {
            self.text.push(self.random.char(range.start()..=range.end()));
        }
    }
}
