//! Removes from a doc comment what only rustdoc understands: intra-doc links, the hidden lines of doctests, and the
//! attributes of code blocks. All other Markdown stays as it is written.

use std::collections::BTreeMap;

use super::{code_span_bytes, list_item};

/// The words after a fence that tell rustdoc how to test the code. `is_fence_attribute` knows those with a suffix.
const FENCE_ATTRIBUTES: [&str; 6] =
    ["compile_fail", "ignore", "no_run", "should_panic", "standalone_crate", "test_harness"];

/// The targets of reference definitions such as `[page]: crate::Page`, by their labels in lower case.
type Definitions<'a> = BTreeMap<String, &'a str>;

/// A doc comment as plain Markdown, for readers who do not have the Rust source.
pub fn description(docs: &str) -> String {
    // A node describes thousands of fields when it starts, and most comments have nothing to remove.
    let may_have_rustdoc = docs.contains('[') || docs.contains('#') || docs.contains("```") || docs.contains('~');
    if !may_have_rustdoc {
        return docs.to_owned();
    }
    let blocks = blocks(docs);
    let prose = blocks.iter().filter(|block| block.kind == Kind::Prose).flat_map(|block| &block.lines);
    let definitions: Definitions<'_> = prose.filter_map(|line| definition(line)).collect();
    let mut lines = Vec::new();
    for block in &blocks {
        lines.extend(match block.kind {
            Kind::Prose => prose_lines(&block.lines, &definitions),
            Kind::Fenced => fenced_lines(&block.lines),
            Kind::Indented => block.lines.iter().filter_map(|line| shown_line(line)).collect(),
        });
    }
    let text = lines.join("\n");
    // What was removed at either end leaves blank lines there.
    if text == docs { text } else { text.trim_matches('\n').to_owned() }
}

/// Consecutive lines of one kind.
struct Block<'a> {
    kind: Kind,
    lines: Vec<&'a str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A paragraph, or a blank line.
    Prose,
    /// Code, with its fences.
    Fenced,
    /// Code after four spaces, which rustdoc takes for Rust.
    Indented,
}

fn blocks(docs: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut lines = docs.split('\n').peekable();
    // In a list, an indented paragraph continues an item, and is not code.
    let mut is_in_list = false;
    while let Some(first) = lines.next() {
        let mut block = Block { kind: Kind::Prose, lines: vec![first] };
        if let Some((fence, _)) = opening_fence(first) {
            block.kind = Kind::Fenced;
            for line in lines.by_ref() {
                block.lines.push(line);
                if closes(line, fence) {
                    break;
                }
            }
        } else if first.starts_with("    ") && !is_in_list {
            block.kind = Kind::Indented;
            block.lines.extend(std::iter::from_fn(|| lines.next_if(|line| line.starts_with("    "))));
        } else if !first.trim().is_empty() {
            let goes_on = |line: &&str| !line.trim().is_empty() && opening_fence(line).is_none();
            block.lines.extend(std::iter::from_fn(|| lines.next_if(goes_on)));
            let has_item = block.lines.iter().any(|line| list_item(line.trim_start()).is_some());
            is_in_list = has_item || (is_in_list && first.starts_with(' '));
        }
        blocks.push(block);
    }
    blocks
}

/// The fence with which `line` opens a code block, and the words after it.
fn opening_fence(line: &str) -> Option<(&str, &str)> {
    let text = line.trim();
    let mark = text.chars().next().filter(|mark| matches!(mark, '`' | '~'))?;
    let info = text.trim_start_matches(mark);
    let fence = &text[..text.len() - info.len()];
    // With further backticks, the line begins with inline code.
    if fence.len() >= 3 && !info.contains('`') { Some((fence, info)) } else { None }
}

fn closes(line: &str, fence: &str) -> bool {
    opening_fence(line).is_some_and(|(closing, info)| closing.starts_with(fence) && info.is_empty())
}

/// A fenced block without rustdoc's attributes and, if it is Rust, without its hidden lines.
fn fenced_lines(lines: &[&str]) -> Vec<String> {
    let (fence, info) = opening_fence(lines[0]).expect("a fenced block begins with a fence");
    let words: Vec<&str> = info.split([',', ' ', '\t']).filter(|word| !word.is_empty()).collect();
    let language = words.iter().copied().find(|word| !is_fence_attribute(word)).unwrap_or("rust");
    let mut shown = Vec::new();
    if words.iter().any(|word| is_fence_attribute(word)) {
        shown.push(format!("{}{fence}{language}", indentation(lines[0])));
    } else {
        shown.push(lines[0].to_owned());
    }
    if language != "rust" {
        shown.extend(lines[1..].iter().map(|line| (*line).to_owned()));
        return shown;
    }
    shown.extend(lines[1..].iter().filter_map(|line| shown_line(line)));
    // If only the two fences are left, the block was a test and not an example.
    if shown.len() == 2 && lines.len() > 2 { Vec::new() } else { shown }
}

fn is_fence_attribute(word: &str) -> bool {
    let is_error_code = word.strip_prefix('E').is_some_and(|number| number.parse::<u16>().is_ok());
    FENCE_ATTRIBUTES.contains(&word) || word.starts_with("edition20") || word.starts_with("ignore-") || is_error_code
}

