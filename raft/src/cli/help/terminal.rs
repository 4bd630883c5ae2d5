//! The layout of `-h` and `--help`: commands in groups, and lines that fit a terminal.

use clap::builder::{PossibleValue, StyledStr};
use clap::{Arg, Command};
use textwrap::WordSplitter;

use super::describe::groups;
use crate::program_name::program_name;

/// The width of running text.
const TEXT_COLUMNS: usize = 80;

/// How far clap indents the text of an option in `--help`.
const OPTION_INDENT: usize = 10;

/// clap has only one list of commands, so the groups take the place of `{before-help}`.
const PROGRAM_TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}\n{options}{after-help}";

/// Which help the user has asked for.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::cli) enum Detail {
    /// `-h`: one line for each of the usual options.
    Summary,
    /// `--help`.
    Whole,
}

/// Lays out the help of a program that has its manuals.
pub(in crate::cli) fn for_terminal(program: Command, detail: Detail) -> Command {
    let header = program.get_styles().get_header();
    // `{before-help}` ends with an empty line, so the title of the options is part of the template.
    let template = PROGRAM_TEMPLATE.replace("{before-help}", &format!("{{before-help}}{header}Options:{header:#}"));
    let list = list_of_commands(&program);
    lay_out(program, detail).before_help(list).help_template(template)
}

fn list_of_commands(program: &Command) -> String {
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let groups = groups(program);
    let width = groups.iter().flat_map(|(_, paths)| paths).map(String::len).max().unwrap_or_default();
    let mut paragraphs = Vec::new();
    for (title, paths) in groups {
        let mut lines = vec![format!("{header}{title}:{header:#}")];
        for path in paths {
            let command = path.split(' ').try_fold(program, Command::find_subcommand);
            let summary = command.and_then(Command::get_about).map(ToString::to_string).unwrap_or_default();
            lines.push(format!("  {literal}{path:width$}{literal:#}  {summary}"));
        }
        paragraphs.push(lines.join("\n"));
    }
    paragraphs.join("\n\n")
}

fn lay_out(mut command: Command, detail: Detail) -> Command {
    if let Some(about) = command.get_long_about().map(|about| wrapped(about, TEXT_COLUMNS)) {
        command = command.long_about(about);
    }
    if let Some(end) = command.get_after_long_help().map(|end| styled_end(&command, end)) {
        command = command.after_long_help(end);
    }
    if let Some(mut end) = command.get_after_help().map(|end| styled_end(&command, end)) {
        if detail == Detail::Summary && command.get_arguments().any(Arg::is_hide_short_help_set) {
            end.push_str("\n\n`--help` has more options.");
        }
        command = command.after_help(end);
    }
    let command = command.mut_args(|argument| match detail {
        // The name of a variable can take half of a line.
        Detail::Summary => with_brief_choices(argument).hide_env(true),
        Detail::Whole => match argument.get_long_help().map(|help| wrapped(help, TEXT_COLUMNS - OPTION_INDENT)) {
            Some(help) => argument.long_help(help),
            None => argument,
        },
    });
    command.mut_subcommands(|subcommand| lay_out(subcommand, detail))
}

/// Writes `(text, json)` in place of clap's `[possible values: text, json]`.
fn with_brief_choices(argument: Arg) -> Arg {
    let values = argument.get_possible_values();
    let choices: Vec<_> = values.iter().filter(|value| !value.is_hide_set()).map(PossibleValue::get_name).collect();
    if choices.is_empty() || !argument.get_action().takes_values() || argument.is_hide_possible_values_set() {
        return argument;
    }
    let mut help = argument.get_help().cloned().unwrap_or_default();
    help.push_str(&format!(" ({})", choices.join(", ")));
    argument.help(help).hide_possible_values(true)
}

/// The text after the options, in which the title of the examples looks like the other headings.
fn styled_end(command: &Command, end: &StyledStr) -> StyledStr {
    let header = command.get_styles().get_header();
    let text = wrapped(end, TEXT_COLUMNS).ansi().to_string();
    text.replacen("Examples:\n", &format!("{header}Examples:{header:#}\n"), 1).into()
}

fn wrapped(text: &StyledStr, columns: usize) -> StyledStr {
    let lines: Vec<_> = text.ansi().to_string().lines().map(|line| wrapped_line(line, columns)).collect();
    lines.join("\n").into()
}

/// Breaks a line between words. A command line stays whole, so that it can be copied, and so does an indented one.
fn wrapped_line(line: &str, columns: usize) -> String {
    if line.starts_with(' ') || line.split(' ').next() == Some(program_name()) {
        return line.to_owned();
    }
    // An option such as `--token-file`, or a long URL, stays whole.
    textwrap::fill(line, textwrap::Options::new(columns).break_words(false).word_splitter(WordSplitter::NoHyphenation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_running_text_is_wrapped() {
        for (line, expected) in [
            ("one two… three four", "one two…\nthree\nfour"),
            ("a-very-long-word is whole", "a-very-long-word\nis whole"),
            ("  an indented line", "  an indented line"),
            ("traitwire serve --check", "traitwire serve --check"),
        ] {
            assert_eq!(wrapped_line(line, 8), expected);
        }
    }
}
