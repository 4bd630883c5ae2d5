//! A catalogue as one Markdown file for people.

use std::fmt::Write;

use crate::doc_comment::summary;
use crate::documents::errors::{ERROR_DOCS, code_note};
use crate::documents::keys;
use crate::documents::outline::Outline;
use crate::documents::text::{badge_list, curl, method_anchor, pretty, reply_title, type_anchor};
use crate::schema::Piece;
use crate::{Catalogue, Code, Message, ServiceDescriptor};

/// The server in example command lines.
pub(crate) const EXAMPLE_URL: &str = "http://127.0.0.1:7101";

impl Catalogue {
    /// All services, methods, types and error codes as one Markdown file. Names of types link to their sections.
    pub fn markdown(&self) -> String {
        let mut page = Page::default();
        page.line(&format!("# {}\n", self.title()));
        if let Some(description) = self.description() {
            page.line(&format!("{}\n", prose(description)));
        }
        page.line(&format!(
            "Every method is `POST /{{method}}` with JSON arguments and a JSON reply. Fingerprint `{}`.\n",
            self.fingerprint()
        ));
        page.line("| Method | Service | |\n|---|---|---|");
        for service in self.services() {
            for method in service.methods {
                let link = format!("[`{0}`](#{1})", method.name, method_anchor(method.name));
                let name = self.service_name(service);
                page.line(&format!("| {link} | {name} | {} |", cell(&summary(&method.description()))));
            }
        }
        for service in self.services() {
            self.markdown_service(service, &mut page);
        }
        page.line("\n## Types");
        for name in self.types().keys() {
            page.line(&format!("\n<a id=\"{}\"></a>\n\n### `{name}`", type_anchor(name)));
            let outline = Outline::new(&self.definitions()[name], self.definitions());
            if !outline.docs.is_empty() {
                page.line(&format!("\n{}", prose(outline.docs)));
            }
            page.outline(&outline);
        }
        page.line(&format!("\n## Errors\n\n{ERROR_DOCS}\n\n| Code | HTTP | |\n|---|---|---|"));
        for code in Code::ALL {
            page.line(&format!("| `{code}` | {} | {} |", code.http_status(), code.description()));
        }
        page.text
    }

    /// Writes the section of a service, with a subsection for each method.
    fn markdown_service(&self, service: &ServiceDescriptor, page: &mut Page) {
        page.line(&format!("\n## {}", self.service_name(service)));
        if service.is_internal {
            page.line("\nInternal: only other parts of the same system call this service.");
        }
        if !service.description().is_empty() {
            page.line(&format!("\n{}", prose(&service.description())));
        }
        if let Some(note) = keys::http_note(service) {
            page.line(&format!("\n{note}"));
        }
        page.line(&format!(
            "\nCompatibility: {}. Declared in `{}:{}`.",
            service.compat.as_str(),
            service.file,
            service.line
        ));
        for method in service.methods {
            let messages = self.messages(method);
            page.line(&format!("\n<a id=\"{}\"></a>\n\n### `{}`", method_anchor(method.name), method.name));
            // The first badge is the name of the service, which is the heading above.
            page.line(&format!("\n{}.", badge_list(service, method)[1..].join(" · ")));
            if !method.description().is_empty() {
                page.line(&format!("\n{}", prose(&method.description())));
            }
            self.markdown_message(self.arguments_title(method), &messages.arguments, page);
            self.markdown_message(reply_title(method), &messages.reply, page);
            if let Some(error) = &messages.error {
                self.markdown_message("Error", error, page);
                if let Some(note) = code_note(method) {
                    page.line(&format!("\n{note}"));
                }
            }
            let arguments = self.example(&messages.arguments.document);
            page.line(&format!("\n```sh\n{}\n```", curl(EXAMPLE_URL, method, &arguments)));
        }
    }

