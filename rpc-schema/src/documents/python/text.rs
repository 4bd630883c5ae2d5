//! Text in Python source. Whatever a name or a doc comment contains, it stays within its quotes.

/// The longest line on which the items of a list share one.
const LINE_MAX: usize = 120;

/// A string literal.
pub(super) fn string(text: &str) -> String {
    format!("\"{}\"", escaped(text).replace('"', "\\\""))
}

/// A docstring on lines of its own, or nothing for an empty text.
pub(super) fn docstring(text: &str, indent: &str) -> String {
    let lines: Vec<_> = text.trim().lines().map(|line| escaped(line.trim_end())).collect();
    let Some((first, rest)) = lines.split_first() else { return String::new() };
    let mut body = first.clone();
    for line in rest {
        body += &if line.is_empty() { "\n".to_owned() } else { format!("\n{indent}{line}") };
    }
    // A quote at the end would join the closing ones.
    if !rest.is_empty() || body.ends_with('"') {
        body += &format!("\n{indent}");
    }
    let body = body.replace(r#"""""#, r#"\"\"\""#);
    format!("{indent}\"\"\"{body}\"\"\"\n")
}

/// Escapes backslashes, and the characters that are invisible or reorder the text around them.
fn escaped(text: &str) -> String {
    let mut out = String::new();
    for letter in text.chars() {
        let is_hidden = matches!(letter, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if letter == '\\' {
            out += r"\\";
        } else if letter.is_control() || is_hidden {
            out += &format!("\\u{:04x}", u32::from(letter));
        } else {
            out.push(letter);
        }
    }
    out
}

/// Items with commas, between `open` and `close`: on one line if they fit, and otherwise each on its own.
pub(super) fn list(indent: &str, open: &str, items: &[String], close: &str) -> String {
    let line = format!("{indent}{open}{}{close}\n", items.join(", "));
    if line.len() <= LINE_MAX {
        return line;
    }
    let lines: String = items.iter().map(|item| format!("{indent}    {item},\n")).collect();
    format!("{indent}{open}\n{lines}{indent}{close}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_leave_its_quotes() {
        assert_eq!(string("a\"\\\n\u{202e}é"), r#""a\"\\\u000a\u202eé""#);
        for (text, expected) in [(r#"a """" b"#, r#"a \"\"\"" b"#), (r"C:\N\", r"C:\\N\\"), ("\"a\"", "\"a\"\n")] {
            assert_eq!(docstring(text, ""), format!("\"\"\"{expected}\"\"\"\n"));
        }
    }
}
