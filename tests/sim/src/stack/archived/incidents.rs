//! What goes wrong with the nodes, the clocks, the archiver and its files.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::sleep;
use traitwire_raft::archive::archiver::Connector as _;
use traitwire_raft::archive::choice::Wanted;
use traitwire_raft::archive::record::Keep;
use traitwire_raft::archive::store::Store as _;
use traitwire_raft::backup::NewNode;
use traitwire_raft_core::services::raft::NodeId;
use traitwire_testkit::disk::FaultyDisk;

use super::model::{self, Timeline};
use super::scene::{Scene, seconds};
use crate::stack::host::{CLUSTER, Host};
use crate::stack::site::url;
use crate::violation::{Rule, Violation, ensure};

/// The archive may lack the calls of this time, and of the longer one just after its source has failed.
pub(super) const LAG_MAX: Duration = Duration::from_secs(5);
pub(super) const LAG_AFTER_FAILURE_MAX: Duration = Duration::from_secs(10);

const DAY_S: i64 = 24 * 60 * 60;

/// One thing that goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Incident {
    /// A node is down.
    DeadNode,
    /// A node neither answers nor closes its connections.
    FrozenNode,
    /// A node has no room for entries.
    FullNode,
    /// A node comes back with an empty disk.
    WipedNode,
    /// Nodes are killed and lose power, and the network is cut.
    Chaos,
    /// A release with the same rules is rolled out, and the last old node is down for a while.
    HarmlessRollout,
    /// Two nodes get a release that changes calls, and are rolled back.
    StoppedRollout,
    /// A release that changes rare calls passes the guard.
    ChangedRollout,
    /// All nodes return to an earlier copy of their disks.
    Rewind,
    /// All clocks are a day ahead or behind for some seconds.
    ClockJump,
    /// A restored cluster serves for a while, and then the old one again.
    GivenUpRestore,
    /// A file of the archive is damaged or deleted.
    DamagedArchive,
    /// The disk of the archive is full.
    FullArchive,
    /// The archiver is killed.
    KilledArchiver,
    /// The archiver is stopped right after its source has frozen, or a file has lost bits.
    StoppedArchiver,
    /// `backup --keep 1` runs in the directory of the archive.
    ShortSeries,
    /// A [`Self::Rewind`], after which the archiver is killed before any report has reached a node. It needs an
    /// intact `archive.json`.
    UnreportedFork,
}

impl Incident {
    /// Those that can follow each other in any order.
    pub const MIXABLE: &[Self] = &[
        Self::DeadNode,
        Self::FrozenNode,
        Self::FullNode,
        Self::WipedNode,
        Self::Chaos,
        Self::HarmlessRollout,
        Self::StoppedRollout,
        Self::ChangedRollout,
        Self::Rewind,
        Self::ClockJump,
        Self::GivenUpRestore,
        Self::DamagedArchive,
        Self::FullArchive,
        Self::KilledArchiver,
        Self::StoppedArchiver,
        Self::ShortSeries,
    ];
}

type Disks = BTreeMap<NodeId, FaultyDisk>;

