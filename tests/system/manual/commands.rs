//! Generates `docs/reference/commands.md` from the binary's `--help`.
//!
//! `UPDATE_EXPECT=1 cargo deep --test system manual::commands` rewrites the page.

use std::collections::BTreeMap;
use std::process::Command;

use expect_test::expect_file;

use super::guide::root;
use crate::program::cli::help::command_rows;

const HEADER: &str = "# Commands and exit codes\n\n\
    <!-- Generated: UPDATE_EXPECT=1 cargo deep --test system manual::commands -->\n\n\
    This page is generated from `--help`. [Your own node binary](../program.md) has most of these commands too.\n\
    Besides the codes below, a command exits with 128 + n if signal n stops it; 141 is a closed pipe.";

/// The commands that overlap with another one, so that no help lists them.
const HIDDEN: [&str; 3] = ["traitwire debug wal", "traitwire debug snapshot", "traitwire kv export"];

const ABOUT_HIDDEN: &str = "The help does not list these, since `log`, `backup verify` and `kv list` cover the usual \
    cases. They read the files of a node that is down, and copy a large store at one revision.";

/// What clap puts before each line of an option's description.
const INDENT: &str = "\n          ";

#[test]
fn the_reference_is_the_help_of_the_binary() {
    let mut page = Page::default();
    page.add_command("traitwire");
    page.paragraphs.extend(["## Commands for rare cases", ABOUT_HIDDEN].map(str::to_owned));
    for command in HIDDEN {
        assert!(!page.paragraphs.contains(&format!("### {command}")), "the help lists `{command}`");
        page.add_command(command);
    }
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

/// The commands or the options under one title.
#[derive(Default)]
struct List<'a> {
    title: &'a str,
    items: Vec<String>,
    /// The links to the options that an earlier command has described.
    repeated: Vec<String>,
}

impl Page {
    /// Adds a command, and then its subcommands.
    fn add_command(&mut self, command: &str) {
        let level = command.split(' ').count().max(2);
        self.paragraphs.push(format!("{} {command}", "#".repeat(level)));
        let help = help(command);
        let mut lists: Vec<List<'_>> = Vec::new();
        let mut subcommands = Vec::new();
        for paragraph in help.trim_end().split("\n\n") {
            let (title, rest) = paragraph.split_once(":\n").unwrap_or_default();
            let rows = command_rows(paragraph);
            if !rows.is_empty() {
                lists.push(List { title, ..List::default() });
                for (name, summary) in rows {
                    let subcommand = format!("{command} {name}");
                    let item = format!("- {}: {}", link(name, &subcommand), escape(summary));
                    lists.last_mut().unwrap().items.push(item);
                    // A row such as `backup verify` belongs to another command.
                    if !name.contains(' ') {
                        subcommands.push(subcommand);
                    }
                }
            } else if let Some((head, description)) = paragraph.split_once(INDENT) {
                // A title such as "Options:" precedes the first option of its list.
                if !paragraph.starts_with(' ') {
                    lists.push(List { title, ..List::default() });
                }
                let list = lists.last_mut().unwrap();
                let name = head.lines().last().unwrap().trim();
                let item = format!("- `{name}`: {}", escape(description));
                match self.described.entry(item.clone()).or_insert_with(|| command.to_owned()).as_str() {
                    first if first == command || !name.starts_with('-') => list.items.push(item),
                    _ if name == "-h, --help" => {}
                    first => list.repeated.push(link(name, first)),
                }
            } else if title == "Examples" {
                self.paragraphs.push(format!("```text\n{}\n```", rest[2..].replace("\n  ", "\n")));
            } else if paragraph.starts_with("Usage:") || paragraph.lines().any(|line| line.starts_with(' ')) {
                self.paragraphs.push(format!("```text\n{paragraph}\n```"));
            } else {
                self.paragraphs.push(escape(paragraph));
            }
        }
        for List { title, items, repeated } in lists {
            let same = if repeated.is_empty() { String::new() } else { format!(" {} as above", repeated.join(", ")) };
            if !items.is_empty() || !repeated.is_empty() {
                self.paragraphs.push(format!("**{title}:**{same}"));
            }
            if !items.is_empty() {
                self.paragraphs.push(items.join("\n"));
            }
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
    let mut escaped = String::new();
    let mut is_code = false;
    for character in text.split_whitespace().collect::<Vec<_>>().join(" ").chars() {
        is_code ^= character == '`';
        if !is_code && matches!(character, '\\' | '<' | '*' | '~' | '$') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
