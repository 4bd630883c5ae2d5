//! The commands with their flags, choices and variables: those in the help, and hidden ones that still work.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

use super::Surface;
use crate::{output, program};

const HEADING: &str = "command traitwire";

pub(super) async fn take(wanted: &Surface) -> Surface {
    let mut surface = Surface::default();
    let mut open: BTreeSet<_> = wanted.0.keys().filter(|heading| heading.starts_with(HEADING)).cloned().collect();
    open.insert(HEADING.to_owned());
    // A command sorts before its subcommands, so none is visited twice.
    while let Some(heading) = open.pop_first() {
        let Ok(help) = help(&heading, &[]).await else { continue };
        open.extend(subcommands(&help).map(|name| format!("{heading} {name}")));
        for fact in facts(&help) {
            surface.add(&heading, fact);
        }
    }
    for (heading, fact) in wanted.without(&surface).lines() {
        if surface.0.contains_key(heading) && accepts(heading, fact).await {
            surface.add(heading, fact);
        }
    }
    surface
}

/// The help of a command, or the error about the arguments before `--help`. The command itself does not run.
async fn help(heading: &str, arguments: &[&str]) -> Result<String, String> {
    let words = heading[HEADING.len()..].split_whitespace();
    let output = output(program().args(words).args(arguments).arg("--help")).await;
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Whether the parser accepts a flag, a choice or a variable that the help does not show.
async fn accepts(heading: &str, fact: &str) -> bool {
    match fact.split(' ').collect::<Vec<_>>()[..] {
        ["flag", flag] => help(heading, &[flag, "--help"]).await.is_ok(),
        ["flag", flag, "VALUE"] => {
            let help = help(heading, &[&format!("{flag}=1")]).await;
            help.err().is_none_or(|error| error.contains("invalid value"))
        }
        ["choice", flag, choice] if flag.starts_with('-') => help(heading, &[flag, choice]).await.is_ok(),
        ["choice", "1", choice] => help(heading, &[choice]).await.is_ok(),
        // An empty variable is refused by its name, before the command runs.
        ["variable", name] => {
            let refused = output(program().args(heading[HEADING.len()..].split_whitespace()).env(name, "")).await;
            String::from_utf8_lossy(&refused.stderr).contains(&format!("is set by the environment variable {name}."))
        }
        _ => false,
    }
}

fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    // A command stands in a column of its own, under whichever title.
    static ROW: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?m)^  ([a-z][a-z-]*)  ").unwrap());
    ROW.captures_iter(help).map(|row| row.get(1).unwrap().as_str()).filter(|name| *name != "help")
}

fn facts(help: &str) -> Vec<String> {
    static PATTERNS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
        [
            r"^(?:  (-[[:alnum:]]), |      )(--[a-z0-9.-]+)( <)?( \[<)?",
            r"^  [<\[][A-Z_]+[>\]]",
            r"\[possible values: ([^\]]+)\]|^ {10}- ([a-z0-9-]+)(?::|$)",
            r"\[env: ([A-Z0-9_]+)|(OTEL_[A-Z_]+|RUST_LOG)",
        ]
        .map(|pattern| Regex::new(pattern).unwrap())
    });
    let [flag, positional, choices, variable] = &*PATTERNS;
    let mut facts = Vec::new();
    let mut subject = String::new();
    let mut position = 0;
    for line in help.lines() {
        if let Some(found) = flag.captures(line) {
            subject = found[2].to_owned();
            for name in found.get(1).map(|short| short.as_str()).into_iter().chain([&found[2]]) {
                // A flag whose value is optional has both forms.
                if found.get(3).is_none() {
                    facts.push(format!("flag {name}"));
                }
                facts.extend(found.get(3).or(found.get(4)).map(|_| format!("flag {name} VALUE")));
            }
        } else if positional.is_match(line) {
            position += 1;
            subject = position.to_string();
            facts.push(format!("argument {position}"));
        }
        if let Some(list) = choices.captures(line).and_then(|found| found.get(1).or(found.get(2))) {
            facts.extend(list.as_str().split(", ").map(|choice| format!("choice {subject} {choice}")));
        }
        let names = variable.captures_iter(line).filter_map(|found| found.get(1).or(found.get(2)));
        facts.extend(names.map(|name| format!("variable {}", name.as_str())));
    }
    facts
}