impl Scene {
    pub(super) async fn go_through(&mut self, incident: Incident) -> Result<(), Violation> {
        match incident {
            Incident::DeadNode | Incident::FrozenNode | Incident::FullNode | Incident::WipedNode => {
                let id = self.victim();
                self.fail_node(id, incident).await?;
                self.pass_with_lag(LAG_AFTER_FAILURE_MAX + seconds(1), LAG_AFTER_FAILURE_MAX).await?;
                self.pass_with_lag(seconds(3), LAG_MAX).await
            }
            Incident::Chaos => {
                self.world.begin_faults();
                self.pass(seconds(8)).await?;
                self.audit()
            }
            Incident::HarmlessRollout => self.roll_out_harmless().await,
            Incident::StoppedRollout => self.stop_rollout().await,
            Incident::ChangedRollout => self.roll_out_changed().await,
            Incident::Rewind => self.rewind().await,
            Incident::ClockJump => {
                self.site.set_clock_error(if self.random.bool() { DAY_S } else { -DAY_S });
                // The archiver then finds its files old, and tidies them when it starts.
                self.restart_archiver_sometimes();
                self.pass(seconds(4)).await?;
                self.site.set_clock_error(0);
                self.pass(seconds(4)).await
            }
            Incident::GivenUpRestore => self.give_up_restore().await,
            Incident::DamagedArchive => self.damage_archive().await,
            Incident::FullArchive => {
                self.links.store.leave_free(Some(self.random.u64(..20_000)));
                self.restart_archiver_sometimes();
                self.pass(seconds(12)).await?;
                if self.random.bool() { self.stop_archiver().await.map(drop) } else { self.audit() }
            }
            Incident::KilledArchiver => {
                self.kill_archiver();
                let time = seconds(self.random.u64(..20));
                self.pass(time).await?;
                self.audit()
            }
            Incident::StoppedArchiver => self.stop_archiver_in_trouble().await,
            Incident::ShortSeries => self.run_short_series().await,
            Incident::UnreportedFork => self.lose_reports_of_fork().await,
        }
    }

    fn restart_archiver_sometimes(&mut self) {
        if self.random.bool() {
            self.kill_archiver();
            self.start_archiver();
        }
    }

    pub(super) async fn fail_node(&mut self, id: NodeId, incident: Incident) -> Result<(), Violation> {
        self.log.line(|| format!("-- n{id} fails"));
        let net = self.world.net.clone();
        match incident {
            Incident::FrozenNode => {
                self.world.cut(|from, to| from == id || to == id);
                self.links.traffic.lock().frozen.insert(id);
            }
            Incident::FullNode => self.world.host(id).disk.set_full(true),
            Incident::WipedNode => {
                self.world.host(id).kill(&net);
                sleep(seconds(1)).await;
                *self.world.host(id) = Host::new(id, self.world.plan.seed);
                self.world.calm_down().await?;
            }
            _ => self.world.host(id).kill(&net),
        }
        Ok(())
    }

    /// Kills all nodes, and returns copies of their disks.
    async fn switch_off(&mut self) -> Result<Disks, Violation> {
        self.stop_callers();
        let net = self.world.net.clone();
        let ids = 1..=self.world.plan.nodes;
        ids.clone().for_each(|id| self.world.host(id).kill(&net));
        self.pass(seconds(5)).await?;
        Ok(ids.map(|id| (id, self.world.host(id).disk.copy())).collect())
    }

    async fn switch_on(&mut self, disks: Disks) -> Result<(), Violation> {
        for (id, disk) in disks {
            self.world.host(id).disk = disk;
            self.world.host(id).is_removed = false;
        }
        self.start_callers();
        self.world.calm_down().await
    }

    /// The new log may be shorter than the archive when the archiver next sees it, or longer.
    async fn rewind(&mut self) -> Result<(), Violation> {
        let disks = self.switch_off().await?;
        let timeline = model::with(|model| model.current.clone());
        self.switch_on(Disks::new()).await?;
        self.pass(seconds(4)).await?;
        self.await_claim().await?;
        self.switch_off().await?;
        let has_archiver = self.random.bool();
        if !has_archiver {
            self.kill_archiver();
        }
        model::with(|model| model.switch_to(timeline));
        self.switch_on(disks).await?;
        let calls = model::with(|model| model.earlier.last().map_or(0, |lost| lost.sums.len()));
        while model::with(|model| model.current.sums.len()) < calls + 20 {
            self.pass(seconds(1)).await?;
        }
        Ok(())
    }

    async fn lose_reports_of_fork(&mut self) -> Result<(), Violation> {
        self.links.traffic.lock().drops_reports = true;
        self.rewind().await?;
        self.start_archiver();
        self.await_claim().await?;
        self.kill_archiver();
        self.links.traffic.lock().drops_reports = false;
        self.start_archiver();
        self.await_claim().await?;
        let report = self.links.traffic.lock().last_report.clone();
        ensure(report.fork_age_ms.is_some(), Rule::Archive, || format!("no alert in {report:?}"))
    }

