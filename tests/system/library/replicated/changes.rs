//! A release that starts also runs: with the timers, the initial state and the services of the one before it.

use std::panic::catch_unwind;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use traitwire::{Code, Executed, RpcClient};
use traitwire_raft::backup::{NewNode, Reader, restore, skip_entry};
use traitwire_raft::replicated::{Both, Machine, Replica, Replicated, assert_history_holds};
use traitwire_raft::rsm::{NodeConfig, RsmConfig};
use traitwire_raft::services::rsm::{LoadStep, OverviewArgs, Rsm as _, RsmStub, StatusReply};
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::upgrade::Nodes;
use super::versions::{backup, open};

/// How often `lots.close` has counted. `STEP` is a part of the release: with 0, that timer panics.
#[derive(Default, Serialize, Deserialize)]
struct House<const STEP: u64> {
    closed: u64,
}

macro_rules! release {
    ($module:ident, version $version:tt, $close:ident($lot:ty)) => {
        mod $module {
            use super::*;

            #[traitwire::service(prefix = "lots", replicated, version = $version)]
            pub(super) trait Lots {
                fn open(&mut self, cx: &LotsContext, key: u32, ms: u64);
                fn open_until(&mut self, cx: &LotsContext, date: SystemTime);
                /// Returns the count.
                fn bid(&mut self) -> u64;
                #[rpc(timer)]
                fn $close(&mut self, lot: $lot);
            }

            // The attribute is not needed here, and does no harm.
            #[traitwire::service]
            impl<const STEP: u64> Lots for House<STEP> {
                fn open(&mut self, cx: &LotsContext, key: u32, ms: u64) {
                    cx.timer(key).after(Duration::from_millis(ms)).$close(Default::default());
                }

                fn open_until(&mut self, cx: &LotsContext, date: SystemTime) {
                    cx.timer("dated").at_date(date).$close(Default::default());
                }

                fn bid(&mut self) -> u64 {
                    self.closed
                }

                fn $close(&mut self, _: $lot) {
                    assert_ne!(STEP, 0);
                    self.closed += STEP;
                }
            }
        }
    };
}

release!(first, version 1, close(u32));
release!(second, version 2, close(u32));
release!(renamed, version 1, end(u32));
release!(retyped, version 1, close(String));

type First<const STEP: u64 = 1> = first::LotsCalls<House<STEP>>;
type Renamed = renamed::LotsCalls<House<1>>;

#[traitwire::service(prefix = "likes", replicated)]
trait Likes {
    /// Panics for 0, after it has counted.
    fn like(&mut self, divisor: u64) -> u64;
}

impl Likes for u64 {
    fn like(&mut self, divisor: u64) -> u64 {
        *self += 1;
        *self / divisor
    }
}

type WithLikes = (LikesCalls<u64>, First);

const DAY_MS: u64 = 86_400_000;

fn config(folder: &Path) -> NodeConfig {
    NodeConfig::new("lots", 1, folder)
}

fn saving(folder: &Path) -> NodeConfig {
    config(folder).rsm(RsmConfig { snapshot_log_bytes: 1, snapshot_ratio: 0 })
}

fn lots<R: Replicated>(node: &Replica<R>) -> first::LotsStub {
    first::LotsStub::new(RpcClient::in_process(node.services()))
}

/// Stops a node of [`saving`] once a snapshot has all its commands.
async fn stop_saved<R: Replicated>(node: Replica<R>) {
    let applied = node.node().status().applied_index;
    until(PATIENCE, "a snapshot", async || (node.node().status().snapshot_index >= applied).then_some(())).await;
    node.stop().await;
}

/// Waits until the node has these numbers of pending and failed timers.
async fn has_timers<R: Replicated>(node: &Replica<R>, expected: &[(u64, u64)]) {
    let counts = || node.node().rsm().versions().timers.into_iter().map(|it| (it.pending, it.failed));
    until(PATIENCE, "the timers", async || counts().eq(expected.iter().copied()).then_some(())).await;
}

