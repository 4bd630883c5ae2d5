//! Checks whether behaviour depends on the clock, and whether `frees_space` commands keep growing.

use traitwire_schema::MethodDescriptor;

use super::{Search, Stop};
use crate::check::run::{Action, Step};

/// A `frees_space` command is called this many times in a row. It may enlarge each record once, as by noting who has
/// taken a job. So it grows without bound only if it enlarges the state this much more often than there were steps.
const GROWTH_CALLS: usize = 100;
const GROWTHS_MAX: usize = 6;
const GROWTH_EDGE_PERCENT: u8 = 10;

impl Search<'_> {
    /// Fails if any known behaviour depends on the system's clock. The time that must pass for that is used to check
    /// the `frees_space` commands.
    pub(super) async fn check_clock_and_growth(&mut self) -> Result<(), Stop> {
        let mut ways: Vec<Vec<Step>> = self.corpus.ways().map(<[Step]>::to_vec).collect();
        ways.sort_by_key(Vec::len);
        let mut runs = Vec::new();
        for way in ways {
            let draft = self.begin(&way, 0).await;
            runs.push(self.expect_no_violation(draft.run).await?);
        }
        for method in &self.runner.contract.called {
            if self.runner.target.frees_space(method.name) {
                self.check_growth(method).await?;
            }
        }
        if let Some(failure) = self.runner.find_later_divergence(&runs).await {
            self.expect_no_violation(failure).await?;
        }
        Ok(())
    }

    /// Adds a note if a `frees_space` command keeps enlarging the state.
    async fn check_growth(&mut self, method: &'static MethodDescriptor) -> Result<(), Stop> {
        let way = self.corpus.shortest_way_to_effect(method.name).to_vec();
        let mut draft = self.begin(&way, GROWTH_EDGE_PERCENT).await;
        let allowed_growths = draft.run.steps.len() + GROWTHS_MAX;
        let mut largest_bytes = 0;
        let mut growths = 0;
        for _ in 0..GROWTH_CALLS {
            let request = self.generate_call(&mut draft, method, false)?;
            let Some(step) = self.runner.step(&mut draft.run, Action::Call(request)).await else { break };
            if step.seen.state_bytes > largest_bytes {
                largest_bytes = step.seen.state_bytes;
                growths += 1;
            }
        }
        self.expect_no_violation(draft.run).await?;
        if growths > allowed_growths {
            self.summary.notes.push(format!(
                "`{}` has `frees_space`, so it runs beyond the quota, but {growths} of {GROWTH_CALLS} calls in a row \
                 have made the state larger",
                method.name
            ));
        }
        Ok(())
    }
}
