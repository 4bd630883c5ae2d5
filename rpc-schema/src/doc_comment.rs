//! Doc comments as callers read them: the whole [`description`], and its beginning for lists and titles. Where the
//! author has wrapped the lines makes no difference.

mod rustdoc;

pub use rustdoc::description;

/// Words whose full stop ends no sentence. Those of single letters, such as "e.g.", need no entry.
const ABBREVIATIONS: [&str; 13] =
    ["approx", "cf", "Cf", "Dr", "excl", "Fig", "incl", "Mr", "Mrs", "Ms", "No", "St", "vs"];

/// The first sentence of a doc comment, on one line.
///
/// In doubt the sentence goes on, because a long summary does less harm than one that is cut. It never goes beyond the
/// [first paragraph](first_paragraph).
pub fn summary(docs: &str) -> String {
    let mut paragraph = first_paragraph(docs);
    if let Some(end) = end_of_first_sentence(&paragraph) {
        paragraph.truncate(end);
    }
    paragraph
}

/// The first paragraph of a doc comment, on one line. A heading or an item of a list counts as one, and code does not.
pub fn first_paragraph(docs: &str) -> String {
    let mut lines = docs.lines().map(str::trim);
    let first = loop {
        let Some(line) = lines.next() else { return String::new() };
        if let Some(fence) = fence(line) {
            // Skip the code, up to and including the closing fence.
            lines.find(|line| line.starts_with(fence));
        } else if !line.is_empty() {
            break line;
        }
    };
    if let Some(heading) = heading(first) {
        return heading.to_owned();
    }
    let first_item = list_item(first);
    let mut paragraph = first_item.unwrap_or(first).to_owned();
    for line in lines {
        // As in CommonMark, only the number 1 begins a list inside a paragraph: "404. Then" is a wrapped sentence.
        let is_wrapped_number = first_item.is_none() && line.starts_with(char::is_numeric) && !line.starts_with("1. ");
        let begins_item = list_item(line).is_some() && !is_wrapped_number;
        let begins_block = fence(line).is_some() || heading(line).is_some() || line.starts_with('|');
        if line.is_empty() || begins_item || begins_block {
            break;
        }
        paragraph.push(' ');
        paragraph.push_str(line);
    }
    paragraph
}

/// The offset after the first sentence, if another one follows. No sentence ends inside code, brackets or quotes.
fn end_of_first_sentence(paragraph: &str) -> Option<usize> {
    let mut open_brackets = 0_usize;
    let mut is_quoted = false;
    let mut offset = 0;
    while let Some(character) = paragraph[offset..].chars().next() {
        let (before, rest) = paragraph.split_at(offset);
        offset += if character == '`' { code_span_bytes(rest) } else { character.len_utf8() };
        let is_enclosed = open_brackets > 0 || is_quoted;
        match character {
            '(' | '[' => open_brackets += 1,
            ')' | ']' => open_brackets = open_brackets.saturating_sub(1),
            '"' => is_quoted = !is_quoted,
            '.' if ends_with_abbreviation(before) => {}
            '.' | '!' | '?' if !is_enclosed && begins_sentence(&paragraph[offset..]) => return Some(offset),
            // Chinese and Japanese put no space after a sentence.
            '。' if !is_enclosed => return Some(offset),
            _ => {}
        }
    }
    None
}

/// The length of the code span with which `text` begins, or only of its backticks if it is never closed.
fn code_span_bytes(text: &str) -> usize {
    let code = text.trim_start_matches('`');
    let backticks = &text[..text.len() - code.len()];
    match code.find(backticks) {
        Some(code_bytes) => code_bytes + 2 * backticks.len(),
        None => backticks.len(),
    }
}

/// Whether the last word is an initial ("J"), dotted letters ("e.g") or a known abbreviation, without its full stop.
fn ends_with_abbreviation(text: &str) -> bool {
    let word = text.rsplit(' ').next().unwrap_or_default();
    let is_one_letter = |part: &str| part.chars().count() == 1 && part.starts_with(char::is_alphabetic);
    let is_initial = is_one_letter(word) && word.starts_with(char::is_uppercase);
    let is_dotted = word.contains('.') && word.split('.').all(is_one_letter);
    is_initial || is_dotted || ABBREVIATIONS.contains(&word)
}

/// Whether the text after a full stop is a new sentence, unlike the rest of "1.5" or of "etc. are".
fn begins_sentence(text: &str) -> bool {
    text.starts_with(' ') && !text.trim_start().starts_with(char::is_lowercase)
}

/// The fence of a code block, if the line begins with one.
fn fence(line: &str) -> Option<&'static str> {
    ["```", "~~~"].into_iter().find(|fence| line.starts_with(fence))
}

/// The text of a heading, without its `#`s.
fn heading(line: &str) -> Option<&str> {
    line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')
}

/// The text of a list item, without its bullet or number.
fn list_item(line: &str) -> Option<&str> {
    let (marker, item) = line.split_once(' ')?;
    let is_numbered = marker.strip_suffix('.').is_some_and(|number| number.parse::<u32>().is_ok());
    if is_numbered || matches!(marker, "-" | "*" | "+") { Some(item) } else { None }
}