fn refusal<R: Replicated<State: Default>>(folder: &Path) -> String {
    Replica::<R>::open(&config(folder), R::State::default()).unwrap_err().to_string()
}

#[tokio::test]
async fn a_release_that_cannot_run_a_pending_timer_neither_starts_nor_restores() {
    let folder = tempfile::tempdir().unwrap();
    let restored = tempfile::tempdir().unwrap();
    let (node, client) = open::<First>(&saving(folder.path()));
    for key in 0..2 {
        soon(lots(&node).open(key, DAY_MS)).await.unwrap();
    }
    let bytes = backup(client).await.unwrap();
    let new = NewNode { id: 1, cluster: "lots".to_owned() };
    stop_saved(node).await;
    let reader = || Reader::open(&bytes[..]).unwrap();
    let not_restored = restore::<Machine<Renamed>>(restored.path(), &mut reader(), &new).unwrap_err().to_string();
    restore::<Machine<First>>(restored.path(), &mut reader(), &new).unwrap();
    let retyped = refusal::<retyped::LotsCalls<House<1>>>(folder.path());
    for said in [not_restored, refusal::<Renamed>(restored.path()), refusal::<Renamed>(folder.path()), retyped] {
        assert!(said.contains("2 pending timers of `lots.close`"), "{said}");
    }

    let (node, _) = open::<First>(&config(folder.path()));
    for key in 0..2 {
        soon(lots(&node).open(key, 0)).await.unwrap();
    }
    has_timers(&node, &[]).await;
    node.stop().await;
    let (node, _) = open::<Renamed>(&config(folder.path()));
    assert_eq!(soon(lots(&node).bid()).await, Ok(2));
    node.stop().await;
}

#[tokio::test]
async fn a_release_that_would_set_another_timer_for_a_logged_command_does_not_start() {
    let folder = tempfile::tempdir().unwrap();
    let (node, _) = open::<First>(&config(folder.path()));
    soon(lots(&node).open(0, DAY_MS)).await.unwrap();
    node.stop().await;
    let said = refusal::<Renamed>(folder.path());
    assert!(said.contains("the method of a timer"), "{said}");
}

/// Serves one of the nodes. The first two bootstrap the cluster.
async fn member<R: Replicated<State: Default>>(nodes: &mut Nodes, place: usize) -> Replica<R> {
    let config = nodes.config(place).rsm(RsmConfig { snapshot_log_bytes: 20_000, snapshot_ratio: 0 });
    let (node, _) = open::<R>(&if place < 2 { config.bootstrap() } else { config });
    nodes.serve(place, node.clone()).await;
    node
}

#[tokio::test]
async fn a_node_that_cannot_run_the_timers_of_a_snapshot_says_so_and_gets_a_new_one_once_they_have_run() {
    let mut nodes = Nodes::new().await;
    let old = [member::<First>(&mut nodes, 0).await, member::<First>(&mut nodes, 1).await];
    let leader = until(PATIENCE, "a leader", async || old.iter().find(|it| it.node().rsm().raft().get_state().1)).await;
    until(PATIENCE, "the timer", async || lots(leader).open(0, DAY_MS).await.ok()).await;
    // The log keeps the entries of four snapshots. After the last one, the next is far away.
    for _ in 0..8 {
        let before = leader.node().status().snapshot_index;
        while leader.node().status().snapshot_index == before {
            soon(lots(leader).bid()).await.unwrap();
        }
    }

    let new = member::<Renamed>(&mut nodes, 2).await;
    let is_named = |problem: &String| problem.contains("cannot run 1 pending timer of `lots.close`");
    until(PATIENCE, "the problem", async || new.node().status().problem.filter(is_named)).await;
    let stub = RsmStub::new(RpcClient::in_process(new.unguarded_services()));
    let snapshot = async || soon(stub.overview(OverviewArgs::default())).await.unwrap().snapshot;
    assert_eq!(snapshot().await.map(|it| it.step), Some(LoadStep::Receiving));

    soon(lots(leader).open(0, 0)).await.unwrap();
    let is_well = |status: &StatusReply| status.applied_index > 0 && status.problem.is_none();
    until(PATIENCE, "a newer snapshot", async || Some(new.node().status()).filter(is_well)).await;
    assert_eq!((soon(lots(&new).bid()).await, snapshot().await), (Ok(1), None));
    for place in 0..3 {
        nodes.stop(place).await;
    }
}

