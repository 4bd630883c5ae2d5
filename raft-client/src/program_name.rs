//! The name of the binary, for messages that name its commands, and its release.

use std::sync::OnceLock;

/// The name unless the binary has said otherwise.
pub const DEFAULT_NAME: &str = "traitwire";

const TRAITWIRE_RELEASE: &str = env!("CARGO_PKG_VERSION");

static NAME: OnceLock<String> = OnceLock::new();
static RELEASE: OnceLock<&str> = OnceLock::new();

pub fn program_name() -> &'static str {
    NAME.get().map_or(DEFAULT_NAME, String::as_str)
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
