//! Three processes of the example `seats` go from one release to the next, under load and with kills.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use traitwire::{CallOptions, Code, Executed, RpcClient};
use traitwire_raft::services::rsm::{Agreement, Rsm as _, RsmStub, StateCheck};
use traitwire_testkit::wait::{soon, until};

use super::seats::first::{BookError, SeatsStub};
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program};

/// The seats that each worker asks for: allowed by all rules, only by version 1, and by none.
const ASKED: [u32; 3] = [3, 8, 11];

/// A cluster whose guests keep booking.
struct Hall {
    machines: Machines,
    releases: BTreeMap<u64, String>,
    seats: SeatsStub,
    /// The seats that each worker was granted, and whether it was refused any.
    workers: JoinSet<(String, u32, bool)>,
    answers: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
}

impl Hall {
    async fn open(release: &str) -> Self {
        let mut machines = Machines::with_program(3, Program::Service("seats")).await;
        let option = format!("--release={release}");
        machines.start_all(&[&option]).await;
        let releases = machines.ids().into_iter().map(|id| (id, option.clone())).collect();
        let seats = SeatsStub::cluster(machines.urls()).with(CallOptions::new().timeout(PATIENCE));
        let answers = Arc::<AtomicU64>::default();
        let is_over = Arc::<AtomicBool>::default();
        let mut workers = JoinSet::new();
        for asked in ASKED {
            workers.spawn(book(seats.clone(), asked, answers.clone(), is_over.clone()));
        }
        let hall = Self { machines, releases, seats, workers, answers, is_over };
        hall.goes_on().await;
        hall
    }

    async fn goes_on(&self) {
        let from = self.answers.load(Ordering::SeqCst);
        until(PATIENCE, "more answers", async || (self.answers.load(Ordering::SeqCst) > from + 30).then_some(())).await;
    }

    /// Starts a node with the release that it has.
    async fn start(&mut self, id: u64) {
        let release = self.releases[&id].clone();
        self.machines.start_together(&[id], |_| vec![release.clone().into()]).await;
        until(PATIENCE, "readiness", async || (self.machines.readiness(id).await.0 == 200).then_some(())).await;
    }

    async fn stop(&mut self, id: u64) {
        self.machines.process(id).signal("TERM").await;
        let (code, log) = self.machines.exited(id).await;
        assert_eq!(code, Some(exit::SUCCESS), "{log}");
    }

    async fn kill_leader(&mut self) {
        let leader = self.machines.leader().await;
        self.machines.kill(leader).await;
        self.goes_on().await;
        self.start(leader).await;
    }

    /// Node 2 is killed instead of stopped, and the leader once more after it.
    async fn upgrade(&mut self, release: &str) {
        for id in self.machines.ids() {
            match id {
                2 => self.machines.kill(id).await,
                _ => self.stop(id).await,
            }
            self.goes_on().await;
            self.releases.insert(id, format!("--release={release}"));
            self.start(id).await;
            if id == 2 {
                self.agrees().await;
                self.kill_leader().await;
            }
        }
    }

    /// Waits until all nodes have agreed on what they have applied by now.
    async fn agrees(&self) {
        let now = self.machines.status_when(self.machines.leader().await, "up", |_| true).await.applied_index;
        for id in self.machines.ids_running() {
            let is_agreed = |check: StateCheck| check.agreement == Agreement::Agreed && check.index > now;
            self.machines.status_when(id, "in agreement", |status| status.state_check.is_some_and(is_agreed)).await;
        }
    }

    async fn reaches(&self, version: u32) {
        for id in self.machines.ids() {
            let stub = RsmStub::new(RpcClient::new(self.machines.url(id), 0));
            let has_it = async || stub.versions().await.ok().filter(|it| it.versions[1].version == version);
            until(PATIENCE, format!("version {version} on node {id}"), has_it).await;
        }
    }

    /// Kills a node, and returns what a release says that refuses its folder. The node is started again as it was.
    async fn refuses(&mut self, id: u64, release: &str) -> String {
        self.machines.kill(id).await;
        let arguments = [vec![id.to_string()], self.machines.urls(), vec![format!("--release={release}")]].concat();
        let (code, said) =
            self.machines.fails_to_start(id, &arguments.iter().map(String::as_str).collect::<Vec<_>>()).await;
        assert_eq!(code, exit::FAILED, "{said}");
        self.start(id).await;
        said
    }

    /// Checks that each guest has what was acknowledged, also after all nodes have replayed their logs. Returns whether
    /// each worker was refused any.
    async fn close(mut self) -> Vec<bool> {
        self.agrees().await;
        self.is_over.store(true, Ordering::SeqCst);
        let mut guests = soon(std::mem::take(&mut self.workers).join_all()).await;
        guests.sort();
        self.machines.kill_all().await;
        let releases = self.releases.clone();
        self.machines.start_together(&self.machines.ids(), |id| vec![releases[&id].clone().into()]).await;
        for (name, granted, _) in &guests {
            assert_eq!(self.seats.booked(name).await, Ok(*granted), "{name}");
        }
        self.machines.settled().await;
        guests.into_iter().map(|(_, _, was_refused)| was_refused).collect()
    }
}