    /// Writes a message under `title`: a link to its type if that has a name, its fields, and an example.
    fn markdown_message(&self, title: &str, message: &Message, page: &mut Page) {
        let outline = self.message_outline(message);
        let is_named = self.types().contains_key(&message.document);
        let name = if is_named { format!(": {}", linked(&[Piece::Type(&message.document)])) } else { String::new() };
        page.line(&format!("\n**{title}**{name}"));
        // The outline of a named type without fields would only repeat the link to its section.
        if !is_named || !outline.fields.is_empty() || !outline.alternatives.is_empty() {
            page.outline(&outline);
        }
        page.line(&format!("\n```json\n{}\n```", pretty(&self.example(&message.document))));
    }
}

#[derive(Default)]
struct Page {
    text: String,
}

impl Page {
    fn line(&mut self, line: &str) {
        writeln!(self.text, "{line}").expect("a string can be written to");
    }

    /// Writes the parts that `outline` has: the type in words, a table of fields, and a list of alternatives.
    fn outline(&mut self, outline: &Outline<'_>) {
        if let Some(whole) = &outline.whole {
            self.line(&format!("\nType: {}", linked(whole)));
        }
        if !outline.fields.is_empty() {
            self.line("\n| Field | Type | |\n|---|---|---|");
        }
        for field in &outline.fields {
            let mut about = Vec::new();
            if !field.is_required {
                about.push("Optional.".to_owned());
            }
            if field.is_deprecated {
                about.push("Deprecated.".to_owned());
            }
            if !field.docs.is_empty() {
                about.push(field.docs.to_owned());
            }
            if !field.notes.is_empty() {
                about.push(format!("({})", field.notes.join(", ")));
            }
            self.line(&format!("| {} | {} | {} |", code(field.name), linked(&field.pieces), cell(&about.join(" "))));
        }
        if !outline.alternatives.is_empty() {
            self.line(if outline.fields.is_empty() { "\nOne of:\n" } else { "\nAnd one of:\n" });
        }
        for branch in &outline.alternatives {
            let docs = if branch.docs.is_empty() { String::new() } else { format!(": {}", cell(branch.docs)) };
            self.line(&format!("- {}{docs}", linked(&branch.pieces)));
        }
    }
}

/// A type in words, the names in it as links.
fn linked(pieces: &[Piece<'_>]) -> String {
    let piece = |piece: &Piece<'_>| match piece {
        Piece::Text(text) => code(text),
        Piece::Type(name) => format!("[`{name}`](#{})", type_anchor(name)),
    };
    pieces.iter().map(piece).collect()
}

/// `text` as inline code, also in tables. Markdown drops spaces at the ends of code, so they are written outside.
fn code(text: &str) -> String {
    let inner = text.trim();
    if inner.is_empty() {
        return text.to_owned();
    }
    let before = if text.starts_with(' ') { " " } else { "" };
    let after = if text.ends_with(' ') { " " } else { "" };
    // The fence must be longer than any run of backticks inside.
    let longest = inner.split(|letter| letter != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest + 1);
    let pad = if inner.starts_with('`') || inner.ends_with('`') { " " } else { "" };
    let inner = inner.replace('|', "\\|");
    format!("{before}{fence}{pad}{inner}{pad}{fence}{after}")
}

/// A doc comment on one line, also in tables.
fn cell(docs: &str) -> String {
    let line = docs.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(" ");
    safe(&line).replace('|', "\\|")
}

/// A doc comment as paragraphs. Headings become bold text, because they would disturb the structure of the page.
fn prose(docs: &str) -> String {
    let mut written = Vec::new();
    // The fence of the block of code that is open.
    let mut open_fence = None;
    let mut lines = docs.lines().peekable();
    while let Some(line) = lines.next() {
        if let Some(fence) = open_fence {
            if fence_of(line).is_some_and(|closing| closing.starts_with(fence) && closing == line.trim()) {
                open_fence = None;
            }
            written.push(line.to_owned());
        } else if let Some(fence) = fence_of(line) {
            open_fence = Some(fence);
            written.push(line.to_owned());
        } else if line.starts_with('#')
            && let Some(heading) = line.trim_start_matches('#').strip_prefix(' ')
        {
            written.push(format!("**{}**", safe(heading.trim())));
        } else if let Some(next) = lines.peek()
            && let joined = format!("{line} {}", next.trim_start())
            && has_open_code(line)
            && !has_open_code(&joined)
        {
            // The code goes on in the next line.
            written.push(safe(&joined));
            lines.next();
        } else {
            written.push(safe(line));
        }
    }
    written.extend(open_fence.map(str::to_owned));
    written.join("\n")
}

