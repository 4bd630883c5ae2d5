//! The name of the program, for messages that name its commands.

use std::sync::OnceLock;

/// The name unless the program has said otherwise.
pub(crate) const DEFAULT_NAME: &str = "traitwire";

static NAME: OnceLock<String> = OnceLock::new();

pub(crate) fn program_name() -> &'static str {
    NAME.get().map_or(DEFAULT_NAME, String::as_str)
}

#[cfg(feature = "cli")]
pub(crate) fn set(name: String) {
    NAME.get_or_init(|| name);
}
