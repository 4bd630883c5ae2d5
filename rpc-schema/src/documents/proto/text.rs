//! The text of a `.proto` file, as `buf format` writes it.

use std::fmt::Write;

use super::messages::Message;
use super::names::{self, Names, default_json_name, snake};
use crate::catalogue::MessageNumbers;

/// Text that grows line by line.
#[derive(Default)]
pub(super) struct Text(pub(super) String);

impl Text {
    pub(super) fn line(&mut self, line: &str) {
        writeln!(self.0, "{line}").expect("a string can be written to");
    }

    /// A comment with these paragraphs, apart from empty ones.
    pub(super) fn comment(&mut self, paragraphs: &[&str], indent: &str) {
        let paragraphs = paragraphs.iter().map(|paragraph| paragraph.trim()).filter(|paragraph| !paragraph.is_empty());
        for (at, paragraph) in paragraphs.enumerate() {
            if at > 0 {
                self.line(&format!("{indent}//"));
            }
            paragraph.lines().for_each(|line| self.line(format!("{indent}// {line}").trim_end()));
        }
    }

    /// The declaration of a message.
    pub(super) fn message(&mut self, message: &Message, numbers: &MessageNumbers) {
        self.line("");
        self.comment(&[&message.docs], "");
        if message.fields.is_empty() && numbers.reserved.is_empty() {
            return self.line(&format!("message {} {{}}", message.name));
        }
        let mut fields: Vec<_> = message.fields.iter().map(|field| (numbers.fields[&field.name], field)).collect();
        fields.sort_by_key(|(number, _)| *number);
        let mut names = Names::default();
        let own_names = names::fields(fields.iter().map(|(_, field)| field.name.as_str()), &mut names);
        self.line(&format!("message {} {{", message.name));
        self.reserved(numbers, own_names.values().map(String::as_str).collect());
        let indent = if message.is_oneof { "    " } else { "  " };
        if message.is_oneof {
            self.line(&format!("  oneof {} {{", names.claim("variant", "_")));
        }
        for (number, field) in fields {
            let name = &own_names[field.name.as_str()];
            let mut options = Vec::new();
            if default_json_name(name) != field.name {
                options.push(format!("json_name = {}", literal(&field.name)));
            }
            options.extend(field.is_deprecated.then(|| "deprecated = true".to_owned()));
            self.comment(&[&field.docs], indent);
            let declared = format!("{indent}{} {name} = {number}", field.type_text);
            match &options[..] {
                [] => self.line(&format!("{declared};")),
                [option] => self.line(&format!("{declared} [{option}];")),
                options => {
                    let separator = format!(",\n{indent}  ");
                    self.line(&format!("{declared} [\n{indent}  {}\n{indent}];", options.join(&separator)));
                }
            }
        }
        if message.is_oneof {
            self.line("  }");
        }
        self.line("}");
    }

    /// The numbers and names of removed fields. A name that is in use again cannot be reserved.
    fn reserved(&mut self, numbers: &MessageNumbers, used: Vec<&str>) {
        if numbers.reserved.is_empty() {
            return;
        }
        let removed: Vec<String> = numbers.reserved.keys().map(ToString::to_string).collect();
        self.line(&format!("  reserved {};", removed.join(", ")));
        let mut names: Vec<String> = numbers.reserved.values().map(|name| snake(name)).collect();
        names.sort_unstable();
        names.dedup();
        names.retain(|name| !used.contains(&name.as_str()));
        if !names.is_empty() {
            self.line(&format!("  reserved \"{}\";", names.join("\", \"")));
        }
    }
}

/// `text` as a literal.
fn literal(text: &str) -> String {
    let escaped = text.chars().map(|letter| match letter {
        '"' | '\\' => format!("\\{letter}"),
        _ if letter.is_control() => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