/// The backticks with which a line opens or closes a block of code. After four spaces, they would be code themselves.
fn fence_of(line: &str) -> Option<&str> {
    let (fence, rest) = split_backticks(line.trim_start_matches(' '));
    if fence.len() >= 3 && !rest.contains('`') && !line.starts_with("    ") { Some(fence) } else { None }
}

/// The backticks at the beginning of a text, and the rest.
fn split_backticks(text: &str) -> (&str, &str) {
    text.split_at(text.len() - text.trim_start_matches('`').len())
}

/// The length of the inline code with which a text begins. It ends with as many backticks as it begins with.
fn code_length(text: &str) -> Option<usize> {
    let (opening, mut rest) = split_backticks(text);
    loop {
        let (closing, after) = split_backticks(&rest[rest.find('`')?..]);
        if closing == opening {
            return Some(text.len() - after.len());
        }
        rest = after;
    }
}

/// Splits a line into inline code, escaped characters, backticks that open no code, and single characters.
fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let length = match rest.as_bytes() {
            [b'\\', escaped, ..] if escaped.is_ascii_punctuation() => 2,
            [b'`', ..] => code_length(rest).unwrap_or(split_backticks(rest).0.len()),
            _ => rest.chars().next()?.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        rest = after;
        Some(token)
    })
}

fn is_unmatched(token: &str) -> bool {
    token.bytes().all(|byte| byte == b'`')
}

fn has_open_code(line: &str) -> bool {
    tokens(line).any(is_unmatched)
}

/// `line` without HTML: `<` is escaped outside of code. So is an unmatched backtick, which could otherwise pair with
/// one in another line, and turn the code there into text.
fn safe(line: &str) -> String {
    let mut safe = String::new();
    for token in tokens(line) {
        if token == "<" {
            safe.push_str("&lt;");
        } else if is_unmatched(token) {
            safe.push_str(&"\\`".repeat(token.len()));
        } else {
            safe.push_str(token);
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::{cell, code, prose};

    #[test]
    fn doc_comments_bring_no_html_and_no_headings() {
        assert_eq!(
            prose("A `<b>` and <b>.\n# Errors\n```\n# <x>\n```"),
            "A `<b>` and &lt;b>.\n**Errors**\n```\n# <x>\n```"
        );
        assert_eq!(cell("one |\n\n two"), "one \\| two");
    }

    #[test]
    fn only_what_markdown_takes_for_code_stays_unescaped() {
        for (docs, expected) in [
            ("a ` <b>", r"a \` &lt;b>"),
            ("``a ` <b>`` <i>", "``a ` <b>`` &lt;i>"),
            ("`` <b> `", r"\`\` &lt;b> \`"),
            (r"\` <b> `", r"\` &lt;b> \`"),
            ("`Vec<u8,\n  A>` <b>", "`Vec<u8, A>` &lt;b>"),
            ("```a``` <b>\n<i>", "```a``` &lt;b>\n&lt;i>"),
            ("````\n```\n<b>", "````\n```\n<b>\n````"),
        ] {
            assert_eq!(prose(docs), expected);
        }
    }

    #[test]
    fn code_keeps_its_marks() {
        assert_eq!([code("a"), code(" | "), code("`x`")], ["`a`", " `\\|` ", "`` `x` ``"]);
    }

    #[test]
    fn values_are_shown_as_they_are() {
        assert_eq!(code("\"a\""), "`\"a\"`");
    }
}
