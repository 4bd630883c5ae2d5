//! The name of the binary, for messages that name its commands, and its release.

use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The name unless the binary has said otherwise.
pub const DEFAULT_NAME: &str = "traitwire";

const TRAITWIRE_RELEASE: &str = env!("CARGO_PKG_VERSION");

static NAME: OnceLock<String> = OnceLock::new();
static RELEASE: OnceLock<&str> = OnceLock::new();
static COMMAND_NAMES: OnceLock<BTreeMap<&str, &str>> = OnceLock::new();

pub fn program_name() -> &'static str {
    NAME.get().map_or(DEFAULT_NAME, String::as_str)
}

/// What to type for a built-in command, which gives up its usual name if the application has a command with that one.
///
/// ```
/// # use traitwire_raft_client::program_name::{self, command_line};
/// program_name::set("shop".to_owned(), "1.0.0");
/// program_name::rename_commands([("method", "node-method")].into());
/// assert_eq!(command_line("method"), "shop node-method");
/// assert_eq!(command_line("status"), "shop status");
/// ```
pub fn command_line(usual_name: &str) -> String {
    let own_name = COMMAND_NAMES.get().and_then(|names| names.get(usual_name));
    format!("{} {}", program_name(), own_name.unwrap_or(&usual_name))
}

/// The release of the binary, and that of Traitwire if it is another one.
pub fn release() -> String {
    match RELEASE.get() {
        Some(own) if *own != TRAITWIRE_RELEASE => format!("{own} (Traitwire {TRAITWIRE_RELEASE})"),
        Some(_) | None => TRAITWIRE_RELEASE.to_owned(),
    }
}

/// Sets the name and the release of the binary. Only the first call counts.
pub fn set(name: String, release: &'static str) {
    RELEASE.get_or_init(|| release);
    NAME.get_or_init(|| name);
}

/// Sets the names of the built-in commands that have given up their usual ones. Only the first call counts.
pub fn rename_commands(by_usual_name: BTreeMap<&'static str, &'static str>) {
    COMMAND_NAMES.get_or_init(|| by_usual_name);
}
