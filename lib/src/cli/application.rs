//! The application whose services the commands document and check.

use std::env;

use traitwire_schema::{Catalogue, Contract};

use super::output::program_name;

/// The names of the schema commands.
const COMMANDS: [&str; 7] = ["list", "show", "export", "diff", "check", "bless", "probe"];

/// The services of an application, and its version.
#[derive(Debug)]
pub(super) struct Application<'a> {
    pub(super) catalogue: Catalogue,
    pub(super) version: &'a str,
}

impl Application<'_> {
    pub(super) fn contract(&self) -> Contract {
        Contract::new(&self.catalogue)
    }

    /// The place in the source where a service is declared.
    pub(super) fn place(&self, service: &str) -> Option<String> {
        let service = self.catalogue.services().iter().find(|known| known.name == service)?;
        Some(format!("{}:{}", service.file, service.line))
    }
}

/// Another schema command as the user would type it, such as `greeter schema bless`.
pub(super) fn command_line_of(name: &str) -> String {
    let arguments = env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned());
    command_line_beside(&program_name(), &arguments.collect::<Vec<_>>(), name)
}

/// The command `name` as it is typed beside the current one: for the arguments `api schema check --lock x`, `bless`
/// gives `PROGRAM api schema bless`. The application decides where the schema commands are nested.
fn command_line_beside(program: &str, arguments: &[String], name: &str) -> String {
    let current = arguments.iter().position(|argument| COMMANDS.contains(&argument.as_str()));
    let parents = &arguments[..current.unwrap_or(0)];
    let mut words = vec![program];
    words.extend(parents.iter().map(String::as_str));
    words.push(name);
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sibling_has_the_place_of_the_current_command() {
        for (line, expected) in [
            ("schema check --lock check", "greeter schema bless"),
            ("check", "greeter bless"),
            ("--verbose rpc schema show list", "greeter --verbose rpc schema bless"),
            ("", "greeter bless"),
        ] {
            let arguments: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
            assert_eq!(command_line_beside("greeter", &arguments, "bless"), expected, "{line}");
        }
    }
}
