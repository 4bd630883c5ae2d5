//! All parts of a run: the cluster, its callers, the archiver and its files.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout};
use traitwire::sync::Mutex;
use traitwire_raft::archive::archiver::{Settings, Trouble, follow};
use traitwire_raft::archive::history::Archive;
use traitwire_raft::archive::memory::MemoryStore;
use traitwire_raft::client::ClusterTransport;
use traitwire_raft_core::platform::{self, Simulator as _};
use traitwire_raft_core::services::raft::NodeId;

use super::link::Links;
use super::model::{self, Ack};
use super::tally::{CHANGED, PANICS, Release, TallyStub};
use crate::stack::degraded::operator::wait_for_voters;
use crate::stack::log::RunLog;
use crate::stack::plan::StackPlan;
use crate::stack::site::{Open, Site};
use crate::stack::world::World;
use crate::violation::{Rule, Violation};

pub(super) const DIRECTORY: &str = "archive";

/// A caller gives up on a call after this time, and pauses for up to the other between two.
const CALL_TIME: Duration = Duration::from_secs(3);
const THINK_MS_MAX: u64 = 150;

/// One call in this many panics.
const CALLS_PER_PANIC: u32 = 500;

pub(super) struct Scene {
    pub(super) world: World,
    pub(super) site: Arc<Site>,
    pub(super) log: Arc<RunLog>,
    pub(super) random: Rng,
    pub(super) links: Links,
    /// The binary of each machine, by its id less one.
    pub(super) releases: Arc<Mutex<Vec<Release>>>,
    /// Those that have been in force, the newest last.
    pub(super) rolled_out: Vec<Release>,
    /// Whether some calls are of the kind that [`Release::Changed`] treats differently.
    pub(super) has_rare_calls: Rc<Cell<bool>>,
    /// Whether a file has lost bits without a trace, so that only reading it again shows that.
    pub(super) has_rot: bool,
    callers: Vec<JoinHandle<()>>,
    archiver: Option<RunningArchiver>,
}

struct RunningArchiver {
    signals: mpsc::UnboundedSender<()>,
    task: JoinHandle<Result<(), Trouble>>,
}

pub(super) fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

impl Scene {
    pub(super) async fn begin(plan: StackPlan, log: Arc<RunLog>) -> Result<Self, Violation> {
        let random = Rng::with_seed(!plan.seed);
        let node_count = plan.nodes;
        let releases = Arc::new(Mutex::new(vec![Release::First; node_count as usize]));
        let installed = releases.clone();
        let open: Open = Box::new(move |config, _| installed.lock()[config.id as usize - 1].open(config));
        let boot = |net: &Arc<_>| {
            let site = Site::new(Arc::clone(net), log.clone(), open);
            let clock = site.clone();
            platform::simulate_date(move || clock.now());
            site
        };
        let (mut world, site) = World::booting(plan, log.clone(), boot)?;
        wait_for_voters(&mut world).await?;
        let clock = site.clone();
        let store = MemoryStore::new(move || clock.now());
        let links = Links { net: world.net.clone(), node_count, store, traffic: Arc::default() };
        let mut scene = Self {
            world,
            site,
            log,
            random,
            links,
            releases,
            rolled_out: vec![Release::First],
            has_rare_calls: Rc::new(Cell::new(true)),
            has_rot: false,
            callers: Vec::new(),
            archiver: None,
        };
        scene.start_callers();
        scene.recover().await?;
        Ok(scene)
    }

    pub(super) fn archive(&self) -> Archive {
        Archive::new(Arc::new(self.links.store.clone()), Path::new(DIRECTORY))
    }

    pub(super) fn release(&self) -> Release {
        *self.rolled_out.last().expect("the first one is there")
    }

    pub(super) fn random_node(&mut self) -> NodeId {
        self.random.u64(1..=self.world.plan.nodes)
    }

