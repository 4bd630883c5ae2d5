//! Does what the comments behind the commands of a page ask of its reader, so that pages need no loops and no `kill`.
//!
//! - `# in a second terminal`: stops what runs there, starts this server, and waits until it is ready.
//! - `# soon shows: TEXT`: repeats the command until it succeeds and prints the text.
//! - `# fails`: the command must fail.

/// Stops the server in the second terminal, if there is one. It must exit with 0.
pub(super) const STOP_SERVER: &str = r#"if [ -n "${SERVER-}" ]; then kill $SERVER; wait $SERVER; fi"#;

const AWAIT_READY: &str = "curl --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:7101/readyz";
/// A secured cluster prints the variables that the reader pastes.
const PASTE_EXPORTS: &str = "until grep -qs _KEY exports; do sleep 0.2; done; . ./exports";

/// The page, with shell code in place of those comments.
pub(super) fn follow_comments(page: &str) -> String {
    page.lines().map(|line| follow_comment(line).unwrap_or_else(|| line.to_owned()) + "\n").collect()
}

fn follow_comment(line: &str) -> Option<String> {
    let (command, comment) = line.split_once("  # ")?;
    Some(match comment.split_once(": ").unwrap_or((comment, "")) {
        ("in a second terminal", _) if command.contains("--secure") => {
            format!("{STOP_SERVER}\n{command} > exports & SERVER=$!\n{PASTE_EXPORTS}")
        }
        ("in a second terminal", _) => format!("{STOP_SERVER}\n{command} & SERVER=$!\n{AWAIT_READY}"),
        ("soon shows", text) => format!("until {command} 2>&1 | grep -F '{text}'; do sleep 0.2; done"),
        ("fails", _) => format!("if {command} 2>&1; then exit 1; fi"),
        _ => return None,
    })
}
