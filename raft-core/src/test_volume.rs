//! How much the longest unit tests do.

/// `small` in `cargo test`, which must be short, and `full` in the deep tier and in a long run.
pub(crate) fn volume<T>(small: T, full: T) -> T {
    let is_full = ["TRAITWIRE_TEST_DEEP", "TRAITWIRE_TEST_LONG"].iter().any(|name| std::env::var_os(name).is_some());
    if is_full { full } else { small }
}
