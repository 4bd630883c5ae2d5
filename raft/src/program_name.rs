//! The name of the program, for messages that name its commands, and its release.

use std::sync::OnceLock;

/// The name unless the program has said otherwise.
pub(crate) const DEFAULT_NAME: &str = "traitwire";

const TRAITWIRE_RELEASE: &str = env!("CARGO_PKG_VERSION");

static NAME: OnceLock<String> = OnceLock::new();
static RELEASE: OnceLock<&str> = OnceLock::new();

pub(crate) fn program_name() -> &'static str {
    NAME.get().map_or(DEFAULT_NAME, String::as_str)
}

/// The release of the program, and that of Traitwire if it is another one.
pub(crate) fn release() -> String {
    let own = RELEASE.get().filter(|own| **own != TRAITWIRE_RELEASE);
    own.map_or_else(|| TRAITWIRE_RELEASE.to_owned(), |own| format!("{own} (Traitwire {TRAITWIRE_RELEASE})"))
}

#[cfg(feature = "cli")]
pub(crate) fn set(name: String, release: &'static str) {
    RELEASE.get_or_init(|| release);
    NAME.get_or_init(|| name);
}