/// A line of Rust as rustdoc shows it: `None` after `# `, and with `#` for `##`.
fn shown_line(line: &str) -> Option<String> {
    let code = line.trim();
    if code.starts_with("##") {
        return Some(line.replacen("##", "#", 1));
    }
    if code == "#" || code.starts_with("# ") { None } else { Some(line.to_owned()) }
}

fn indentation(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}

/// The label, in lower case, and the target of a line such as `[page]: crate::Page`.
fn definition(line: &str) -> Option<(String, &str)> {
    let (label, target) = line.trim().strip_prefix('[')?.split_once("]:")?;
    // `[^1]: Text` is a footnote.
    if label.starts_with('^') || label.contains(']') { None } else { Some((label.to_lowercase(), target.trim())) }
}

/// A paragraph without its intra-doc links and their definitions. It is one text, since a link may span lines.
fn prose_lines(lines: &[&str], definitions: &Definitions<'_>) -> Vec<String> {
    let defines_item = |line: &str| definition(line).is_some_and(|(_, target)| item_path(target).is_some());
    let kept: Vec<&str> = lines.iter().copied().filter(|line| !defines_item(line)).collect();
    if kept.is_empty() {
        return Vec::new();
    }
    let paragraph = kept.join("\n");
    let mut plain = String::new();
    let mut rest = paragraph.as_str();
    while let Some(first) = rest.chars().next() {
        // In `rows[Index]`, the brackets are an index.
        let follows_word = plain.ends_with(char::is_alphanumeric);
        if !follows_word && let Some((text, after)) = link(rest, definitions) {
            plain.push_str(&text);
            rest = after;
            continue;
        }
        let bytes = match first {
            '`' => code_span_bytes(rest),
            '\\' if rest[1..].starts_with(['[', '`', '\\']) => 2,
            _ => first.len_utf8(),
        };
        plain.push_str(&rest[..bytes]);
        rest = &rest[bytes..];
    }
    vec![plain]
}

/// If `text` begins with a link: what takes its place, and the text after it. A link to the web stays as it is.
fn link<'a>(text: &'a str, definitions: &Definitions<'_>) -> Option<(String, &'a str)> {
    let (label, after_label) = enclosed(text, '[', ']')?;
    let (is_item, after) = if let Some((target, after)) = enclosed(after_label, '(', ')') {
        (item_path(target).is_some(), after)
    } else {
        // `[label][reference]`, `[label][]` or `[label]`.
        let (reference, after) = enclosed(after_label, '[', ']').unwrap_or(("", after_label));
        let reference = if reference.is_empty() { label } else { reference };
        match definitions.get(&reference.to_lowercase()) {
            Some(target) => (item_path(target).is_some(), after),
            None if names_item(reference) => (true, after),
            None => return None,
        }
    };
    let shown = if is_item { shown_label(label) } else { text[..text.len() - after.len()].to_owned() };
    Some((shown, after))
}

/// If `text` begins with `open`: what stands before the matching `close`, and what follows that.
fn enclosed(text: &str, open: char, close: char) -> Option<(&str, &str)> {
    let inner = text.strip_prefix(open)?;
    let mut depth = 0_usize;
    for (offset, character) in inner.char_indices() {
        if character == open {
            depth += 1;
        } else if character == close && depth == 0 {
            return Some((&inner[..offset], &inner[offset + 1..]));
        } else if character == close {
            depth -= 1;
        }
    }
    None
}

/// The path in a target such as `` `struct@crate::Page<T>` `` or `Self::get()`. `None` for a URL or a file.
fn item_path(target: &str) -> Option<&str> {
    let is_name = |name: &str| {
        let name = name.strip_prefix("r#").unwrap_or(name);
        name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && name.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
    };
    let target = target.trim().trim_matches('`');
    let path = match target.split_once('@') {
        Some((kind, path)) if is_name(kind) => path,
        Some(_) | None => target,
    };
    // Type arguments, the `()` of a function, the `!` of a macro or an anchor may follow the names.
    let names = path.split(['<', '(', '!', '#']).next()?;
    names.trim_start_matches("::").split("::").all(is_name).then_some(path)
}

/// Whether brackets without a target hold the name of an item, unlike `[optional]`, `[x]` or `[0, 1]`.
fn names_item(reference: &str) -> bool {
    let Some(path) = item_path(reference) else { return false };
    let is_type = path.starts_with(char::is_uppercase) && path.contains(char::is_lowercase);
    let has_rust_syntax = reference.contains(['`', '@']) || path.contains("::") || path.ends_with("()");
    is_type || has_rust_syntax
}

/// The text of a link. A path loses what means something only inside the crate: `struct@crate::Page` becomes `Page`.
fn shown_label(label: &str) -> String {
    let Some(path) = item_path(label) else { return label.to_owned() };
    let mut short = path;
    while let Some(("crate" | "self" | "super" | "Self", rest)) = short.split_once("::") {
        short = rest;
    }
    if label.starts_with('`') { format!("`{short}`") } else { short.to_owned() }
}
