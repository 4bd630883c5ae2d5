//! Tasks that fan out twice, under all faults and far beyond the limit of timers. And the bugs that must be found.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use traitwire::RpcResult;
use traitwire_raft::bugs::bounds;
use traitwire_raft::bugs::tasks::{self, TaskBug};
use traitwire_raft::replicated::Task;

/// The one command starts this many tasks, and each `then` of the first two stages that many.
const ISSUES: u64 = 12;
const FAN_OUT: u64 = 2;

/// Two of these are enough for a stage to count as growing.
const PADDING_BYTES: usize = 35_000;

/// All 48 letters would wait at once without backpressure. With it, each new leader lets a few more through.
const WAITING_LETTERS_MAX: u64 = 24;

#[traitwire::service(prefix = "press", replicated)]
trait Press {
    /// Only the first call has an effect.
    fn publish(&mut self, cx: &PressContext);

    #[rpc(task, concurrency = 2, then = edited)]
    async fn edit(issue: u64) -> RpcResult<()>;
    fn edited(&mut self, cx: &PressContext, issue: u64, outcome: RpcResult<()>);

    #[rpc(task, concurrency = 2, then = printed)]
    async fn print(copy: u64, padding: String) -> RpcResult<()>;
    fn printed(&mut self, cx: &PressContext, copy: u64, padding: String, outcome: RpcResult<()>);

    #[rpc(task, concurrency = 1, then = posted)]
    async fn post(letter: u64, padding: String) -> RpcResult<()>;
    fn posted(&mut self, letter: u64, padding: String, outcome: RpcResult<()>);
}

#[derive(Default, Serialize, Deserialize)]
struct Letters {
    is_published: bool,
    started: u64,
    posted: u64,
}

impl Press for Letters {
    fn publish(&mut self, cx: &PressContext) {
        if !std::mem::replace(&mut self.is_published, true) {
            for issue in 0..ISSUES {
                cx.task(issue).edit(issue);
            }
        }
    }

    fn edited(&mut self, cx: &PressContext, issue: u64, _: RpcResult<()>) {
        for copy in issue * FAN_OUT..(issue + 1) * FAN_OUT {
            cx.task(copy).print(copy, "p".repeat(PADDING_BYTES));
        }
    }

    fn printed(&mut self, cx: &PressContext, copy: u64, padding: String, _: RpcResult<()>) {
        for letter in copy * FAN_OUT..(copy + 1) * FAN_OUT {
            self.started += 1;
            cx.task(letter).post(letter, padding.clone());
        }
    }

    fn posted(&mut self, _: u64, _: String, _: RpcResult<()>) {
        self.posted += 1;
    }
}

/// The last stage is much slower than the others.
struct SlowPost;

impl PressTasks for SlowPost {
    async fn edit(&self, _: &Task, _: u64) -> RpcResult<()> {
        Ok(())
    }

    async fn print(&self, _: &Task, _: u64, _: String) -> RpcResult<()> {
        Ok(())
    }

    async fn post(&self, _: &Task, _: u64, _: String) -> RpcResult<()> {
        sleep(Duration::from_millis(100)).await;
        Ok(())
    }
}

/// Returns whether the command has run. The faults of a few seeds let no call through.
fn run(seed: u64) -> Result<bool, String> {
    bounds::shrink(true);
    let simulation = traitwire_sim::simulate::<PressCalls<Letters>>(Letters::default, async |client, _| {
        drop(PressStub::new(client).publish().await);
        sleep(Duration::from_millis(200)).await;
    });
    let posted = Arc::new(AtomicU64::new(0));
    let is_published = Arc::new(AtomicBool::new(false));
    let seen_posted = posted.clone();
    let seen_published = is_published.clone();
    let simulation = simulation.tasks(SlowPost).invariant("few letters wait", move |letters| {
        seen_posted.fetch_max(letters.posted, Ordering::Relaxed);
        seen_published.fetch_or(letters.is_published, Ordering::Relaxed);
        letters.started - letters.posted <= WAITING_LETTERS_MAX
    });
    simulation.try_seeds([seed]).map_err(|failure| failure.to_string())?;
    let posted = posted.load(Ordering::Relaxed);
    let is_published = is_published.load(Ordering::Relaxed);
    if is_published && posted != ISSUES * FAN_OUT * FAN_OUT {
        return Err(format!("seed {seed}: only {posted} letters"));
    }
    Ok(is_published)
}

#[test]
fn a_pipeline_whose_stages_all_grow_drains_with_few_tasks_at_a_time() {
    let seeds = crate::versions::seeds();
    let published = seeds.clone().filter(|seed| run(*seed).unwrap()).count() as u64;
    println!("{published} of {} runs have published", seeds.end);
    assert!(published > seeds.end / 2);
}

#[test]
fn each_bug_of_backpressure_is_found() {
    for (bug, words) in [
        (TaskBug::GrowthIsIgnored, &["few letters wait"][..]),
        (TaskBug::GrowthWaitsAlways, &["has had no attempt", "only"]),
    ] {
        tasks::seed(Some(bug));
        let found = (0..10).find_map(|seed| run(seed).err());
        tasks::seed(None);
        let found = found.unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?}: {found}");
        assert!(words.iter().any(|word| found.contains(word)), "{bug:?}: {found}");
    }
}
