//! Keeps the entries in flight within their [window](crate::rsm::status::window).
//!
//! The commands beyond it wait here, where they can still be refused. Methods take turns, so that a flood of one delays
//! the others only by the window. The commands of one JSON-RPC batch or WebSocket keep their order all the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::time::{timeout, timeout_at};
use traitwire::CallContext;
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
    /// Only those in which a command waits.
    by_request: Mutex<BTreeMap<RequestId, Arc<Line>>>,
    /// Commands without a method share one line.
    by_method: Mutex<BTreeMap<Option<&'static str>, Arc<Line>>>,
    /// That of the first command of each method.
    firsts: Line,
}

/// Names a batch or a WebSocket by the address of the headers that its calls share, and keep alive.
type RequestId = usize;

/// A place in the line of a request. The line goes with its last place.
struct Place<'a> {
    lines: &'a Lines,
    request: RequestId,
    line: Arc<Line>,
}

impl Lines {
    /// Whether an earlier command of the current request waits.
    fn has_earlier_command(&self) -> bool {
        let by_request = self.by_request.lock();
        !by_request.is_empty() && current_request().is_some_and(|request| by_request.contains_key(&request))
    }

    /// `None` for a call that is a request of its own.
    fn join_request(&self) -> Option<Place<'_>> {
        let request = current_request()?;
        let line = Arc::clone(self.by_request.lock().entry(request).or_default());
        Some(Place { lines: self, request, line })
    }
}

fn current_request() -> Option<RequestId> {
    let context = CallContext::current().filter(CallContext::shares_headers)?;
    Some(Arc::as_ptr(&context.headers).addr())
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut by_request = self.lines.by_request.lock();
        // The reference of this place ends under the lock, or two places that end at once could each count the other.
        drop(std::mem::take(&mut self.line));
        if by_request.get(&self.request).is_some_and(|line| Arc::strong_count(line) == 1) {
            by_request.remove(&self.request);
        }
    }
}

impl Admission {
    /// Waits until the window has room for the first of these commands. Returns how many may enter with it. A node that
    /// does not lead admits all: its log refuses them.
    ///
    /// # Errors
    /// `Exhausted`, if there is no room for as long as the command would wait for its commit.
    pub(super) async fn admit_to_window(&self, commands: &[Submission<'_>]) -> Result<usize, ReplyErr> {
        // The second half of the window belongs to the lines, or new commands could pass them for ever.
        if self.is_window_filled_by(2) || self.lines.has_earlier_command() {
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
        let place = self.lines.join_request();
        let _first_of_request = OptionFuture::from(place.as_ref().map(|place| place.line.lock())).await;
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
