//! Flags with a value, such as `--insecure=true`. Templates of manifests write them that way, and clap refuses them.

use std::ffi::{OsStr, OsString};

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::{Arg, ArgAction, Command};

/// A command line whose flags have no values.
pub(super) struct PlainFlags {
    pub(super) arguments: Vec<OsString>,
    /// The names of the flags that were left out because their value was false.
    pub(super) disabled: Vec<String>,
}

impl PlainFlags {
    /// Rewrites the flags of `command`, which is the one that the arguments select.
    pub(super) fn new(command: &Command, arguments: &[OsString]) -> Self {
        // If a value may begin with a dash, then `--force=true` may be data, which must stay as it is.
        let mut may_be_data = command
            .get_arguments()
            .any(|option| option.is_allow_hyphen_values_set() || option.is_trailing_var_arg_set());
        let mut plain = Self { arguments: Vec::new(), disabled: Vec::new() };
        for word in arguments {
            may_be_data |= word == "--";
            let flag = if may_be_data { None } else { flag_with_value(command, word) };
            let Some((name, is_on)) = flag else {
                plain.arguments.push(word.clone());
                continue;
            };
            // The last value counts, so that `--insecure=false` can be appended to any command line.
            let bare = OsString::from(format!("--{name}"));
            plain.arguments.retain(|earlier| *earlier != bare);
            if is_on {
                plain.arguments.push(bare);
            } else {
                plain.disabled.push(name.to_owned());
            }
        }
        plain
    }
}

fn flag_with_value<'a>(command: &Command, word: &'a OsStr) -> Option<(&'a str, bool)> {
    let (name, value) = word.to_str()?.strip_prefix("--")?.split_once('=')?;
    if !command.get_arguments().any(|option| is_flag(option) && option.get_long() == Some(name)) {
        return None;
    }
    Some((name, switch(value.as_ref())?))
}

pub(super) fn is_flag(option: &Arg) -> bool {
    matches!(option.get_action(), ArgAction::SetTrue)
}

/// Reads `true`, `no`, `1` and the like.
pub(super) fn switch(value: &OsStr) -> Option<bool> {
    BoolishValueParser::new().parse_ref(&Command::default(), None, value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flags_lose_their_values() {
        let plain = Command::default().args([clap::arg!(--force), clap::arg!(--name <NAME>)]);
        let with_data = plain.clone().arg(Arg::new("value").allow_hyphen_values(true));
        for (command, typed, expected) in [
            (&plain, "--force=true --name=true", "--force --name=true"),
            (&plain, "--force=No a", "a"),
            (&plain, "--force a --force=false", "a"),
            (&plain, "--force=perhaps", "--force=perhaps"),
            (&plain, "-- --force=true", "-- --force=true"),
            (&with_data, "--force=true", "--force=true"),
        ] {
            let arguments: Vec<OsString> = typed.split(' ').map(OsString::from).collect();
            assert_eq!(PlainFlags::new(command, &arguments).arguments.join(" ".as_ref()), expected);
        }
    }
}
