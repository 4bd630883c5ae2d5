//! Generates `docs/reference/commands.md` from the binary's `--help`.
//!
//! `UPDATE_EXPECT=1 cargo deep --test system manual::commands` rewrites the page.

use std::collections::BTreeMap;
use std::process::Command;

use expect_test::expect_file;

use super::guide::root;

const HEADER: &str = "# Commands and exit codes\n\n\
    <!-- Generated: UPDATE_EXPECT=1 cargo deep --test system manual::commands -->\n\n\
    This page is generated from `--help`. [Your own node binary](../program.md) has most of these commands too.\n\
    Besides the codes below, a command exits with 128 + n if signal n stops it; 141 is a closed pipe.";

/// What clap puts before each line of an option's description.
const INDENT: &str = "\n          ";

#[test]
fn the_reference_is_the_help_of_the_binary() {
    let mut page = Page::default();
    page.add_command("traitwire");
    let text = format!("{HEADER}\n\n{}\n", page.paragraphs.join("\n\n"));
    assert!(text.contains("\n### traitwire kv put\n") && text.contains("\n- `--hold-version`: "), "{text}");
    expect_file![root().join("docs/reference/commands.md")].assert_eq(&text);
}

#[derive(Default)]
struct Page {
    paragraphs: Vec<String>,
    /// The first command with each option, by the option's whole help. Later commands link to it.
    described: BTreeMap<String, String>,
}

impl Page {
    /// Adds a command, and then its subcommands.
    fn add_command(&mut self, command: &str) {
        let level = command.split(' ').count().max(2);
        self.paragraphs.push(format!("{} {command}", "#".repeat(level)));
        let help = help(command);
        let (mut items, mut repeated, mut subcommands) = (Vec::new(), Vec::new(), Vec::new());
        for paragraph in help.trim_end().split("\n\n") {
            if let Some(lines) = paragraph.strip_prefix("Commands:\n") {
                let commands = lines.lines().map(|line| line.trim().split_once(' ').unwrap());
                for (name, summary) in commands.filter(|(name, _)| *name != "help") {
                    let subcommand = format!("{command} {name}");
                    items.push(format!("- {}: {}", link(name, &subcommand), escape(summary)));
                    subcommands.push(subcommand);
                }
            } else if let Some((head, description)) = paragraph.split_once(INDENT) {
                // A heading such as "Options:" precedes the first option.
                let name = head.lines().last().unwrap().trim();
                let item = format!("- `{name}`: {}", escape(description));
                match self.described.entry(item.clone()).or_insert_with(|| command.to_owned()).as_str() {
                    first if first == command || !name.starts_with('-') => items.push(item),
                    _ if name == "-h, --help" => {}
                    first => repeated.push(link(name, first)),
                }
            } else if paragraph.starts_with("Usage:") || paragraph.lines().any(|line| line.starts_with(' ')) {
                self.paragraphs.push(format!("```text\n{paragraph}\n```"));
            } else {
                self.paragraphs.push(escape(paragraph));
            }
        }
        if !repeated.is_empty() {
            items.push(format!("- As above: {}", repeated.join(", ")));
        }
        if !items.is_empty() {
            self.paragraphs.push(items.join("\n"));
        }
        for subcommand in subcommands {
            self.add_command(&subcommand);
        }
    }
}

/// The long help of a command, with each option as one paragraph.
fn help(command: &str) -> String {
    let mut binary = Command::new(env!("CARGO_BIN_EXE_traitwire"));
    let output = binary.args(command.split(' ').skip(1)).arg("--help").env_clear().output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).unwrap().replace(&format!("\n{INDENT}"), INDENT)
}

fn link(text: &str, command: &str) -> String {
    format!("[`{text}`](#{})", command.replace(' ', "-"))
}

/// Text as one line of Markdown, in which only backticks are markup.
fn escape(text: &str) -> String {
    let (mut escaped, mut is_code) = (String::new(), false);
    for character in text.split_whitespace().collect::<Vec<_>>().join(" ").chars() {
        is_code ^= character == '`';
        if !is_code && matches!(character, '\\' | '<' | '*' | '~' | '$') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
