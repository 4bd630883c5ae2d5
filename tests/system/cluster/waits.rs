//! Commands wait for a busy leader, wherever they arrive.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use traitwire::{CallOptions, RpcClient};
use traitwire_raft::rsm::NodeConfig;

use crate::common::machines::{LONG_ELECTION_TIMEOUT, Machines, Program};
use crate::common::process::example;
use crate::common::wait::{PATIENCE, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_takes_seconds_ends_no_call_as_unknown() {
    // Of four nodes, the leader and one follower are not a quorum.
    let mut machines = Machines::with_program(4, Program::Store(example("counter"))).await;
    machines.start_all(&["--election-timeout", "8s"]).await;
    machines.settled().await;
    let leader = machines.leader().await;
    let [follower, stopped @ ..] = [0, 1, 2].map(|offset| (leader + offset) % 4 + 1);
    let http = crate::common::http_client();
    let add = async |id: u64, timeout_ms: Option<u64>| {
        let request = http.post(machines.url(id) + "/counter.add").json(&json!({ "name": "a", "by": 1 }));
        let request = timeout_ms.into_iter().fold(request, |it, ms| it.header("connect-timeout-ms", ms));
        request.send().await.unwrap().json::<Value>().await.unwrap()
    };
    // The follower opens its session.
    assert_eq!(add(follower, Some(30_000)).await, 1);
    for id in stopped {
        machines.process(id).signal("STOP").await;
    }
    let calls = [(leader, None), (leader, Some(30_000)), (follower, None), (follower, Some(30_000))];
    let resume = async {
        tokio::time::sleep(Duration::from_secs(6)).await;
        for id in stopped {
            machines.process(id).signal("CONT").await;
        }
    };
    let (replies, ()) = tokio::join!(join_all(calls.map(|(id, timeout_ms)| add(id, timeout_ms))), resume);
    let mut counts: Vec<_> = replies.iter().map(Value::as_u64).collect();
    counts.sort_unstable();
    assert_eq!(counts, [2, 3, 4, 5].map(Some), "{replies:?}");
}

#[traitwire::service(prefix = "tickets", replicated)]
trait Tickets {
    /// Returns the next number, and a text of this length.
    fn draw(&mut self, length: usize) -> (u64, String);
}

impl Tickets for u64 {
    fn draw(&mut self, length: usize) -> (u64, String) {
        *self += 1;
        (*self, "x".repeat(length))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replies_that_overfill_a_session_all_arrive_and_their_commands_run_once() {
    const CALLERS: u64 = 80;
    let folder = tempfile::tempdir().unwrap();
    let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listeners = [(1, bind().await), (2, bind().await)];
    let urls = listeners.each_ref().map(|(_, listener)| format!("http://{}", listener.local_addr().unwrap()));
    let nodes = listeners.map(|(id, listener)| {
        let config = NodeConfig::new("tickets", id, folder.path().join(id.to_string())).bootstrap();
        let config = config.election_timeout(3 * LONG_ELECTION_TIMEOUT).peer(1, &urls[0]).peer(2, &urls[1]);
        let node = TicketsReplica::open(&config, 0_u64).unwrap();
        tokio::spawn(node.serve(listener, std::future::pending()));
        node
    });
    let client = TicketsStub::cluster(urls).with(CallOptions::new().timeout(4 * PATIENCE));
    let mut drawn = client.draw(0).await.unwrap().0;
    let is_follower = |node: &&TicketsReplica<u64>| !node.node().rsm().raft().get_state().1;
    let follower = until(PATIENCE, "a follower", async || nodes.iter().find(is_follower)).await;
    let forwarding = TicketsStub::new(RpcClient::in_process(follower.services()));
    for stub in [client, forwarding.with(CallOptions::new().timeout(4 * PATIENCE))] {
        let replies = join_all((0..CALLERS).map(|_| stub.draw(1_000_000))).await;
        let mut numbers: Vec<_> = replies.into_iter().map(|reply| reply.unwrap().0).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(drawn + 1..=drawn + CALLERS));
        drawn += CALLERS;
    }
}
