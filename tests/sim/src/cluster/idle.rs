//! What a host does for its disk besides writing: it checks the free space, and reports that the log is idle.

use traitwire_raft_core::core::{DiskSpace, Input};
use traitwire_raft_core::services::raft::NodeId;

use super::host::cannot;
use super::{Cluster, NodeEvent};
use crate::violation::Violation;

impl Cluster {
    /// Informs the core if its disk has become full, or has space again.
    pub(super) fn report_space(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(life) = self.life(id) else { return Ok(()) };
        let space = life.storage.space();
        let number = life.number;
        if std::mem::replace(&mut life.space, space) != space {
            self.step(id, Input::Disk(space))?;
            if space == DiskSpace::Full {
                self.add_for(id, 50_000, NodeEvent::CheckSpace(number));
            }
        }
        Ok(())
    }

    pub(super) fn check_space(&mut self, id: NodeId) -> Result<(), Violation> {
        self.report_space(id)?;
        if let Some(life) = self.life(id).filter(|life| life.space == DiskSpace::Full) {
            let number = life.number;
            self.add_for(id, 50_000, NodeEvent::CheckSpace(number));
            // Checking the space does not reveal a failed disk, and nothing else is requested from it now.
            return self.at_idle(id);
        }
        Ok(())
    }

    pub(super) fn at_idle(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(life) = self.life(id).filter(|life| life.syncing.is_none()) else { return Ok(()) };
        match life.storage.idle() {
            Ok(()) => Ok(()),
            Err(_) if self.node(id).disk_may_fail => {
                self.kill(id);
                Ok(())
            }
            Err(error) => Err(cannot(id, "be idle", &error)),
        }
    }
}