/// Books until it is over. Rules only get stricter, so no booking succeeds after one was refused.
async fn book(seats: SeatsStub, asked: u32, answers: Arc<AtomicU64>, is_over: Arc<AtomicBool>) -> (String, u32, bool) {
    let name = format!("{asked:02}");
    let mut granted = 0;
    let mut was_refused = false;
    while !is_over.load(Ordering::SeqCst) {
        match seats.book(name.clone(), asked).await {
            Ok(booking) if !was_refused => granted += booking.seats,
            Err(BookError::TooMany) => was_refused = true,
            other => panic!("{name}: {other:?}"),
        }
        answers.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    (name, granted, was_refused)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long waits"]
async fn new_words_and_new_fields_need_no_version() {
    let mut hall = Hall::open("first").await;
    hall.agrees().await;
    hall.upgrade("reworded").await;
    // An empty node runs the whole log, with the verdicts of the first release.
    hall.stop(3).await;
    hall.machines.wipe(3);
    hall.start(3).await;
    assert_eq!(hall.close().await, [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_change_a_rule_and_the_state_and_refuse_programs_without_their_rules() {
    let mut hall = Hall::open("reworded").await;
    let said = hall.refuses(1, "fourth").await;
    assert!(said.contains("version 1 of `seats`") && said.contains("before version 3"), "{said}");
    hall.upgrade("second").await;
    hall.reaches(2).await;
    let said = hall.refuses(1, "reworded").await;
    assert!(said.contains("version 2 of `seats`, and this binary has version 1"), "{said}");
    hall.upgrade("third").await;
    hall.reaches(3).await;
    // The second verdict comes after the snapshots that the first has allowed.
    hall.agrees().await;
    hall.agrees().await;
    hall.upgrade("fourth").await;
    // An empty node gets a snapshot, since it could not run the first entries.
    hall.stop(3).await;
    hall.machines.wipe(3);
    hall.start(3).await;
    assert_eq!(hall.close().await, [false, true, true]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long waits"]
async fn a_changed_answer_without_a_version_is_never_silent() {
    let mut hall = Hall::open("reworded").await;
    for id in [1, hall.machines.leader().await] {
        let said = hall.refuses(id, "lowered").await;
        assert!(said.contains("`seats.book` in entries ") && said.contains("raise `version`"), "{said}");
    }
    // With an empty folder, it has nothing to check at its start.
    hall.agrees().await;
    hall.machines.kill(3).await;
    hall.machines.wipe(3);
    hall.machines.start_together(&[3], |_| vec!["--release=lowered".into()]).await;
    let (code, said) = hall.machines.exited(3).await;
    assert!(code == Some(exit::FAILED) && said.contains("a new `version` of its service"), "{code:?}: {said}");
    hall.start(3).await;
    assert_eq!(hall.close().await, [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long waits"]
async fn a_command_that_stores_something_else_is_reported() {
    let mut hall = Hall::open("reworded").await;
    hall.machines.kill(3).await;
    hall.machines.start_together(&[3], |_| vec!["--release=replacing".into()]).await;
    let status = hall.machines.problem(3, &["the state of this node differs in `state/booked/{}`"]).await;
    assert_eq!(status.state_check.map(|check| check.agreement), Some(Agreement::Differs));
    let metrics = crate::common::http_client().get(format!("{}/metrics", hall.machines.url(3))).send().await.unwrap();
    let metrics = metrics.text().await.unwrap();
    for line in ["traitwire_server_states_differ 1", "traitwire_server_service_version{service=\"seats\"} 1"] {
        assert!(metrics.contains(line), "{line} is not in {metrics}");
    }
    hall.machines.kill(3).await;
    hall.start(3).await;
    assert_eq!(hall.close().await, [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_panics_costs_only_its_caller() {
    let mut hall = Hall::open("first").await;
    // The method has removed the guest when it panics.
    let error = hall.seats.divide("03".to_owned(), 0).await.unwrap_err();
    assert_eq!(
        (error.code(), error.message()),
        (Code::Internal, "`seats.divide` has panicked, and the command has no effect")
    );
    hall.kill_leader().await;
    // Without a session there is a single copy, so its outcome is certain.
    let direct = SeatsStub::new(RpcClient::new(hall.machines.url(1), 0));
    let is_refused = async || {
        let error = direct.divide("08".to_owned(), 0).await.unwrap_err();
        error.message().contains("is refused for another").then_some(error)
    };
    let refused = until(PATIENCE, "the method to be refused", is_refused).await;
    assert_eq!((refused.code(), refused.executed()), (Code::Internal, Executed::No));
    hall.stop(3).await;
    hall.machines.wipe(3);
    hall.start(3).await;
    assert_eq!(hall.close().await, [false, false, true]);
}