#[tokio::test]
async fn a_skipped_timer_entry_takes_its_timer_along() {
    let folder = tempfile::tempdir().unwrap();
    let (node, _) = open::<First>(&config(folder.path()));
    soon(lots(&node).open(0, 0)).await.unwrap();
    has_timers(&node, &[]).await;
    let raft = node.node().rsm().raft();
    let mut index = node.node().status().applied_index;
    while !raft.get_committed(index).await.is_some_and(|entry| entry.json().ends_with(r#""timer"}"#)) {
        index -= 1;
    }
    node.stop().await;
    skip_entry(folder.path(), index).unwrap();
    let (node, _) = open::<First>(&config(folder.path()).accept_changed_results());
    soon(lots(&node).bid()).await.unwrap();
    has_timers(&node, &[]).await;
    assert_eq!(soon(lots(&node).bid()).await, Ok(0));
    node.stop().await;
}

#[tokio::test]
async fn another_initial_state_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    for closed in [110, 510] {
        let node = Replica::<First>::open(&config(folder.path()), House { closed }).unwrap();
        assert_eq!(soon(lots(&node).bid()).await, Ok(110));
        node.stop().await;
    }
}

#[tokio::test]
async fn a_service_joins_a_cluster_with_snapshots_and_can_leave_while_the_version_is_held() {
    let folder = tempfile::tempdir().unwrap();
    let node = Replica::<First>::open(&saving(folder.path()), House { closed: 7 }).unwrap();
    soon(lots(&node).bid()).await.unwrap();
    stop_saved(node).await;

    let (node, client) = open::<WithLikes>(&saving(folder.path()).hold_version());
    assert_eq!(soon(lots(&node).bid()).await, Ok(7));
    // A leader looks for new commands every second.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let refused = soon(LikesStub::new(client).like(1)).await.unwrap_err();
    assert_eq!((refused.code(), refused.executed()), (Code::FailedPrecondition, Executed::No));
    stop_saved(node).await;
    let (node, _) = open::<First>(&config(folder.path()));
    assert_eq!(soon(lots(&node).bid()).await, Ok(7));
    node.stop().await;

    for (initial, expected) in [(10, 11), (50, 12)] {
        let node = Replica::<WithLikes>::open(&saving(folder.path()), Both(initial, House::default())).unwrap();
        let likes = LikesStub::new(RpcClient::in_process(node.services()));
        assert_eq!(until(PATIENCE, "the new command", async || likes.like(1).await.ok()).await, expected);
        assert_eq!(soon(lots(&node).bid()).await, Ok(7));
        stop_saved(node).await;
    }
    let failure = soon(open::<First>(&config(folder.path())).0.node().failed()).await.to_string();
    assert!(failure.contains("the service `likes`, which this binary lacks"), "{failure}");
}

#[tokio::test]
async fn a_failed_timer_runs_again_on_request_and_with_the_next_version() {
    let folder = tempfile::tempdir().unwrap();
    let fail = async || {
        let (node, _) = open::<First<0>>(&saving(folder.path()));
        soon(lots(&node).open(0, 0)).await.unwrap();
        has_timers(&node, &[(0, 1)]).await;
        until(PATIENCE, "a problem", async || node.node().status().problem.filter(|it| it.contains("retry-timers")))
            .await;
        stop_saved(node).await;
    };
    fail().await;
    let (node, client) = open::<First>(&saving(folder.path()));
    assert_eq!(soon(lots(&node).bid()).await, Ok(0));
    soon(RsmStub::new(client).retry_timers()).await.unwrap();
    has_timers(&node, &[]).await;
    assert_eq!(soon(lots(&node).bid()).await, Ok(1));
    stop_saved(node).await;

    fail().await;
    let (node, _) = open::<second::LotsCalls<House<1>>>(&config(folder.path()));
    until(PATIENCE, "the timer", async || lots(&node).bid().await.ok().filter(|closed| *closed == 2)).await;
    node.stop().await;
}

