//! Finds the mistakes of a manual. The store's tests use this too.

use clap::Command;

use super::built_in::BUILT_IN;
use crate::cli::application::application;
use crate::cli::manual::{Manual, is_within, key_of};

/// Returns a sentence for each command without an example, each example that cannot be parsed or runs another command,
/// and each name in a manual that the program lacks.
pub fn mistakes(program: &Command) -> Vec<String> {
    let mut commands = Vec::new();
    collect(program, "", &mut commands);
    let mut mistakes = Vec::new();
    for (path, command) in &commands {
        let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let mut is_shown = false;
        for example in examples.lines().filter_map(|line| words(line, program.get_name())) {
            match program.clone().try_get_matches_from(&example) {
                Ok(_) => is_shown |= is_within(&example[1..].join(" "), path),
                Err(error) => mistakes.push(format!("`{}` is refused: {error}", example.join(" "))),
            }
        }
        if !is_shown && !command.is_hide_set() {
            mistakes.push(format!("`{path}` has no example"));
        }
    }
    for manual in application().manual.into_iter().chain([&BUILT_IN]) {
        let unknown = keys(manual).into_iter().filter(|key| !exists(key, &commands));
        mistakes.extend(unknown.map(|key| format!("a manual names `{key}`, which does not exist")));
    }
    mistakes
}

/// Lists a command and those below it, with their paths.
fn collect<'a>(command: &'a Command, path: &str, commands: &mut Vec<(String, &'a Command)>) {
    commands.push((path.to_owned(), command));
    for subcommand in command.get_subcommands() {
        collect(subcommand, format!("{path} {}", subcommand.get_name()).trim_start(), commands);
    }
}

/// The arguments that a shell would give the program in a line of an example. Only single quotes are understood.
fn words(line: &str, program: &str) -> Option<Vec<String>> {
    if !line.starts_with("  ") || line.starts_with("  #") {
        return None;
    }
    let mut words = vec![String::new()];
    let mut is_quoted = false;
    for character in line.trim().chars() {
        match character {
            '\'' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(String::new()),
            _ => words.last_mut()?.push(character),
        }
    }
    let from_program = words.into_iter().skip_while(|word| word != program);
    Some(from_program.take_while(|word| !["|", "<", ">"].contains(&word.as_str())).collect())
}

/// All commands and arguments that a manual names, in the form of the keys of its summaries.
fn keys(manual: &Manual) -> Vec<String> {
    let mut keys: Vec<_> = manual.summaries.iter().map(|(key, _)| (*key).to_owned()).collect();
    keys.extend(manual.groups.iter().flat_map(|group| group.commands).map(|path| (*path).to_owned()));
    keys.extend(manual.examples.lines().filter_map(|line| Some(line.strip_prefix('[')?.strip_suffix(']')?.to_owned())));
    for heading in manual.headings {
        keys.extend(heading.commands.iter().map(|path| (*path).to_owned()));
        keys.extend(heading.options.iter().map(|name| format!("--{name}")));
    }
    keys
}

fn exists(key: &str, commands: &[(String, &Command)]) -> bool {
    let (above, name) = key.rsplit_once(' ').unwrap_or(("", key));
    commands.iter().any(|(path, command)| {
        path == key || is_within(path, above) && command.get_arguments().any(|argument| key_of(argument) == name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::variables;

    #[test]
    fn every_built_in_command_has_examples_that_parse() {
        assert_eq!(mistakes(&variables::command()), [""; 0]);
    }

    #[test]
    fn missing_and_wrong_examples_are_found() {
        let wrong = Command::new("report").after_help("Examples:\n  traitwire report --yearly");
        let mistakes = mistakes(&variables::command().subcommand(wrong));
        assert!(mistakes[0].starts_with("`traitwire report --yearly` is refused"), "{mistakes:?}");
        assert_eq!(mistakes[1..], ["`report` has no example"]);
    }
}
