//! A follower whose new connections to the leader take longer to open than a call may wait.

use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use traitwire::{Retry, RpcClient};
use traitwire_kv::services::kv::KvStub;

use crate::common::machines::{Machines, PATIENCE};
use crate::common::wait::until;

/// Forwards connections after a delay. Each new delay closes those that are open.
struct SlowDoor {
    url: String,
    delay: watch::Sender<Duration>,
}

impl SlowDoor {
    async fn start(target: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let target = target.trim_start_matches("http://").to_owned();
        let (delay, mut delays) = watch::channel(Duration::ZERO);
        tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    Ok((client, _)) = listener.accept() => {
                        connections.spawn(forward(client, target.clone(), *delays.borrow()));
                    }
                    changed = delays.changed() => match changed {
                        Ok(()) => connections.abort_all(),
                        Err(_) => return,
                    },
                }
            }
        });
        Self { url, delay }
    }

    fn url(&self) -> &str {
        &self.url
    }
}

async fn forward(mut client: TcpStream, target: String, delay: Duration) -> std::io::Result<(u64, u64)> {
    tokio::time::sleep(delay).await;
    tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(target).await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long waits"]
async fn a_follower_is_not_ready_until_it_has_a_connection_and_opens_one_without_a_caller() {
    let mut machines = Machines::new(3).await;
    let doors = machines.link(SlowDoor::start, SlowDoor::url).await;
    machines.start_all(&[]).await;
    machines.settled().await;
    let leader = machines.leader().await;
    let follower = leader % 3 + 1;
    let door = &doors[&(follower, leader)];

    door.delay.send_replace(Duration::from_secs(3_600));
    let is_not_ready = async || machines.readiness(follower).await.1.contains("does not answer").then_some(());
    until(PATIENCE, "the follower to be not ready", is_not_ready).await;

    door.delay.send_replace(Duration::from_millis(3_500));
    until(PATIENCE, "readiness", async || (machines.readiness(follower).await.0 == 200).then_some(())).await;
    let kv = KvStub::new(RpcClient::builder(machines.url(follower)).retry(Retry::only_declared()).build());
    until(PATIENCE, "a forwarded put", async || kv.put("key", "value", 0, None, None).await.ok()).await;
}