#[tokio::test]
async fn a_date_that_has_passed_during_an_outage_comes_before_the_first_command() {
    let folder = tempfile::tempdir().unwrap();
    let day = Duration::from_millis(DAY_MS);
    let (node, _) = open::<First>(&saving(folder.path()));
    soon(lots(&node).open_until(SystemTime::now() + day)).await.unwrap();
    soon(lots(&node).open(0, DAY_MS)).await.unwrap();
    stop_saved(node).await;
    for (outage, closed) in [(day / 2, 0), (2 * day, 1)] {
        traitwire_raft_core::platform::simulate_date(move || SystemTime::now() + outage);
        let (node, _) = open::<First>(&config(folder.path()));
        assert_eq!(soon(lots(&node).bid()).await, Ok(closed));
        node.stop().await;
    }
}

#[tokio::test]
async fn a_local_server_undoes_a_command_that_panics_and_keeps_a_failed_timer() {
    let likes = LikesStub::new(LikesServer::local(0_u64).client());
    // Enough to replace the snapshot.
    for count in 1..=9_000 {
        assert_eq!(likes.like(1).await, Ok(count));
        if count % 3_000 == 1 {
            assert_eq!(likes.like(0).await.unwrap_err().executed(), Executed::No);
        }
    }
    let server = first::LotsServer::local(House::<0>::default());
    first::LotsStub::new(server.client()).open(0, 0).await.unwrap();
    assert_eq!((server.pending_timers(), server.failed_timers()), (0, 1));
}

#[test]
fn the_history_covers_a_timer_of_a_day_and_outlives_a_new_service() {
    fn check<R: Replicated<State: Default>>() {
        assert_history_holds::<R>("tests/history/lots", R::State::default, async |client| {
            first::LotsStub::new(client).open(0, DAY_MS).await.unwrap();
        });
    }
    check::<First>();
    check::<WithLikes>();
    for changed in [check::<First<2>>, check::<(LikesCalls<u64>, First<2>)>] {
        let said = catch_unwind(changed).unwrap_err().downcast::<String>().unwrap();
        assert!(said.contains("lots.close") && said.contains("now stores something else"), "{said}");
    }
}

#[test]
fn a_command_that_is_not_deterministic_gets_no_history() {
    #[derive(Default, Serialize, Deserialize)]
    struct Dice;
    impl Likes for Dice {
        fn like(&mut self, _: u64) -> u64 {
            fastrand::u64(..)
        }
    }
    let folder = tempfile::tempdir().unwrap();
    let calls = async |client| LikesStub::new(client).like(1).await.map(drop).unwrap();
    let check = || assert_history_holds::<LikesCalls<Dice>>(folder.path(), Dice::default, calls);
    let said = catch_unwind(check).unwrap_err().downcast::<String>().unwrap();
    assert!(said.contains("likes.like") && said.contains("not deterministic"), "{said}");
}

/// Its snapshot, like those of d3403db9, does not name its parts.
#[test]
fn a_history_of_format_1_outlives_a_new_service() {
    type Services = (LikesCalls<u64>, (super::seats::first::SeatsCalls<super::seats::first::Hall>, First));
    let folder = tempfile::tempdir().unwrap();
    std::fs::copy("tests/history/seats/seats-1.jsonl", folder.path().join("seats-1.jsonl")).unwrap();
    let check = || assert_history_holds::<Services>(folder.path(), Default::default, async |_| ());
    // It fails only after the old file has passed.
    assert!(catch_unwind(check).unwrap_err().downcast::<String>().unwrap().contains("no command was called"));
}
