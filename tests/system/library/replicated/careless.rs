//! Careless releases of a service cannot change the past, split its cluster or strand it.

mod hotfixes;
mod lengths;
mod upgrades;

use traitwire_raft::replicated::{Replica, Replicated};
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::services::rsm::{Agreement, StatusReply};
use traitwire_testkit::wait::{PATIENCE, until};

use super::upgrade::Nodes;
use super::versions::open;
use crate::common::http_client;

/// Three nodes in this process, each of which may run another release.
struct Cluster {
    nodes: Nodes,
    /// Reads the status of each node that runs.
    statuses: [Option<Box<dyn Fn() -> StatusReply>>; 3],
    configure: fn(NodeConfig) -> NodeConfig,
}

impl Cluster {
    async fn start<R: Replicated<State: Default>>(configure: fn(NodeConfig) -> NodeConfig) -> Self {
        let mut cluster = Self { nodes: Nodes::new().await, statuses: Default::default(), configure };
        for place in 0..3 {
            cluster.replace::<R>(place).await;
        }
        cluster
    }

    fn config(&self, place: usize) -> NodeConfig {
        (self.configure)(self.nodes.config(place))
    }

    async fn stop(&mut self, place: usize) {
        if self.statuses[place].take().is_some() {
            self.nodes.stop(place).await;
        }
    }

    /// Waits until a node ends by itself, and returns why.
    async fn failure(&mut self, place: usize) -> String {
        self.statuses[place] = None;
        self.nodes.failure(place).await
    }

    /// Starts a release on a node, in place of any that runs there.
    async fn replace<R: Replicated<State: Default>>(&mut self, place: usize) {
        self.stop(place).await;
        let (node, _) = open::<R>(&self.config(place));
        self.nodes.serve(place, node.clone()).await;
        self.statuses[place] = Some(Box::new(move || node.node().status()));
    }

    /// Replaces the nodes one after the other, and waits for each as the guide says.
    async fn roll<R: Replicated<State: Default>>(&mut self) {
        for place in 0..3 {
            self.replace::<R>(place).await;
            self.becomes_ready(place).await;
        }
    }

    async fn stop_all(mut self) {
        for place in 0..3 {
            self.stop(place).await;
        }
    }

    fn status(&self, place: usize) -> StatusReply {
        self.statuses[place].as_ref().expect("the node runs")()
    }

    /// The place of the node that leads.
    async fn leader(&self) -> usize {
        let leads = |place: &usize| {
            let status = self.statuses[*place].as_ref().map(|status| status());
            status.is_some_and(|status| status.leader == Some(status.id))
        };
        until(PATIENCE, "a leader", async || (0..3).find(leads)).await
    }

    /// The failed checks of `/readyz`, if there are any.
    async fn readiness(&self, place: usize) -> Result<(), String> {
        let response = http_client().get(format!("{}/readyz", self.nodes.urls[place])).send().await.unwrap();
        if response.status().is_success() { Ok(()) } else { Err(response.text().await.unwrap()) }
    }

    async fn becomes_ready(&self, place: usize) {
        until(PATIENCE, format!("node {place} to be ready"), async || self.readiness(place).await.ok()).await;
    }

    /// Waits for a problem with this text, and returns all of it.
    async fn problem(&self, place: usize, text: &str) -> String {
        let mut last = None;
        let has_text = || {
            let problem = self.status(place).problem;
            if problem != last {
                println!("the problem of node {place} is now {problem:?}");
                last.clone_from(&problem);
            }
            std::future::ready(problem.filter(|problem| problem.contains(text)))
        };
        until(PATIENCE, text, has_text).await
    }

    /// Waits until a check has found all nodes equal in what they have applied by now.
    async fn agrees(&self) {
        let applied = (0..3).map(|place| self.status(place).applied_index).max().unwrap();
        for place in 0..3 {
            let is_agreed = async || {
                let check = self.status(place).state_check?;
                (check.index >= applied && check.agreement == Agreement::Agreed).then_some(())
            };
            until(PATIENCE, format!("node {place} to agree up to {applied}"), is_agreed).await;
        }
    }
}

/// What a release says that does not start.
fn refusal<R: Replicated<State: Default>>(config: &NodeConfig) -> String {
    let said = Replica::<R>::open(config, Default::default()).expect_err("the release is refused").to_string();
    assert!(said.contains("Fix a bug in a command"), "{said}");
    said
}
