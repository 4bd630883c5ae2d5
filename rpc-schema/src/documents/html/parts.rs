//! What methods and types have in common on the page: fields, branches, types in words, JSON in colours.

use serde_json::Value;

use super::escape;
use super::prose::prose;
use crate::documents::outline::{Field, Outline};
use crate::documents::text::{pretty, type_anchor};
use crate::schema::Piece;

/// A type in words, the names in it as links.
pub(super) fn type_html(pieces: &[Piece<'_>]) -> String {
    let piece = |piece: &Piece<'_>| match piece {
        Piece::Text(text) => escape(text),
        Piece::Type(name) => {
            format!("<a href=\"#{}\">{}</a>", escape(&type_anchor(name)), escape(name))
        }
    };
    format!("<code class=\"type-text\">{}</code>", pieces.iter().map(piece).collect::<String>())
}

/// The HTML of the parts that a message or type has: the type in words (`whole`), its fields, and its alternatives,
/// such as the variants of an enum.
pub(super) fn fields(outline: &Outline<'_>) -> String {
    let mut out = String::new();
    if let Some(whole) = &outline.whole {
        out.push_str(&format!("<div class=\"whole\">{}</div>", type_html(whole)));
    }
    if !outline.fields.is_empty() {
        let fields: String = outline.fields.iter().map(field).collect();
        out.push_str(&format!("<dl class=\"fields\">{fields}</dl>"));
    }
    if !outline.alternatives.is_empty() {
        let branches = outline.alternatives.iter().map(|branch| {
            let docs = prose(branch.docs);
            format!("<li>{}{docs}</li>", type_html(&branch.pieces))
        });
        let title = if outline.fields.is_empty() { "One of" } else { "And one of" };
        out.push_str(&format!(
            "<p class=\"one-of\">{title}</p><ul class=\"branches\">{}</ul>",
            branches.collect::<String>()
        ));
    }
    out
}

/// One entry of the list of fields: the name, the type, notes such as bounds, and the documentation.
fn field(field: &Field<'_>) -> String {
    let mark = |text: &str| format!(" <span class=\"mark\">{text}</span>");
    let optional = if field.is_required { String::new() } else { mark("optional") };
    let deprecated = if field.is_deprecated { mark("deprecated") } else { String::new() };
    let notes: String =
        field.notes.iter().map(|note| format!("<span class=\"note\">{}</span>", escape(note))).collect();
    let docs = prose(field.docs);
    format!(
        "<div><dt><code>{}</code>{optional}{deprecated}</dt><dd>{}{notes}{docs}</dd></div>",
        escape(field.name),
        type_html(&field.pieces)
    )
}

/// An example: indented JSON in colours.
pub(super) fn json_block(value: &Value) -> String {
    format!("<pre class=\"json\"><code>{}</code></pre>", coloured(&pretty(value)))
}

/// JSON text with keys, strings and other values marked.
fn coloured(mut text: &str) -> String {
    let mut out = String::new();
    while let Some(first) = text.chars().next() {
        let (end, class) = token(text, first);
        let (token, rest) = text.split_at(end);
        match class {
            Some(class) => out.push_str(&format!("<span class=\"{class}\">{}</span>", escape(token))),
            None => out.push_str(&escape(token)),
        }
        text = rest;
    }
    out
}

/// The end and the CSS class of the token at the start of `text`, whose first letter is `first`. Punctuation and
/// spaces have no class.
fn token(text: &str, first: char) -> (usize, Option<&'static str>) {
    // Numbers, `true`, `false` and `null` are words.
    let is_word = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '+' | '.');
    if first == '"' {
        let end = string_end(text);
        let class = if text[end..].starts_with(':') { "key" } else { "text" };
        (end, Some(class))
    } else if is_word(first) {
        let end = text.find(|letter| !is_word(letter)).unwrap_or(text.len());
        (end, Some("value"))
    } else {
        let end = text.find(|letter| letter == '"' || is_word(letter)).unwrap_or(text.len());
        (end, None)
    }
}

/// The offset after the closing quote of the JSON string at the start of `text`.
fn string_end(text: &str) -> usize {
    let mut is_escaped = false;
    for (index, letter) in text.char_indices().skip(1) {
        match letter {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => return index + 1,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::coloured;

    #[test]
    fn json_in_colours_is_the_same_text() {
        assert_eq!(
            coloured(r#"{"a\"<": [-1.5e+3, true, "é</script>"]}"#),
            "{<span class=\"key\">&quot;a\\&quot;&lt;&quot;</span>: [<span class=\"value\">-1.5e+3</span>, \
             <span class=\"value\">true</span>, <span class=\"text\">&quot;é&lt;/script&gt;&quot;</span>]}"
        );
    }
}
