//! Keeps changed rows within their memory, whatever the log holds: the applier waits until they have left it.

use tokio::time::sleep;
use traitwire::log::Excerpt;

use super::Applier;
use crate::FatalError;
use crate::rsm::snapshots::policy::RETRY_PAUSE_FIRST;
use crate::shared::problems::MachineProblem;

impl Applier {
    /// Moves the changed rows out of memory, by the flush that is under way or else by a spill. While the disk
    /// fails, this keeps trying, and the node applies nothing. Returns false if the node stops meanwhile.
    ///
    /// # Errors
    /// If the state machine panics while its snapshot is read.
    pub(super) async fn free_changed_rows(&mut self) -> Result<bool, FatalError> {
        self.snapshotter.wait_for_flush().await?;
        let mut failure_count = 0;
        while self.handles.tables.fills_memory() {
            let spill = self.state.lock().freeze_for_spill();
            // The spill is dropped on that thread too, because freeing its rows takes time.
            let spilled = self.raft.on_blocking_thread(move || spill.run()).await;
            let Err(error) = spilled.map_err(std::io::Error::other).flatten() else { break };
            if self.handles.tables.store.is_closed() {
                return Ok(false);
            }

            failure_count += 1;
            self.handles.write_failures.note_failed_spills(failure_count);
            let text = format!(
                "changed rows fill their memory and could not be written, so this node applies no commands: {}",
                Excerpt(&error.to_string())
            );
            self.raft.problems().set(self.raft.id(), MachineProblem::Spill, Some(text));
            tokio::select! {
                biased;
                _ = self.raft.join() => return Ok(false),
                () = sleep(RETRY_PAUSE_FIRST) => {}
            }
            // This node may have handed over meanwhile. Its callers should then ask the next leader.
            self.on_raft_status(&self.raft.status());
        }
        self.handles.write_failures.note_failed_spills(0);
        self.raft.problems().set(self.raft.id(), MachineProblem::Spill, None);
        Ok(true)
    }
}
