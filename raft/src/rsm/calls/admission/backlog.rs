//! Keeps the entries in flight within their [window](crate::rsm::status::window).
//!
//! The commands beyond it wait here, where they can still be refused. Methods take turns, so that a flood of one delays
//! the others only by the window.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{timeout, timeout_at};
use traitwire::sync::Mutex;

use super::Admission;
use crate::rsm::calls::limits::commit_deadline;
use crate::rsm::calls::submission::Submission;
use crate::rsm::status::window::BACKLOG_TIME;
use crate::services::rsm::ReplyErr;

/// How often the first in line looks whether this node still leads, while nothing is applied.
const LEADER_POLL: Duration = Duration::from_millis(20);

type Line = tokio::sync::Mutex<()>;

/// The commands that wait for room in the window.
#[derive(Default)]
pub(super) struct Lines {
    /// Commands without a method share one line.
    by_method: Mutex<BTreeMap<Option<&'static str>, Arc<Line>>>,
    /// That of the first command of each method.
    firsts: Line,
}

impl Admission {
    /// Waits until the window has room for the first of these commands. Returns how many may enter with it. A node that
    /// does not lead admits all: its log refuses them.
    ///
    /// # Errors
    /// `Exhausted`, if there is no room for as long as the command would wait for its commit.
    pub(super) async fn admit_to_window(&self, commands: &[Submission<'_>]) -> Result<usize, ReplyErr> {
        // The second half of the window belongs to the lines, or new commands could pass them for ever.
        if self.is_window_filled_by(2) {
            let wait = Box::pin(timeout_at(commit_deadline(0), self.wait_for_window(commands[0].checked)));
            wait.await.map_err(|_| {
                let count = self.in_flight();
                ReplyErr::Exhausted(format!(
                    "{count} commands are in the log and not applied, and this node takes only as many as it can \
                     apply in {BACKLOG_TIME:?}: try again later"
                ))
            })?;
        }
        let (window, _) = self.status.window();
        Ok(commands.len().min(window.batch_max()))
    }

    async fn wait_for_window(&self, method: Option<&'static str>) {
        let line = Arc::clone(self.lines.by_method.lock().entry(method).or_default());
        let _first_of_method = line.lock().await;
        let _first = self.lines.firsts.lock().await;
        loop {
            let next = self.status.applied.get() + 1;
            if !self.is_window_filled_by(1) {
                return;
            }
            // A node that has stopped refuses the command at the next step.
            if timeout(LEADER_POLL, self.status.applied.reach(next)).await == Ok(false) {
                return;
            }
        }
    }

    /// Whether this node leads, and `factor` times the entries in flight would fill the window.
    fn is_window_filled_by(&self, factor: usize) -> bool {
        let (window, changed_at) = self.status.window();
        let entries = self.in_flight().saturating_mul(factor);
        // The clock is read only if the pause matters.
        entries >= window.entries(Duration::MAX)
            && entries >= window.entries(changed_at.elapsed())
            && self.raft.is_leader()
    }

    /// An entry reaches the log a moment after its caller has begun to wait, and stays there if the caller gives up.
    fn in_flight(&self) -> usize {
        self.waiters.len().max(self.status.unapplied(self.raft.status().last_index))
    }
}
