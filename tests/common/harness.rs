//! The arguments that `cargo test` passes on to every target, meant for the standard test harness.

/// The arguments of the standard harness. Those without a meaning for a single test are accepted without effect, so
/// that a user can pass them to all targets.
#[derive(clap::Args)]
pub(crate) struct HarnessArguments {
    /// Run only if one of these is a part of this test's name.
    #[arg(value_name = "FILTER", hide = true)]
    filters: Vec<String>,
    #[arg(long, hide = true)]
    exact: bool,
    #[arg(long, hide = true)]
    skip: Vec<String>,
    #[arg(long, hide = true)]
    ignored: bool,
    /// List the test without running it.
    #[arg(long, hide = true)]
    pub(crate) list: bool,
    // Output is never captured, there is one test, and none is ignored.
    #[arg(long, hide = true, alias = "no-capture")]
    nocapture: bool,
    #[arg(long, hide = true)]
    show_output: bool,
    #[arg(long, hide = true)]
    include_ignored: bool,
    #[arg(long, short, hide = true)]
    quiet: bool,
    #[arg(long, hide = true)]
    test_threads: Option<usize>,
    #[arg(long, hide = true)]
    color: Option<String>,
    #[arg(long, hide = true)]
    format: Option<String>,
}

impl HarnessArguments {
    /// Whether a test of this name, which is not an ignored one, is to run.
    pub(crate) fn selects(&self, name: &str) -> bool {
        let matches = |filter: &String| if self.exact { filter == name } else { name.contains(filter.as_str()) };
        let is_wanted = self.filters.is_empty() || self.filters.iter().any(matches);
        let is_skipped = self.skip.iter().any(matches);
        // `--ignored` runs only the ignored tests.
        is_wanted && !is_skipped && !self.ignored
    }
}