    async fn give_up_restore(&mut self) -> Result<(), Violation> {
        let cluster_id = self.world.nodes().find_map(|node| node.raft().membership().borrow().membership.cluster_id);
        let disks = self.switch_off().await?;
        let archive = self.archive();
        let histories = archive.histories().map_err(|error| Violation::new(Rule::Archive, error.to_string()))?;
        let fork = histories.iter().rfind(|history| history.id.cluster_id == cluster_id).map(|history| history.id.fork);
        self.world.lose_all_but(None).await;
        self.site.mount(self.world.host(1));
        let node = NewNode { id: 1, cluster: CLUSTER.to_owned() };
        let restored = self.release().restore_node(&archive, Wanted { cluster_id, fork, until: None }, &node);
        let (_, sum) = restored.map_err(|error| Violation::new(Rule::Archive, format!("a restore fails: {error}")))?;
        let old = model::with(|model| model.switch_to(Timeline { sums: [(0, sum)].into(), acks: Vec::new() }));
        self.world.start(1)?;
        self.start_callers();
        self.pass(seconds(3)).await?;
        self.await_claim().await?;
        self.audit()?;

        self.switch_off().await?;
        model::with(|model| model.switch_to(old));
        self.switch_on(disks).await?;
        self.pass(seconds(3)).await
    }

    /// One of the newest files half of the time, since those matter most.
    fn random_file(&mut self) -> PathBuf {
        let store = &self.links.store;
        let mut paths = store.paths();
        paths.sort_by_key(|path| store.stamp(path).ok().map(|stamp| stamp.modified));
        let count = if self.random.bool() { paths.len() } else { paths.len().min(4) };
        paths.swap_remove(self.random.usize(paths.len() - count..paths.len()))
    }

    async fn damage_archive(&mut self) -> Result<(), Violation> {
        let path = self.random_file();
        self.log.line(|| format!("-- {} is damaged or deleted", path.display()));
        let mut bytes = self.links.store.read(&path).unwrap_or_default();
        let place = self.random.usize(..bytes.len());
        match self.random.u8(..3) {
            0 => drop(self.links.store.remove(&path)),
            1 => self.links.store.write(&path, bytes[..place].to_vec()),
            _ => {
                bytes[place] ^= 1;
                self.links.store.write(&path, bytes);
            }
        }
        self.audit()?;
        self.restart_archiver_sometimes();
        self.pass(seconds(3)).await
    }

    async fn stop_archiver_in_trouble(&mut self) -> Result<(), Violation> {
        if self.random.bool() {
            let id = self.victim();
            self.fail_node(id, Incident::FrozenNode).await?;
            self.pass(seconds(1)).await?;
        } else {
            let path = self.random_file();
            self.log.line(|| format!("-- {} loses a bit", path.display()));
            self.links.store.rot(&path, |bytes| bytes[bytes.len() / 2] ^= 1);
            self.has_rot = true;
        }
        self.stop_callers();
        self.stop_archiver_or_fail().await?;
        self.start_callers();
        Ok(())
    }

    /// Takes a backup from a node, as a job that knows nothing of the archiver does.
    pub(super) async fn add_to_series(&mut self, id: NodeId) -> Result<(), Violation> {
        let added = self.archive().add_to_series(self.links.client(&url(id)), Keep::Count(NonZeroUsize::MIN)).await;
        self.log.line(|| format!("a backup of n{id}: {added:?}"));
        Ok(())
    }

    async fn run_short_series(&mut self) -> Result<(), Violation> {
        let backups = |scene: &Self| {
            let paths = scene.links.store.paths().into_iter();
            paths.filter(|path| path.extension().is_some_and(|ending| ending == "backup")).collect::<Vec<_>>()
        };
        let before = backups(self);
        let id = self.random_node();
        self.add_to_series(id).await?;
        let after = backups(self);
        let lost = before.iter().find(|path| !after.contains(path));
        ensure(lost.is_none(), Rule::Archive, || format!("an archive that keeps a week has lost {lost:?}"))
    }
}
