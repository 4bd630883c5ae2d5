//! Variables of a node that are valid, but probably not what their author meant. systemd reads a file of variables by
//! other rules than a shell. Each of them may also be meant and in use, so none is refused.

use std::collections::{BTreeMap, BTreeSet};

use super::parser;
use crate::cli::application::variable_prefix;

/// A size without a unit below this was probably meant in megabytes or gigabytes.
const BARE_SIZE_MIN: u64 = 4096;

/// Editors for prose put these in place of plain quotes.
const CURLY_QUOTES: [char; 5] = ['‘', '’', '“', '”', '„'];
/// These come along with a text that is copied from a web page: no-break spaces, and those without a width.
const ODD_SPACES: [char; 4] = ['\u{a0}', '\u{202f}', '\u{200b}', '\u{feff}'];

/// The warnings for the variables of this process. `has_tokens` says whether the node has a file of `--tokens`.
pub(in crate::cli) fn slips(has_tokens: bool) -> Vec<String> {
    let prefix = variable_prefix();
    let set: BTreeMap<_, _> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| name.to_uppercase().starts_with(&prefix))
        .collect();
    // Without such variables, the command line need not be built again.
    if set.is_empty() {
        return Vec::new();
    }
    judge(&prefix, &set, &variables_of_serve(), has_tokens)
}

fn variables_of_serve() -> BTreeSet<String> {
    let parser = parser();
    let options = parser.find_subcommand("serve").into_iter().flat_map(|serve| serve.get_arguments());
    options.filter_map(|option| Some(option.get_env()?.to_str()?.to_owned())).collect()
}

/// No warning shows a value, which may contain a password.
fn judge(prefix: &str, set: &BTreeMap<String, String>, known: &BTreeSet<String>, has_tokens: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, value) in set {
        let capitals = name.to_uppercase();
        // A name with the right prefix is already reported as unknown.
        let is_in_lower_case = !name.starts_with(prefix) && known.contains(&capitals) && !set.contains_key(&capitals);
        let slip = if known.contains(name) {
            slip_in_value(name, value).map(str::to_owned)
        } else if is_in_lower_case {
            Some(format!("is ignored: write {capitals}"))
        } else if *name == format!("{prefix}_TOKEN_FILE") && !has_tokens {
            Some(format!("is for clients, and this node accepts no tokens; did you mean {prefix}_TOKENS?"))
        } else {
            None
        };
        warnings.extend(slip.map(|slip| format!("the variable {name} {slip}")));
    }
    warnings
}

fn slip_in_value(name: &str, value: &str) -> Option<&'static str> {
    let is_tiny_size = name.ends_with("_BYTES") && matches!(value.trim().parse(), Ok(1..BARE_SIZE_MIN));
    let slip = if value.trim_end().ends_with(',') {
        "ends with a comma: if its list goes on in the next line, that line is ignored"
    } else if value.contains(" #") || value.contains("# ") {
        "has a `#` that is part of its value: a comment needs a line of its own"
    } else if value.trim_end().ends_with(';') {
        "ends with a semicolon, which is part of its value"
    } else if value.contains(CURLY_QUOTES) {
        "has curly quotes, which are part of its value"
    } else if value.contains(ODD_SPACES) {
        "has a no-break or invisible space, which is part of its value"
    } else if is_tiny_size {
        "is only a few bytes: add a unit, as in 64MB or 2GB"
    } else {
        return None;
    };
    Some(slip)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(variables: &[(&str, &str)], has_tokens: bool) -> Vec<String> {
        let set = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        judge("TRAITWIRE", &set, &variables_of_serve(), has_tokens)
    }

    /// The values are those that systemd makes of the lines in a file.
    #[test]
    fn each_kind_of_slip_gets_its_warning() {
        for (name, value, expected) in [
            ("TRAITWIRE_PEERS", "1=http://a:7101,", "ends with a comma"),
            ("TRAITWIRE_ALLOW_HOST", "a, ", "ends with a comma"),
            ("TRAITWIRE_DATA", "/dir# the big disk", "a comment needs a line"),
            ("TRAITWIRE_CLUSTER", "shop #live", "a comment needs a line"),
            ("TRAITWIRE_DATA", "/dir;", "semicolon"),
            ("TRAITWIRE_DATA", "“/dir”", "curly quotes"),
            ("TRAITWIRE_DATA", "/dir\u{a0}", "no-break"),
            ("TRAITWIRE_CLUSTER", "\u{200b}shop", "invisible"),
            ("TRAITWIRE_QUOTA_BYTES", "2", "add a unit"),
            ("TRAITWIRE_LOG_CACHE_BYTES", "512", "add a unit"),
            ("TRAITWIRE_TOKEN_FILE", "tokens.json", "did you mean TRAITWIRE_TOKENS?"),
            ("traitwire_peers", "1=http://a:7101", "write TRAITWIRE_PEERS"),
        ] {
            let warnings = warnings(&[(name, value)], false);
            let is_expected = matches!(&warnings[..], [only] if only.contains(name) && only.contains(expected));
            assert!(is_expected, "{name}={value}: {warnings:?}");
        }
    }

    #[test]
    fn what_is_meant_gets_none() {
        for variables in [
            &[("TRAITWIRE_PEERS", "1=http://a:7101,2=http://b:7101")][..],
            &[("TRAITWIRE_DATA", "/srv/disk#2/my data")],
            &[("TRAITWIRE_QUOTA_BYTES", "0")],
            &[("TRAITWIRE_QUOTA_BYTES", "2GB")],
            &[("TRAITWIRE_QUOTA_BYTES", "4096")],
            &[("TRAITWIRE_SNAPSHOT_RATIO", "2")],
            &[("TRAITWIRE_ENDPOINTS", "http://a:7101,")],
            &[("TRAITWIRE_TOKEN_FILE", "ada.token")],
            &[("traitwire_data", "/dir"), ("TRAITWIRE_DATA", "/dir")],
            &[("traitwire_home", "/dir")],
        ] {
            assert_eq!(warnings(variables, true), Vec::<String>::new(), "{variables:?}");
        }
    }
}
