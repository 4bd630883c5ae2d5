//! Three processes of the example `seats`, each of which may run another release.

use serde_json::{Value, json};
use traitwire::{CallOptions, RpcClient};
use traitwire_raft::replicated::Consistency;
use traitwire_raft::services::rsm::{Agreement, StatusReply};

use super::exit;
use super::machines::{Machines, PATIENCE, Program};
use super::process::{new_command, traitwire};
use super::wait::{soon, until};

/// The release with the right rules.
pub(crate) const RIGHT: &str = "--release=reworded";

/// A careless release, and a call that it changes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mistake {
    /// It refuses the booking.
    Reply,
    /// It accepts the booking, and forgets the earlier one.
    State,
}

impl Mistake {
    pub(crate) const ALL: [Self; 2] = [Self::Reply, Self::State];

    pub(crate) fn release(self) -> &'static str {
        match self {
            Self::Reply => "--release=lowered",
            Self::State => "--release=replacing",
        }
    }
}

pub(crate) struct Rollout {
    pub(crate) machines: Machines,
    /// The first leader, and its followers.
    pub(crate) ids: [u64; 3],
}

impl Rollout {
    /// All nodes run today's right release, and Ada has one seat.
    pub(crate) async fn new() -> Self {
        let mut machines = Machines::with_program(3, Program::Service("seats")).await;
        machines.start_all(&[RIGHT]).await;
        let leader = machines.leader().await;
        let rollout = Self { machines, ids: [leader, leader % 3 + 1, (leader + 1) % 3 + 1] };
        rollout.book(leader, "ada", 1).await.unwrap();
        rollout.agrees(&rollout.ids).await;
        rollout
    }

    fn client(&self, id: u64) -> RpcClient {
        RpcClient::new(self.machines.url(id), 0).with(CallOptions::new().timeout(PATIENCE))
    }

    pub(crate) async fn book(&self, id: u64, name: &str, seats: u32) -> traitwire::RpcResult<Value> {
        self.client(id).try_call("seats.book", &json!({ "name": name, "seats": seats })).await
    }

    /// Makes the call that both mistakes change. Ada has 9 seats afterwards.
    pub(crate) async fn make_changed_call(&self, id: u64) {
        self.book(id, "ada", 8).await.unwrap();
    }

    /// What a node has for Ada in its own state.
    pub(crate) async fn seats_at(&self, id: u64) -> u32 {
        let stale = self.client(id).with(Consistency::Stale.into());
        stale.try_call("seats.booked", &json!({ "name": "ada" })).await.unwrap()
    }

    /// Stops a node, unless it has exited.
    pub(crate) async fn stop(&mut self, id: u64) {
        let Some(process) = self.machines.running.get_mut(&id) else { return };
        if process.is_running() {
            process.signal("TERM").await;
        }
        self.machines.exited(id).await;
    }

    /// Starts a node with these options, in place of any that runs there.
    pub(crate) async fn restart(&mut self, id: u64, options: &[&str]) {
        self.stop(id).await;
        self.machines.start_together(&[id], |_| options.iter().map(Into::into).collect()).await;
    }

    /// Restarts a node, and waits until it is ready.
    pub(crate) async fn roll(&mut self, id: u64, options: &[&str]) {
        self.restart(id, options).await;
        self.becomes_ready(id).await;
    }

    pub(crate) async fn becomes_ready(&self, id: u64) {
        let is_ready = async || (self.machines.readiness(id).await.0 == 200).then_some(());
        until(PATIENCE, format!("node {id} to be ready"), is_ready).await;
    }

    pub(crate) async fn is_found_to_differ(&self, id: u64) {
        let differs = async || self.machines.readiness(id).await.1.contains("differs").then_some(());
        until(PATIENCE, format!("node {id} to differ"), differs).await;
    }

    /// Both followers get the careless release, and the leader outvotes them.
    pub(crate) async fn stop_halfway(&mut self, mistake: Mistake, options: &[&str]) {
        let [leader, followers @ ..] = self.ids;
        for id in followers {
            self.roll(id, &[&[mistake.release()], options].concat()).await;
        }
        self.make_changed_call(leader).await;
        for id in followers {
            self.is_found_to_differ(id).await;
        }
    }

    /// Waits until a check that begins after now has ended on a node, and returns its result.
    pub(crate) async fn next_check(&self, id: u64) -> Agreement {
        let now = self.machines.status_when(id, "up", |_| true).await.last_log_index;
        let has_ended = |status: &StatusReply| status.state_check.is_some_and(|check| check.index > now);
        self.machines.status_when(id, "past a check", has_ended).await.state_check.unwrap().agreement
    }

    /// Waits until these nodes agree in a new check. A call makes that due, and changes nothing for Ada.
    pub(crate) async fn agrees(&self, ids: &[u64]) {
        let leader = self.machines.leader_of(ids).await;
        let now = self.machines.status_of(leader).await.applied_index;
        self.book(leader, "nobody", 0).await.unwrap();
        let is_agreed = |status: &StatusReply| {
            status.state_check.is_some_and(|check| check.index > now && check.agreement == Agreement::Agreed)
        };
        for id in ids {
            self.machines.status_when(*id, "in agreement", is_agreed).await;
        }
    }

    /// Checks that the cluster is healthy, and that no node has lost the changed call.
    pub(crate) async fn has_kept_the_call(&self) {
        self.agrees(&self.ids).await;
        for id in self.ids {
            self.becomes_ready(id).await;
            assert_eq!(self.seats_at(id).await, 9, "node {id}");
        }
    }

    /// Runs a command of the command line against all nodes, and returns its standard error.
    pub(crate) async fn run(&self, arguments: &[&str]) -> String {
        let mut command = new_command(traitwire());
        command.args(arguments).args(["--timeout=60s", "--endpoints", &self.machines.urls().join(",")]);
        let output = soon(command.output()).await.unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(exit::SUCCESS), "{said}");
        said
    }
}
