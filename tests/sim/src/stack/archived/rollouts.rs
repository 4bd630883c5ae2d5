//! Incidents in which nodes change their binaries.

use traitwire_raft_core::services::raft::NodeId;

use super::incidents::{Incident, LAG_AFTER_FAILURE_MAX};
use super::scene::{Scene, seconds};
use super::tally::Release;
use crate::stack::degraded::operator::wait_for_voters;
use crate::stack::host::Host;
use crate::violation::Violation;

impl Scene {
    async fn install(&mut self, id: NodeId, release: Release) -> Result<(), Violation> {
        self.log.line(|| format!("-- n{id} gets {release:?}"));
        self.releases.lock()[id as usize - 1] = release;
        self.world.stop(id).await?;
        self.pass(seconds(1)).await?;
        wait_for_voters(&mut self.world).await?;
        self.pass_with_lag(seconds(2), LAG_AFTER_FAILURE_MAX).await
    }

    pub(super) async fn roll_out_harmless(&mut self) -> Result<(), Violation> {
        let release = match self.release() {
            Release::First => Release::Harmless,
            Release::Harmless => Release::First,
            Release::Changed | Release::Careless => return Ok(()),
        };
        self.install(1, release).await?;
        self.install(2, release).await?;
        self.fail_node(3, Incident::DeadNode).await?;
        self.pass_with_lag(LAG_AFTER_FAILURE_MAX + seconds(1), LAG_AFTER_FAILURE_MAX).await?;
        self.audit()?;
        self.releases.lock()[2] = release;
        self.rolled_out.push(release);
        Ok(())
    }

    /// The careless release refuses a directory with calls that it would change. So its nodes begin with empty ones.
    pub(super) async fn stop_rollout(&mut self) -> Result<(), Violation> {
        let leader = self.world.leader_besides(&[]).await?;
        let canary = leader % self.world.plan.nodes + 1;
        for release in [Release::Careless, self.release()] {
            self.log.line(|| format!("-- n{canary} gets {release:?} and an empty disk"));
            self.fail_node(canary, Incident::DeadNode).await?;
            self.pass(seconds(1)).await?;
            *self.world.host(canary) = Host::new(canary, self.world.plan.seed);
            self.releases.lock()[canary as usize - 1] = release;
            self.world.start(canary)?;
            // It may exit when it finds that it differs.
            self.world.host(canary).may_fail = release == Release::Careless;
            for _ in 0..4 {
                self.pass_with_lag(seconds(1), LAG_AFTER_FAILURE_MAX).await?;
                self.add_to_series(canary).await?;
            }
            self.audit()?;
        }
        Ok(())
    }

    /// The rare calls pause until the snapshots of the nodes have all of them, and the guard has let the release pass.
    pub(super) async fn roll_out_changed(&mut self) -> Result<(), Violation> {
        if self.release() == Release::Changed {
            return Ok(());
        }
        self.has_rare_calls.set(false);
        self.pass(seconds(4)).await?;
        let last_rare = self.world.nodes().map(|node| node.applied_index()).max().unwrap_or(0);
        while self.world.nodes().any(|node| node.raft().status().snapshot_index < last_rare) {
            self.pass(seconds(1)).await?;
        }
        for id in 1..=self.world.plan.nodes {
            self.install(id, Release::Changed).await?;
        }
        self.rolled_out.push(Release::Changed);
        self.pass(seconds(5)).await?;
        self.has_rare_calls.set(true);
        self.pass(seconds(3)).await
    }
}
