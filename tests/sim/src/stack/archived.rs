//! The real archiver beside a cluster that goes through one incident after the other, while its callers keep calling.
//!
//! Whatever `verify`, the archiver's exit code or its reports claim is restored, by the code of `restore`. That must
//! give the state which the nodes had. And while a quorum serves, the archive lacks only the last seconds.
//!
//! | file | its job |
//! |---|---|
//! | `tally`, `model` | the service in four releases, and what its nodes and callers have seen |
//! | `link` | the archiver's way to the nodes |
//! | `scene` | all parts of a run |
//! | `audit` | holds the archive against the model |
//! | `incidents`, `rollouts` | what goes wrong |
//! | `fuzz` | mangles the files of a run |

mod audit;
mod fuzz;
mod incidents;
mod link;
mod model;
mod rollouts;
mod scene;
mod tally;

use std::time::Duration;

use tokio::task::LocalSet;
pub use traitwire_raft::bugs::archive::ArchiveBug;

pub use self::incidents::Incident;
use self::scene::Scene;
use super::log::RunLog;
use super::plan::StackPlan;
use super::run::in_virtual_time;
use super::world::FaultKind;
use crate::network::Span;
use crate::plan::SECOND_US;
use crate::trace::Trace;
use crate::violation::{Rule, Violation};

/// How long a whole run may take.
const RUN_MAX: Duration = Duration::from_secs(1_800);

/// How many incidents a seed draws.
const INCIDENTS: usize = 6;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The rule that was broken, if one was.
    pub violation: Option<Violation>,
    /// How many calls were acknowledged.
    pub calls: u64,
    /// How many restores were compared with the model.
    pub restores: u64,
    /// A hash of the trace, which is equal if the same things happened.
    pub trace: u64,
    /// The last lines of the trace.
    pub lines: Vec<String>,
}

/// The incidents of a seed. Consecutive seeds begin with each kind in turn.
pub fn draw(seed: u64) -> Vec<Incident> {
    let mut random = fastrand::Rng::with_seed(seed);
    let first = (0..2).map(|place| (2 * seed as usize + place) % Incident::MIXABLE.len());
    let others = (2..INCIDENTS).map(|_| random.usize(..Incident::MIXABLE.len()));
    first.chain(others).map(|place| Incident::MIXABLE[place]).collect()
}

/// Runs these incidents, with the random choices of a seed.
pub fn run(seed: u64, incidents: &[Incident], bug: Option<ArchiveBug>) -> Outcome {
    run_and_then(seed, incidents, bug, Scene::audit)
}

/// Runs these incidents, and then reads the given number of mangled copies of the archive. Nothing may panic.
pub fn fuzz(seed: u64, incidents: &[Incident], copies: usize) -> Outcome {
    run_and_then(seed, incidents, None, |scene| (0..copies).try_for_each(|_| scene.read_mangled_copy()))
}

/// `last` looks at the archive once its archiver has stopped.
fn run_and_then(
    seed: u64,
    incidents: &[Incident],
    bug: Option<ArchiveBug>,
    last: impl FnOnce(&mut Scene) -> Result<(), Violation>,
) -> Outcome {
    traitwire_raft::bugs::archive::seed(bug);
    model::reset();
    let outcome = in_virtual_time(seed, async {
        let log = RunLog::new(Trace::readable());
        let whole = async {
            let mut scene = Scene::begin(plan(seed), log.clone()).await?;
            for incident in incidents {
                log.line(|| format!("== {incident:?}"));
                scene.go_through(*incident).await?;
                scene.recover().await?;
            }
            scene.stop_archiver_or_fail().await?;
            last(&mut scene)
        };
        let late = |_| Err(Violation::new(Rule::Liveness, format!("the run has not ended after {RUN_MAX:?}")));
        let result =
            LocalSet::new().run_until(Box::pin(tokio::time::timeout(RUN_MAX, whole))).await.unwrap_or_else(late);
        let (trace, lines) = log.trace();
        let (calls, restores) = model::with(|model| (model.ack_count, model.restore_count));
        Outcome { violation: log.check().and(result).err(), calls, restores, trace, lines }
    });
    traitwire_raft_core::platform::simulate(None);
    traitwire_raft::bugs::archive::seed(None);
    outcome
}

fn plan(seed: u64) -> StackPlan {
    StackPlan {
        faults: FaultKind::ALL.to_vec(),
        fault_gap_us: Span::new(SECOND_US / 5, 2 * SECOND_US),
        clients: 2,
        snapshot_log_bytes: 10_000,
        ..StackPlan::calm(seed)
    }
}
