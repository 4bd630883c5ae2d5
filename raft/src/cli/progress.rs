//! Shows how far long work has come.

use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar, or a counter if the length is unknown. It is shown only on a terminal.
pub fn progress(bytes: Option<u64>) -> ProgressBar {
    match bytes {
        Some(bytes) => styled(ProgressBar::new(bytes), "{bar:30} {bytes}/{total_bytes} {bytes_per_sec} {eta}"),
        None => styled(ProgressBar::no_length(), "{spinner} {bytes} {bytes_per_sec}"),
    }
}

/// A progress bar for entries. It is shown only on a terminal, and goes when it is dropped.
pub(super) fn entry_progress(count: u64) -> ProgressBar {
    styled(ProgressBar::new(count), "{bar:30} {human_pos}/{human_len} entries {eta}")
}

fn styled(bar: ProgressBar, template: &str) -> ProgressBar {
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}