    /// Mostly the node that the archiver reads.
    pub(super) fn victim(&mut self) -> NodeId {
        let source = self.links.traffic.lock().source;
        if let Some(source) = source
            && self.random.u8(..4) > 0
        {
            return source;
        }
        self.random_node()
    }

    pub(super) async fn pass(&mut self, time: Duration) -> Result<(), Violation> {
        self.world.pass(time.as_micros() as u64).await?;
        self.check_claims()
    }

    /// Ends all faults, and checks that the archive catches up.
    pub(super) async fn recover(&mut self) -> Result<(), Violation> {
        self.links.traffic.lock().frozen.clear();
        self.links.store.leave_free(None);
        for id in 1..=self.world.plan.nodes {
            self.world.host(id).disk.set_full(false);
        }
        self.world.calm_down().await?;
        wait_for_voters(&mut self.world).await?;
        self.start_archiver();
        self.await_claim().await?;
        self.audit()
    }

    pub(super) fn start_callers(&mut self) {
        for end in 1..=self.world.plan.clients {
            let client = ClusterTransport::with_clients(self.world.net.clients(self.world.plan.nodes + end));
            let tally = TallyStub::new(client.into_client());
            let mut random = self.random.fork();
            let has_rare_calls = self.has_rare_calls.clone();
            let site = self.site.clone();
            self.callers.push(spawn_local(async move {
                let date_ms = || site.now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
                loop {
                    sleep(Duration::from_millis(random.u64(..THINK_MS_MAX))).await;
                    let kind = match random.u32(..CALLS_PER_PANIC) {
                        0 => PANICS,
                        draw if draw % 10 == 0 && has_rare_calls.get() => CHANGED,
                        _ => 0,
                    };
                    let sent_ms = date_ms();
                    let Ok(Ok(revision)) = timeout(CALL_TIME, tally.add(random.u64(..1 << 40) * 10 + kind)).await
                    else {
                        continue;
                    };
                    model::with(|model| {
                        model.current.acks.push(Ack { revision, at: Instant::now(), dates_ms: [sent_ms, date_ms()] });
                        model.ack_count += 1;
                    });
                }
            }));
        }
    }

    pub(super) fn stop_callers(&mut self) {
        self.callers.drain(..).for_each(|caller| caller.abort());
    }

    /// Does nothing if one runs.
    pub(super) fn start_archiver(&mut self) {
        if self.archiver.is_some() {
            return;
        }
        self.log.line(|| "the archiver starts".to_owned());
        let settings = Settings { archive: self.archive(), keep: None, name: DIRECTORY.to_owned() };
        let links = self.links.clone();
        let (signals, mut received) = mpsc::unbounded_channel();
        let task =
            spawn_local(async move { Box::pin(follow(settings, &links, async || _ = received.recv().await)).await });
        self.archiver = Some(RunningArchiver { signals, task });
    }

    pub(super) fn kill_archiver(&mut self) {
        if let Some(archiver) = self.archiver.take() {
            self.log.line(|| "the archiver is killed".to_owned());
            archiver.task.abort();
        }
    }

    /// Sends the archiver a signal, and checks what its exit code claims.
    pub(super) async fn stop_archiver(&mut self) -> Result<Result<(), Trouble>, Violation> {
        let RunningArchiver { signals, task } = self.archiver.take().expect("each incident begins with one");
        let signalled_at = Instant::now();
        // It may have ended by itself.
        let _ = signals.send(());
        let ended = task.await.map_err(|panic| Violation::new(Rule::NoPanic, panic.to_string()))?;
        self.log.line(|| format!("the archiver has ended: {ended:?}"));
        self.check_claims()?;
        if ended.is_ok() {
            self.has_rot = false;
            self.check_exit(signalled_at)?;
        }
        Ok(ended)
    }

    /// The same where nothing keeps it from proving the last calls.
    pub(super) async fn stop_archiver_or_fail(&mut self) -> Result<(), Violation> {
        let ended = self.stop_archiver().await?;
        ended.map_err(|trouble| Violation::new(Rule::Archive, format!("the archiver fails without need: {trouble}")))
    }
}
