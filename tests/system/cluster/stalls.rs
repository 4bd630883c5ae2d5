//! Commands and queries that block the thread of a node for longer than an election timeout.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use traitwire::{CallOptions, Retry, RpcClient};
use traitwire_raft::services::rsm::{NodeRole, Rsm, RsmStub};

use crate::common::credentials::Credentials;
use crate::common::machines::{Machines, PATIENCE, Program, binary};
use crate::common::wait::until;

/// The service of the example `printer`, of which this program is only a client.
#[traitwire::service(prefix = "printer", replicated)]
trait Printer {
    fn jam(&mut self, seconds: u8);
    fn inspect(&self, seconds: u8);
}

async fn machines() -> Machines {
    Machines::with_program(3, Program::Small(binary("printer"), 256 << 20)).await
}

/// Waits until one of these nodes leads, and returns its position and its term.
async fn leader(nodes: &[RpcClient]) -> (usize, u64) {
    until(PATIENCE, "a leader", async || {
        for (at, node) in nodes.iter().enumerate() {
            let status = RsmStub::new(node.clone()).status().await.ok()?;
            if status.role == NodeRole::Leader {
                return Some((at, status.term));
            }
        }
        None
    })
    .await
}

fn printer(node: &RpcClient) -> PrinterStub {
    PrinterStub::new(node.with(CallOptions::new().timeout(PATIENCE).retry(Retry::only_declared())))
}

/// The election timeout is one second, and a leader steps down after two without a quorum.
async fn stalls_cause_no_election(nodes: &[RpcClient]) {
    until(PATIENCE, "a cluster that serves", async || printer(&nodes[0]).jam(0).await.ok()).await;
    let (at, term) = leader(nodes).await;
    printer(&nodes[at]).inspect(4).await.unwrap();
    assert_eq!(leader(nodes).await, (at, term), "after a query");

    // The followers run the command after their leader, so the next one must wait for them.
    printer(&nodes[at]).jam(4).await.unwrap();
    printer(&nodes[at]).jam(0).await.unwrap();
    assert_eq!(leader(nodes).await, (at, term), "after a command");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: nodes stall for seconds"]
async fn a_stalled_leader_stays_and_one_that_hangs_is_replaced() {
    let mut machines = machines().await;
    machines.start_all(&[]).await;
    let mut nodes: Vec<_> = machines.urls().into_iter().map(|url| RpcClient::new(url, 0)).collect();
    stalls_cause_no_election(&nodes).await;

    let (at, term) = leader(&nodes).await;
    let hanging = printer(&nodes.remove(at));
    tokio::spawn(async move { hanging.inspect(u8::MAX).await });
    let (_, next_term) = leader(&nodes).await;
    assert!(next_term > term);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: nodes stall for seconds"]
async fn a_stalled_leader_with_certificates_stays() {
    let credentials = Credentials::create(3).await;
    credentials.cert(&["client", "ada", "--admin"]).await;
    let mut machines = machines().await.with_certificates();
    machines.start_together(&[1, 2, 3], |id| credentials.arguments(id)).await;
    let http = credentials.tls(Some("ada")).http_client();
    let connect = |url| RpcClient::builder(url).http_client(http.clone()).build();
    let nodes: Vec<_> = machines.urls().into_iter().map(connect).collect();
    stalls_cause_no_election(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: nodes stall for seconds"]
async fn a_command_overtakes_a_flood_of_slow_queries() {
    const QUERIES: usize = 20;
    let mut machines = machines().await;
    machines.start_all(&[]).await;
    let nodes: Vec<_> = machines.urls().into_iter().map(|url| RpcClient::new(url, 0)).collect();
    until(PATIENCE, "a cluster that serves", async || printer(&nodes[0]).jam(0).await.ok()).await;
    let (at, _) = leader(&nodes).await;

    // Each has a client of its own, so that they share no request.
    let inspect = |url| tokio::spawn(async move { printer(&RpcClient::new(url, 0)).inspect(1).await });
    let mut flood: FuturesUnordered<_> = (0..QUERIES).map(|_| inspect(machines.urls()[at].clone())).collect();
    flood.next().await.unwrap().unwrap().unwrap();
    printer(&nodes[at]).jam(0).await.unwrap();
    let waiting = flood.iter().filter(|query| !query.is_finished()).count();
    assert!(waiting >= QUERIES / 2, "only {waiting} queries were still waiting");

    while let Some(answer) = flood.next().await {
        answer.unwrap().unwrap();
    }
}
