//! Shows how far long work has come.

use std::cell::RefCell;

use indicatif::{ProgressBar, ProgressStyle};

use crate::archive::progress::{Progress, Work};

/// A progress bar, or a counter if the length is unknown. It is shown only on a terminal.
pub fn progress(bytes: Option<u64>) -> ProgressBar {
    match bytes {
        Some(bytes) => styled(ProgressBar::new(bytes), "{bar:30} {bytes}/{total_bytes} {bytes_per_sec} {eta}"),
        None => styled(ProgressBar::no_length(), "{spinner} {bytes} {bytes_per_sec}"),
    }
}

/// One bar after the other, for the parts of work on an archive. The last one goes when this is dropped.
pub(super) struct Bars(RefCell<ProgressBar>);

impl Bars {
    pub(super) fn new() -> Self {
        Self(RefCell::new(ProgressBar::hidden()))
    }

    /// Hides the bar while something is printed.
    pub(super) fn suspend(&self, print: impl FnOnce()) {
        self.0.borrow().suspend(print);
    }
}

impl Progress for Bars {
    fn begin(&self, work: Work) {
        self.0.borrow().finish_and_clear();
        self.0.replace(match work {
            Work::Bytes(bytes) => progress(bytes),
            Work::Entries(count) => styled(ProgressBar::new(count), "{bar:30} {human_pos}/{human_len} entries {eta}"),
        });
    }

    fn advance(&self, amount: u64) {
        self.0.borrow().inc(amount);
    }
}

fn styled(bar: ProgressBar, template: &str) -> ProgressBar {
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}
