//! Variables that look like settings of this application, but belong to no option.

use std::collections::BTreeSet;
use std::fmt;

use clap::Command;
use traitwire::log::Excerpt;
use traitwire_schema::{nearest, resembles};

use super::parser;
use crate::cli::application::{application, variable_prefix};

/// Kubernetes sets variables that begin with these for a service with the name of the binary.
const OF_KUBERNETES: [&str; 2] = ["PORT", "SERVICE_"];
/// The variables that steer tests begin with this. The nodes that a test starts inherit them.
const OF_TESTS: &str = "TRAITWIRE_TEST_";
/// The variables without which a node bootstraps a cluster of its own, or uses another directory.
const VITAL: [&str; 3] = ["PEERS", "JOIN", "DATA"];

/// A variable that no option has.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::cli) struct Unknown {
    /// Its name without the prefix.
    name: String,
    /// The known variable that was probably meant, also without the prefix.
    pub(in crate::cli) meant: Option<String>,
}

/// The unknown variables of this process.
pub(in crate::cli) fn unknown() -> Vec<Unknown> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let names = names.filter(|name| !name.starts_with(OF_TESTS));
    let mut names = names.filter_map(|name| Some(without_prefix(&name)?.to_owned())).peekable();
    // Without such variables, the command line need not be built again.
    if names.peek().is_none() {
        return Vec::new();
    }
    // These are the variables that the application reads itself, without an option.
    let mut known = application().extras.variables.iter().map(|name| (*name).to_owned()).collect();
    collect(&parser(), &mut known);
    names.filter_map(|name| judge(name, &known)).collect()
}

fn without_prefix(variable: &str) -> Option<&str> {
    variable.strip_prefix(&variable_prefix())?.strip_prefix('_')
}

/// Adds the variables of a command and of all its subcommands to `known`.
fn collect(command: &Command, known: &mut BTreeSet<String>) {
    let variables = command.get_arguments().filter_map(|option| without_prefix(option.get_env()?.to_str()?));
    known.extend(variables.map(str::to_owned));
    for subcommand in command.get_subcommands() {
        collect(subcommand, known);
    }
}

/// Reports a variable as unknown, with the known name that was probably meant, if any. `None` if it is known or
/// Kubernetes has set it. All names are without the prefix of the binary.
fn judge(name: String, known: &BTreeSet<String>) -> Option<Unknown> {
    // A service such as `traitwire-peers` gives `TRAITWIRE_PEERS_PORT`.
    let is_of_kubernetes =
        OF_KUBERNETES.iter().any(|part| name.starts_with(part) || name.contains(&format!("_{part}")));
    if known.contains(&name) || is_of_kubernetes {
        return None;
    }
    // Other tools take a secret from a variable such as `TOKEN`. Here it is in the file that `TOKEN_FILE` names.
    let of_file = format!("{}_FILE", name.to_uppercase());
    if known.contains(&of_file) {
        return Some(Unknown { name, meant: Some(of_file) });
    }
    // A misspelt `PEERS`, `JOIN` or `DATA` does most harm. So for these `VITAL` names, `resembles` accepts a greater
    // difference than `nearest` does.
    let vital = || VITAL.into_iter().find(|vital| resembles(&name, vital));
    let meant = nearest(&name.to_uppercase(), known.iter().map(String::as_str)).or_else(vital).map(str::to_owned);
    Some(Unknown { name, meant })
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = variable_prefix();
        write!(f, "the variable {prefix}_{} is unknown", Excerpt(&self.name))?;
        if let Some(meant) = &self.meant {
            write!(f, "; did you mean {prefix}_{meant}?")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_variables_are_named_with_the_nearest() {
        let mut known = BTreeSet::new();
        collect(&parser(), &mut known);
        let meant = |name: &str| judge(name.to_owned(), &known).map(|unknown| unknown.meant.unwrap_or_default());
        for (name, expected) in [
            ("PEER", "PEERS"),
            ("peers", "PEERS"),
            ("DATA_DIR", "DATA"),
            ("JOIN_URL", "JOIN"),
            ("ENDPOINT", "ENDPOINTS"),
            ("TOKEN", "TOKEN_FILE"),
            ("TOKEN_FIEL", "TOKEN_FILE"),
            ("COLOUR_OF_THE_SKY", ""),
        ] {
            assert_eq!(meant(name).as_deref(), Some(expected), "{name}");
        }
        for name in ["PEERS", "STATUS_TIMEOUT", "PORT", "PORT_7101_TCP_ADDR", "SERVICE_HOST", "PEERS_SERVICE_PORT"] {
            assert_eq!(meant(name), None, "{name}");
        }
    }
}
