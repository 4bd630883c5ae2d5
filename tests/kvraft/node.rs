//! A single node, as its operator and its clients see it.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use traitwire::{CallOptions, Code, Executed, KvClient, RpcClient, RpcError};
use traitwire_kv::call::CallError;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{KvStub, PutReply};
use traitwire_raft::services::rsm::{ReplyErr, Rsm, RsmStub, SubmitArgs, Ticket};

use crate::common::exit;
use crate::common::kv_cluster::{Cluster, ELECTION_TIMEOUT};
use crate::common::network::NetworkConfig;
use crate::common::process::{ServerProcess, new_command};
use crate::common::wait::{PATIENCE, soon, within};

/// How long a node may take to end after a SIGTERM. One that waits for idle connections takes ten seconds.
const END_TIME_MAX: Duration = Duration::from_secs(9);
/// How often a test checks whether what it waits for has happened.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A stub of one node for tests of what it answers, and not of how soon.
fn patient_stub(cluster: &Cluster, id: u64) -> KvStub {
    KvStub::new(cluster.line(id)).with(CallOptions::new().timeout(PATIENCE))
}

/// Every node answers. Those that do not lead pass calls on.
#[tokio::test]
async fn every_node_answers() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    cluster.leader().await;
    for (version, id) in cluster.ids().into_iter().enumerate() {
        let stub = patient_stub(&cluster, id);
        let reply = soon(stub.put("k", "v", version as u64, None, None)).await.unwrap();
        assert_eq!((reply.version, reply.err), (version as u64 + 1, None), "node {id}");
        assert_eq!(soon(stub.get("k")).await.unwrap().version, version as u64 + 1);
    }
}

/// A node that has given a large answer gives the next one from its own state, and still knows every put that was
/// acknowledged before.
#[tokio::test]
async fn large_answers_of_every_node_are_current() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let client = cluster.client();
    let stubs: Vec<_> = cluster.ids().into_iter().map(|id| patient_stub(&cluster, id)).collect();
    let value = |version: u64| version.to_string().repeat(400_000);
    for version in 0..10 {
        assert_eq!(soon(client.put("k", &value(version), version)).await, Ok(()));
        for stub in &stubs {
            let reply = soon(stub.get("k")).await.unwrap();
            assert!((reply.version, reply.value) == (version + 1, value(version)), "version {version}");
        }
    }
    cluster.finish().await;
}

/// It is enough for a client to know one node, which need not be the leader.
#[tokio::test]
async fn a_client_may_know_only_followers() {
    const TIME: Duration = Duration::from_secs(10);
    let mut cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let leader = cluster.leader().await;
    let url = |id| cluster.machines.running[&id].url().to_owned();
    let mut known: Vec<Vec<String>> = cluster.ids().into_iter().map(|id| vec![url(id)]).collect();
    known.push(cluster.others(leader).into_iter().map(url).collect());
    let clients: Vec<_> = known.into_iter().map(|urls| ClusterKvClient::new(urls, 1)).collect();
    for (version, client) in clients.iter().enumerate() {
        let version = version as u64;
        assert_eq!(client.try_put("k", "v", version, TIME).await, Ok(()));
        assert_eq!(client.try_get("k", TIME).await, Ok(("v".to_owned(), version + 1)));
        let stale = client.try_put("k", "stale", version, TIME).await;
        assert_eq!(stale, Err(CallError::OtherVersion { version: version + 1 }));
    }
    cluster.kill(leader).await;
    let client = clients.last().unwrap();
    let (_, version) = client.try_get("k", TIME).await.unwrap();
    assert_eq!(client.try_put("k", "after", version, TIME).await, Ok(()));
}

