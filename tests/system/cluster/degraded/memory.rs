//! With default options, a node refuses growth before it runs out of memory, whatever fills it.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::common::http_client;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::{example, new_command, traitwire};
use crate::common::wait::{until, within};

#[derive(Clone, Copy, Debug)]
enum Filling {
    TinyKeys,
    LongKeys,
    LeasedKeys,
    Owners,
}

/// The results of those calls that succeed.
async fn calls(url: &str, method: &str, arguments: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let call = |(id, params)| json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params });
    let batch: Vec<_> = arguments.into_iter().enumerate().map(call).collect();
    let replies: Vec<Value> = http_client().post(url).json(&batch).send().await.unwrap().json().await.unwrap();
    replies.iter().filter_map(|reply| reply.get("result").cloned()).collect()
}

/// Returns whether the store has taken something.
async fn add(url: &str, filling: Filling, round: u64) -> bool {
    let text = |number, bytes: usize| format!("{:k<bytes$}", format!("{round}.{number}"));
    let grant = |number| json!({ "ttl_ms": 86_400_000, "owner": text(number, 1_000) });
    let (bytes, lease) = match filling {
        Filling::Owners => return !calls(url, "lease.grant", (0..100).map(grant)).await.is_empty(),
        Filling::TinyKeys => (0, None),
        Filling::LongKeys => (1_000, None),
        Filling::LeasedKeys => (1_000, calls(url, "lease.grant", [grant(0)]).await.pop().map(|it| it["lease"].clone())),
    };
    let puts = (0..128).map(|number| json!({ "put": { "key": text(number, bytes), "value": "", "lease": lease } }));
    !calls(url, "txn", [json!({ "then": puts.collect::<Vec<_>>() })]).await.is_empty()
}

/// Adds until several measurements in a row have found no room.
async fn fill(add: impl AsyncFn(u64) -> bool) {
    let mut round = 0;
    let mut refusals = 0;
    while refusals < 4 {
        round += 1;
        refusals = if add(round).await { 0 } else { refusals + 1 };
        tokio::time::sleep(refusals * std::time::Duration::from_millis(300)).await;
    }
    assert!(round > 20, "only {round} rounds");
}

/// As many watches as the node accepts.
async fn watchers(url: &str) -> Vec<TcpStream> {
    let mut open = Vec::new();
    while let Ok(mut socket) = TcpStream::connect(url.trim_start_matches("http://")).await {
        let mut status = [0; 12];
        socket.write_all(b"POST /watch HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 2\r\n\r\n{}").await.unwrap();
        if socket.read_exact(&mut status).await.is_err() || !status.ends_with(b"200") {
            break;
        }
        open.push(socket);
    }
    assert!(open.len() > 100, "only {} watches", open.len());
    open
}

/// A node under a limit of 256 MiB, or of `TRAITWIRE_TEST_MEMORY_MIB`.
async fn start(program: std::path::PathBuf) -> Machines {
    let mib = std::env::var("TRAITWIRE_TEST_MEMORY_MIB").map_or(256, |mib| mib.parse().unwrap());
    let mut machines = Machines::with_program(1, Program::Small(program, mib << 20)).await;
    machines.start(1, &[]).await;
    machines.leader().await;
    machines
}

/// Takes a backup, kills the node, and returns the reply to a call after its restart.
async fn outlive(mut machines: Machines, method: &str, arguments: Value) -> Value {
    let url = machines.url(1);
    let mut backup = new_command(traitwire());
    backup.args(["backup", "--endpoints", &url, "--out"]).arg(machines.data(1).with_extension("backup"));
    let output = within(10 * PATIENCE, "a backup", backup.output()).await.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(machines.running.values_mut().all(|node| node.is_running()));
    machines.crash_and_restart(1).await;
    until(10 * PATIENCE, method, async || calls(&url, method, [arguments.clone()]).await.pop()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: fills the memory"]
async fn a_full_store_outlives_watchers_a_backup_and_a_crash() {
    for filling in [Filling::LongKeys, Filling::LeasedKeys, Filling::Owners, Filling::TinyKeys] {
        println!("{filling:?}");
        let mut machines = start(traitwire()).await;
        machines.write(&[1], "first").await;
        let url = machines.url(1);
        fill(async |round| add(&url, filling, round).await).await;
        let _watchers = watchers(&url).await;
        let deleted = outlive(machines, "txn", json!({ "then": [{ "delete": { "key": "first-0" } }] })).await;
        assert_eq!(deleted["succeeded"], true, "{deleted}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: fills the memory"]
async fn a_full_state_that_serde_saves_outlives_a_backup_and_a_crash() {
    for (count, bytes) in [(1_000, 180), (200, 5)] {
        let machines = start(example("counter")).await;
        let add = |round, number| json!({ "name": format!("{round}.{number}") + &"x".repeat(bytes), "by": 7 });
        let url = machines.url(1);
        fill(async |round| !calls(&url, "counter.add", (0..count).map(|it| add(round, it))).await.is_empty()).await;
        assert_eq!(outlive(machines, "counter.value", json!({ "name": add(9, 0)["name"] })).await, 7);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: reads for ten seconds"]
async fn slow_readers_outlast_callers_that_never_read() {
    let machines = Machines::bootstrapped(1).await;
    for (key, bytes) in [("small", 600_000), ("large", 2_900_000)] {
        machines.client([1]).try_put(key, &"v".repeat(bytes), 0, PATIENCE).await.unwrap();
    }
    let address = machines.url(1).trim_start_matches("http://").parse().unwrap();
    let ask = async |key: &str| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(32 << 10).unwrap();
        let mut socket = socket.connect(address).await.unwrap();
        let head = "POST /get HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 15\r\n\r\n";
        socket.write_all(format!("{head}{}", json!({ "key": key })).as_bytes()).await.unwrap();
        socket
    };
    let mut readers = tokio::task::JoinSet::new();
    for _ in 0..40 {
        let mut socket = ask("small").await;
        socket.read_u8().await.unwrap();
        readers.spawn(async move {
            for _ in 0..100 {
                socket.read_exact(&mut [0; 6_000]).await.unwrap();
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        });
    }
    let _never_read = futures_util::future::join_all((0..130).map(|_| ask("large"))).await;
    within(PATIENCE, "the slow readers", readers.join_all()).await;
}
