//! Awkward services do the same on a node, on a local server, in a recorded history and in `check`.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::RpcClient;
use traitwire::sync::Mutex;
use traitwire_raft::replicated::{assert_history_holds, check};
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::table::Table;
use traitwire_testkit::wait::{PATIENCE, soon, until};

#[traitwire::service(prefix = "awkward", replicated)]
trait Awkward {
    /// Does something awkward, the first time that it is called.
    fn begin(&mut self, cx: &AwkwardContext);
    #[rpc(timer)]
    fn creep(&mut self, cx: &AwkwardContext);
    #[rpc(timer)]
    fn overtake(&mut self);
    #[rpc(timer)]
    fn look_at_time(&mut self, cx: &AwkwardContext, next_timer: Duration);
    #[rpc(timer)]
    fn read(&mut self, row: Row);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Case {
    TimerKeepsSettingItselfInThePast,
    TimerRunsLate,
    CommandChangesTooMuch,
    RowIsUnreadable,
    TimerIsUnreadable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Place {
    Node,
    LocalServer,
    History,
    Check,
}

/// Without its text, it cannot be read back.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Row {
    #[serde(skip_serializing_if = "String::is_empty")]
    text: String,
}

#[derive(Serialize, Deserialize)]
struct State {
    case: Case,
    place: Place,
    has_begun: bool,
    creeps: u32,
    is_overtaken: bool,
    rows: Table<u32, Row>,
}

/// What the methods have noticed. It is outside of the state, because a panic takes that back.
static NOTICED: Mutex<BTreeMap<(Case, Place), BTreeSet<String>>> = Mutex::new(BTreeMap::new());

/// Ends a timer that would otherwise run forever.
const CREEPS_MAX: u32 = 5;

impl State {
    fn new(case: Case, place: Place) -> Self {
        Self { case, place, has_begun: false, creeps: 0, is_overtaken: false, rows: Table::new() }
    }

    fn notice(&self, what: impl Into<String>) {
        NOTICED.lock().entry((self.case, self.place)).or_default().insert(what.into());
    }
}

impl Awkward for State {
    fn begin(&mut self, cx: &AwkwardContext) {
        if std::mem::replace(&mut self.has_begun, true) {
            return;
        }
        self.notice("begins");
        let shortly = cx.time() + Duration::from_millis(10);
        match self.case {
            Case::TimerKeepsSettingItselfInThePast => {
                cx.timer("creep").at(shortly).creep();
                cx.timer("overtake").at(shortly).overtake();
            }
            Case::TimerRunsLate => {
                let next_timer = shortly + Duration::from_millis(1);
                cx.timer("look").at(shortly).look_at_time(next_timer);
                cx.timer("next").at(next_timer).overtake();
            }
            Case::CommandChangesTooMuch => self.rows.extend((0..5).map(|key| (key, Row { text: "t".repeat(7 << 20) }))),
            Case::RowIsUnreadable => self.rows.set(1, Row::default()),
            Case::TimerIsUnreadable => cx.timer("read").at(shortly).read(Row::default()),
        }
        self.notice("returns");
    }

    fn creep(&mut self, cx: &AwkwardContext) {
        self.creeps += 1;
        if !self.is_overtaken && self.creeps < CREEPS_MAX {
            cx.timer("creep").at(Duration::ZERO).creep();
        }
    }

    fn overtake(&mut self) {
        self.is_overtaken = true;
        self.notice(format!("runs after {} creeps", self.creeps));
    }

    fn look_at_time(&mut self, cx: &AwkwardContext, next_timer: Duration) {
        self.notice(if cx.time() <= next_timer { "time waits" } else { "time has passed a pending timer" });
    }

    fn read(&mut self, _: Row) {}
}

/// The command may panic, which shows in what it has noticed.
async fn begin(client: RpcClient) {
    let _ = soon(AwkwardStub::new(client).begin()).await;
}

async fn run_on_node(state: State) {
    let directory = tempfile::tempdir().unwrap();
    let node = AwkwardReplica::open(&NodeConfig::new("awkward", 1, directory.path()), state).unwrap();
    begin(RpcClient::in_process(node.services())).await;
    let have_run = async || node.node().rsm().versions().timers.is_empty().then_some(());
    until(PATIENCE, "all timers to run", have_run).await;
    node.stop().await;
}

async fn run_locally(state: State) {
    let server = AwkwardServer::local(state);
    begin(server.client()).await;
    server.advance(Duration::from_secs(1));
}

fn run(case: Case, place: Place) {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let state = || State::new(case, place);
    match place {
        Place::Node => runtime().block_on(run_on_node(state())),
        Place::LocalServer => runtime().block_on(run_locally(state())),
        // These two fail for a command that panics, and the first also because its directory is empty.
        Place::History => {
            let directory = tempfile::tempdir().unwrap();
            let record = || assert_history_holds::<AwkwardCalls<State>>(directory.path(), state, begin);
            let _ = catch_unwind(AssertUnwindSafe(record));
        }
        Place::Check => drop(catch_unwind(|| check::<AwkwardCalls<State>>(state).calls(50).run())),
    }
}

#[test]
fn all_four_places_follow_the_same_rules() {
    for (case, expected) in [
        (Case::TimerKeepsSettingItselfInThePast, &["begins", "returns", "runs after 1 creeps"][..]),
        (Case::TimerRunsLate, &["begins", "returns", "runs after 0 creeps", "time waits"]),
        (Case::CommandChangesTooMuch, &["begins"]),
        (Case::RowIsUnreadable, &["begins"]),
        (Case::TimerIsUnreadable, &["begins"]),
    ] {
        for place in [Place::Node, Place::LocalServer, Place::History, Place::Check] {
            run(case, place);
            let noticed = NOTICED.lock().remove(&(case, place)).unwrap_or_default();
            assert_eq!(Vec::from_iter(noticed), expected, "{case:?} in {place:?}");
        }
    }
}