/// Without a majority, calls end and say whether they may have been executed: at the leader, and
/// at a node that knows of no leader.
#[tokio::test]
async fn without_a_majority_calls_end() {
    const NO_ANSWER: [Code; 2] = [Code::Unavailable, Code::DeadlineExceeded];
    let mut cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let leader = cluster.leader().await;
    for id in cluster.others(leader) {
        cluster.kill(id).await;
    }
    let url = cluster.machines.running[&leader].url().to_owned();
    let stub = KvStub::new(cluster.line(leader));
    // This put may be in the log of the node, if it has not noticed yet. Once it has answered the get, it no longer
    // leads.
    let error = soon(stub.put("k", "v", 0, None, None)).await.unwrap_err();
    assert!(NO_ANSWER.contains(&error.code()), "{error}");
    let error = soon(stub.get("k")).await.unwrap_err();
    assert!(NO_ANSWER.contains(&error.code()), "{error}");
    let patient = RpcClient::builder(&url).timeout(PATIENCE).build();
    let args = json!({ "key": "k", "value": "v", "version": 0 });
    let second = patient.try_call::<_, PutReply>("put", &args);
    let error = soon(second).await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Code::Unavailable, Executed::No), "{error}");
    // A call with a shorter deadline is answered before that.
    let http = crate::common::http_client();
    for method in ["get", "put"] {
        let request = http.post(format!("{url}/{method}")).header("Connect-Timeout-Ms", "300").body(args.to_string());
        let answer = soon(request.send()).await.unwrap();
        let error: RpcError = answer.json().await.unwrap();
        assert!(NO_ANSWER.contains(&error.code()), "{method}: {error}");
    }
}

/// The leader gets a SIGTERM. Another node takes over, the service goes on, and the process exits with code 0, even
/// with idle connections.
#[tokio::test]
async fn a_leader_hands_over_before_it_ends() {
    let mut cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let client = cluster.client();
    assert_eq!(soon(client.put("k", "v", 0)).await, Ok(()));
    let leader = cluster.leader().await;
    let address = cluster.machines.running[&leader].url().strip_prefix("http://").unwrap().to_owned();
    let _idle = tokio::net::TcpStream::connect(&address).await.unwrap();
    let mut half = tokio::net::TcpStream::connect(&address).await.unwrap();
    half.write_all(b"POST /put HTTP/1.1\r\nContent-Le").await.unwrap();

    cluster.machines.running[&leader].signal("TERM").await;
    let ended = within(END_TIME_MAX, "the leader to end", cluster.machines.running.get_mut(&leader).unwrap().exited());
    let (code, answer) = tokio::join!(ended, soon(client.put("k", "w", 1)));
    assert_eq!((code, answer), (Some(exit::SUCCESS), Ok(())));
    cluster.leader_among(&cluster.others(leader)).await;
    assert_eq!(soon(client.get("k")).await, Ok(("w".to_owned(), 2)));
    cluster.restart(leader).await;
    cluster.finish().await;
}

/// `GET /status` returns the replies of `rsm.status` and `rsm.versions`.
#[tokio::test]
async fn a_status_is_there_to_be_read() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let leader = cluster.leader().await;
    let url = format!("{}/status", cluster.machines.running[&leader].url());
    let status: Value = reqwest::get(url).await.unwrap().json().await.unwrap();
    let mut fields: Vec<_> = status.as_object().unwrap().keys().cloned().collect();
    fields.sort_unstable();
    let expected = [
        "applied_index",
        "cluster_id",
        "commands",
        "commit_index",
        "disk_free_bytes",
        "disk_room_bytes",
        "holds_version",
        "id",
        "incarnation",
        "last_log_index",
        "leader",
        "next_timer_ms",
        "pending_timers",
        "quota_bytes",
        "refuses_growth",
        "release",
        "role",
        "snapshot_index",
        "state_bytes",
        "term",
        "versions",
    ];
    assert_eq!(fields, expected);
    assert_eq!((&status["id"], &status["role"]), (&json!(leader), &json!("leader")));
}

