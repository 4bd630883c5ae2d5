//! Puts the groups, headings, summaries and examples of the manuals into the command line.

use clap::{Arg, Command};

use super::built_in::{ABOUT_VARIABLES, BUILT_IN, CONNECTION};
use super::{named_with_commands, with_program_name};
use crate::cli::application::application;
use crate::cli::manual::{Group, Heading, Manual, USUAL, is_within};
use crate::program_name::program_name;

/// A summary is the text of `--help` up to the first of these.
const SUMMARY_ENDS: [&str; 4] = [". ", ": ", "; ", ", such as "];

/// The titles and the paths of the list of commands.
pub(super) type Groups = Vec<(String, Vec<String>)>;

/// Describes the program and all of its commands.
pub(super) fn describe_program(program: Command) -> Command {
    let order: Vec<_> = groups(&program).into_iter().flat_map(|(_, paths)| paths).collect();
    let program = program.mut_subcommands(|command| {
        let position = order.iter().position(|path| path == command.get_name()).unwrap_or(order.len());
        let usual_name = application().built_in_called(command.get_name());
        let mut manuals = Vec::from_iter(application().manual);
        if usual_name.is_some() {
            manuals.push(&BUILT_IN);
        }
        let path = usual_name.unwrap_or(command.get_name()).to_owned();
        describe(command.display_order(position), &path, &manuals)
    });
    let manuals: Vec<_> = application().manual.into_iter().chain([&BUILT_IN]).collect();
    let examples = examples(&manuals, "").unwrap_or_default();
    let more = with_program_name("`traitwire COMMAND -h` sums up a command, and `--help` has its details.");
    program
        .after_help(format!("{examples}\n\n{more}"))
        .after_long_help(format!("{examples}\n\n{more}\n\n{}", with_program_name(ABOUT_VARIABLES)))
}

/// The list of commands. The application's own ones come first in a built-in group that they join, and their own
/// groups follow the first one, since they are why somebody has this binary.
pub(super) fn groups(program: &Command) -> Groups {
    let application = application();
    let mut groups = Groups::new();
    for Group { title, commands } in BUILT_IN.groups {
        let paths = commands.iter().map(|path| application.name_of(path).to_owned());
        groups.push(((*title).to_owned(), paths.collect()));
    }
    let mut own_groups = Groups::new();
    for Group { title, commands } in application.manual.map_or(&[][..], |manual| manual.groups) {
        let paths = commands.iter().map(|path| (*path).to_owned());
        match groups.iter_mut().find(|(known, _)| known == title) {
            Some((_, built_in)) => *built_in = paths.chain(built_in.drain(..)).collect(),
            None => own_groups.push(((*title).to_owned(), paths.collect())),
        }
    }
    let mut unlisted = Vec::new();
    for command in program.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = command.get_name().to_owned();
        if !groups.iter().chain(&own_groups).any(|(_, paths)| paths.contains(&name)) {
            unlisted.push(name);
        }
    }
    if !unlisted.is_empty() {
        own_groups.push((format!("Commands of {}", program_name()), unlisted));
    }
    groups.splice(1..1, own_groups);
    groups
}

/// Describes a command and its subcommands by the first of the manuals that has something to say. Without a manual it
/// is a command of a user, whose texts stay as they are.
fn describe(mut command: Command, path: &str, manuals: &[&Manual]) -> Command {
    if !manuals.is_empty()
        && let Some(about) = command.get_about().map(ToString::to_string)
    {
        let written = manuals.iter().find_map(|manual| manual.summary_of_command(path));
        let long_about = command.get_long_about().cloned().unwrap_or_else(|| about.clone().into());
        command = command
            .about(written.map_or_else(|| beginning(&about).to_owned(), with_program_name))
            .long_about(long_about);
    }
    if let Some(examples) = examples(manuals, path) {
        command = command.after_help(examples);
    }
    command = command.mut_args(|argument| with_summary(argument, path, manuals));
    for heading in manuals.iter().flat_map(|manual| manual.headings) {
        if heading.commands.iter().any(|command| is_within(path, command)) {
            command = with_heading(command, heading);
        }
    }
    if command.get_arguments().any(is_for_connection) {
        command = with_heading(command, &CONNECTION);
    }
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        describe(subcommand, &path, manuals)
    })
}

/// Whether an option shows that its command connects to a server: only such a command has a token to send.
fn is_for_connection(option: &Arg) -> bool {
    option.get_id() == "token_file"
}

fn examples(manuals: &[&Manual], path: &str) -> Option<String> {
    let section = manuals.iter().find_map(|manual| manual.examples_of(path))?;
    let lines: Vec<_> = section.lines().map(|line| format!("  {line}")).collect();
    Some(named_with_commands(&format!("Examples:\n{}", lines.join("\n"))))
}

/// Gives an argument a short text for `-h`, and keeps its whole text for `--help`.
fn with_summary(argument: Arg, path: &str, manuals: &[&Manual]) -> Arg {
    let Some(help) = argument.get_help().cloned() else { return argument };
    // Only the application sets a heading by itself: this is one of its settings.
    if manuals.is_empty() || argument.get_help_heading().is_some() {
        return argument;
    }
    let written =
        manuals.iter().copied().chain([&BUILT_IN]).find_map(|manual| manual.summary_of_argument(path, &argument));
    let summary = written.map_or_else(|| beginning(&help.to_string()).to_owned(), with_program_name);
    let long_help = argument.get_long_help().cloned().unwrap_or(help);
    argument.help(summary).long_help(long_help)
}

/// Moves those options of a heading that the command has below it.
fn with_heading(mut command: Command, heading: &Heading) -> Command {
    for (position, name) in heading.options.iter().enumerate() {
        let name = application().unclaimed_option_name(name);
        let is_wanted = |option: &&Arg| option.get_long() == Some(&name) && option.get_help_heading().is_none();
        let Some(id) = command.get_arguments().find(is_wanted).map(|option| option.get_id().clone()) else { continue };
        // `mut_arg` moves the option to the end, and clap shows the headings in the order of their options.
        command = command.mut_arg(id, |option| {
            let option = option.display_order(position).hide_short_help(heading.is_rare);
            if heading.title == USUAL { option } else { option.help_heading(heading.title) }
        });
    }
    command
}

/// The first sentence or clause of a text.
fn beginning(text: &str) -> &str {
    let end = SUMMARY_ENDS.iter().filter_map(|end| text.find(end)).min();
    &text[..end.unwrap_or(text.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_is_the_beginning_of_the_text() {
        for (text, expected) in [
            ("The id of this node. The default is 1", "The id of this node"),
            ("How long to wait, such as 0.5. It goes on", "How long to wait"),
            ("Write `ca.pem` for http://a:1", "Write `ca.pem` for http://a:1"),
        ] {
            assert_eq!(beginning(text), expected);
        }
    }
}