/// Commands that no correct client sends are refused with a reason.
#[tokio::test]
async fn bad_commands_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(["--data".as_ref(), folder.path().as_os_str()]).await;
    let stub = RsmStub::new(RpcClient::new(server.url().to_owned(), 1)).with(CallOptions::new().timeout(PATIENCE));
    let raw = |json: &str| serde_json::value::RawValue::from_string(json.to_owned()).unwrap();
    let submit = |ticket, command: &str| stub.submit(SubmitArgs { ticket, command: raw(command) });
    assert!(matches!(soon(submit(None, "7")).await, Err(ReplyErr::Invalid(_))));
    assert!(matches!(
        soon(submit(None, r#"{"put":{"key":"","value":"","version":0}}"#)).await,
        Err(ReplyErr::Invalid(_))
    ));
    let nobody = Ticket { session: 99, number: 1, answered_below: 1 };
    let command = r#"{"put":{"key":"k","value":"","version":0}}"#;
    let end = Instant::now() + ELECTION_TIMEOUT;
    loop {
        match soon(submit(Some(nobody), command)).await {
            Err(ReplyErr::NoSession) => break,
            Err(ReplyErr::WrongLeader { submitted: false, .. }) if Instant::now() < end => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            other => panic!("{other:?}"),
        }
    }
    let session = soon(stub.open_session()).await.unwrap().session;
    let ticket = Some(Ticket { session, number: 1, answered_below: 1 });
    let first = soon(submit(ticket, command)).await.unwrap();
    let again = soon(submit(ticket, command)).await.unwrap();
    assert_eq!((first.reply.get(), again.reply.get()), (r#"{"put":{"version":1,"err":null}}"#, first.reply.get()));
}

/// Anything in place of valid arguments gets an error, and the node keeps running.
#[tokio::test]
async fn invalid_calls_of_the_state_machine_get_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(["--data".as_ref(), folder.path().as_os_str()]).await;
    // Without a leader, some of it is answered with "unavailable".
    let client = ClusterKvClient::new([server.url().to_owned()], 1);
    assert_eq!(soon(client.put("k", "v", 0)).await, Ok(()));
    let http = crate::common::http_client();
    let deep = format!("{{\"command\":{}{}}}", "[".repeat(10_000), "]".repeat(10_000));
    let bodies = ["{", "nonsense", "null", "7", "\"text\"", "[]", "\u{fffd}", &deep];
    let ticket = r#"{"ticket":{"session":-1,"number":1,"answered_below":1},"command":{}}"#;
    let no_arguments = ["", "{}", r#"{"command":7}"#, r#"{"question":7}"#, ticket];
    for method in ["rsm.submit", "rsm.query", "rsm.open_session", "rsm.status"] {
        let mut bodies = bodies.to_vec();
        if ["rsm.submit", "rsm.query"].contains(&method) {
            bodies.extend(no_arguments);
        }
        for body in bodies {
            let start: String = body.chars().take(60).collect();
            let request = http.post(format!("{}/{method}", server.url())).body(body.to_owned());
            let answer = soon(request.send()).await.expect("an answer");
            let status = answer.status();
            let text = answer.text().await.unwrap();
            // Methods without arguments accept any object, and null.
            let is_empty = body == deep || body == "null";
            if is_empty && status.is_success() && ["rsm.open_session", "rsm.status"].contains(&method) {
                continue;
            }
            let error: RpcError = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{method} {start}: {text}"));
            let codes = [Code::InvalidArgument, Code::FailedPrecondition];
            assert!(codes.contains(&error.code()) && status == 400, "{method} {start}: {status} {error}");
        }
    }
    assert_eq!(soon(client.put("k", "w", 1)).await, Ok(()));
}

/// A command may have three megabytes and a body four. Longer ones are refused before any part of them is in the log.
#[tokio::test]
async fn commands_that_are_too_large_are_refused() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    cluster.leader().await;
    for id in cluster.ids() {
        let stub = patient_stub(&cluster, id);
        for (bytes, code) in [(3 << 20, Code::InvalidArgument), (5 << 20, Code::ResourceExhausted)] {
            let error = soon(stub.put("k", &"v".repeat(bytes), 0, None, None)).await.unwrap_err();
            assert_eq!((error.code(), error.executed()), (code, Executed::No), "{bytes} bytes, node {id}: {error}");
        }
    }
    // The longest valid command reaches all nodes.
    let value = "v".repeat((3 << 20) - 200);
    let client = cluster.client();
    assert_eq!(soon(client.put("k", &value, 0)).await, Ok(()));
    assert_eq!(soon(client.get("k")).await, Ok((value, 1)));
    cluster.finish().await;
}

async fn serve(arguments: &[&str]) -> (Option<i32>, String) {
    let output = new_command(env!("CARGO_BIN_EXE_traitwire"))
        .args(["serve", "--listen", "127.0.0.1:0"])
        .args(arguments)
        .kill_on_drop(true)
        .output();
    let output = soon(output).await.unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

/// A folder that is in use, or belongs to another node or cluster, is refused with a message that names the folder.
#[tokio::test]
async fn a_folder_belongs_to_one_node() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let mut server = ServerProcess::start(["--data", data]).await;
    let (code, error) = serve(&["--data", data]).await;
    assert!(code == Some(exit::FAILED) && error.contains(data) && error.contains("in use"), "{code:?} {error}");
    server.kill().await;
    for (argument, other, says) in [("--id", "2", "node 1"), ("--cluster", "another", "`traitwire`")] {
        let (code, error) = serve(&["--data", data, argument, other]).await;
        assert_eq!(code, Some(exit::FAILED), "{argument} {other}: {error}");
        for part in [data, "identity.json", says] {
            assert!(error.contains(part), "{part} is not in what is said of {argument} {other}: {error}");
        }
    }
    let (code, error) = serve(&["--data", data, "--peers", "2=http://127.0.0.1:9"]).await;
    assert_eq!(code, Some(exit::USAGE), "{error}");
}

/// Clients that disconnect while their puts are under way leave nothing behind.
#[tokio::test]
#[ignore = "slow: large data"]
async fn callers_that_leave_are_forgotten() {
    const CALLERS: usize = 10_000;
    /// Connections that the nodes may have among themselves after work: to and from each of two others, one for each
    /// exchange that a client lets wait (3), and one for an exchange whose answer is on its way.
    const LINKS_MAX: usize = 2 * 2 * 4;
    /// A node under load has more of them, up to its calls under way, until they have been idle for 15 s; that is
    /// looked at every 15 s.
    const FORGET_TIMEOUT: Duration = Duration::from_secs(40);
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let leader = cluster.leader().await;
    let client = cluster.client();
    assert_eq!(soon(client.put("k", "v", 0)).await, Ok(()));
    let before = cluster.machines.running[&leader].descriptors();
    let log_before = cluster.status_of(leader).await.last_log_index;
    let address = cluster.machines.running[&leader].url().strip_prefix("http://").unwrap().to_owned();
    for round in 0..CALLERS / 50 {
        let callers = (0..50).map(|caller| put_and_leave(address.clone(), format!("{round}-{caller}")));
        callers.collect::<JoinSet<_>>().join_all().await;
    }
    let end = Instant::now() + FORGET_TIMEOUT;
    while cluster.machines.running[&leader].descriptors() > before + LINKS_MAX {
        assert!(
            Instant::now() < end,
            "{before} descriptors became {}",
            cluster.machines.running[&leader].descriptors()
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let in_log = cluster.status_of(leader).await.last_log_index - log_before;
    assert!(in_log >= CALLERS as u64 / 10, "only {in_log} have left while their puts were under way");
    assert_eq!(soon(client.put("k", "w", 1)).await, Ok(()));
    cluster.finish().await;
}

/// Sends a complete request for a put, and disconnects without reading the reply.
async fn put_and_leave(address: String, key: String) {
    let body = json!({ "key": key, "value": "v", "version": 0 }).to_string();
    let head = format!("POST /put HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n", body.len());
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
    // Some leave before the node has read the request, others while it works on it.
    tokio::time::sleep(Duration::from_micros(fastrand::u64(0..4_000))).await;
}
