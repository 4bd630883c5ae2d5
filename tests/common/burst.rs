//! Plain HTTP calls with a connection each, alone or thousands at once, and the small nodes that must outlive them.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::machines::{Machines, Program};
use super::process::new_command;
use super::wait::{promised, until, within};

/// How long a development build may take to work through a burst, or to replay it.
pub(crate) const BURST_PATIENCE: Duration = Duration::from_secs(120);

/// The memory of a small node.
pub(crate) const MEMORY_BYTES: u64 = 256 << 20;

/// This many megabytes do not fit in that memory.
pub(crate) const TOO_MANY_MEGABYTES: u64 = 330;

/// A small node accepts a few more connections than this.
pub(crate) const CONNECTIONS_MAX: u64 = 1_000;

/// How much is kept of a response. The rest is discarded as it arrives.
const KEPT_BYTES: u64 = 4 << 10;

/// How long a late reader leaves its reply unread.
const LATE_READ_DELAY: Duration = Duration::from_secs(8);

/// A cluster with default options and [`MEMORY_BYTES`] for each node.
pub(crate) async fn small_cluster(count: u64, binary: PathBuf) -> Machines {
    let mut machines = Machines::with_program(count, Program::Small(binary, MEMORY_BYTES)).await;
    machines.start_all(&[]).await;
    machines.settled().await;
    // The bounds in the log, and tables on disk, begin with a raised version.
    for id in machines.ids() {
        until(BURST_PATIENCE, "the newest versions", async || {
            let reply = Call::new(&machines, id, "rsm.versions", json!({})).json().await;
            reply["versions"].as_array()?.iter().all(|it| it["version"] == it["newest"]).then_some(())
        })
        .await;
    }
    machines
}

pub(crate) fn assert_all_run(machines: &mut Machines) {
    for (id, node) in &mut machines.running {
        promised!(node.is_running(), "node {id} has exited");
    }
}

/// Waits until each node has applied what the leader has in its log by now.
pub(crate) async fn catch_up(machines: &mut Machines) {
    let leader = until(BURST_PATIENCE, "a leader", async || {
        let statuses = join_all(machines.ids().into_iter().map(|id| machines.status(id))).await;
        statuses.into_iter().flatten().find(|it| it.leader == Some(it.id))
    });
    let index = leader.await.last_log_index;
    for id in machines.ids() {
        until(BURST_PATIENCE, format!("node {id} to apply entry {index}"), async || {
            // A process that has exited has no memory.
            promised!(machines.process(id).resident_bytes().is_some(), "node {id} has exited");
            machines.status(id).await.filter(|it| it.applied_index >= index)
        })
        .await;
    }
    assert_all_run(machines);
}

/// Kills all nodes, none of which may have exited, and starts them again.
pub(crate) async fn restart_all(machines: &mut Machines) {
    assert_all_run(machines);
    machines.kill_all().await;
    machines.start_all(&[]).await;
    catch_up(machines).await;
}

/// Has this program take two backups at once. A small node serves only one, so the other comes from another node.
pub(crate) async fn take_two_backups(program: PathBuf, urls: Vec<String>) {
    let folder = tempfile::tempdir().unwrap();
    let backup = async |name| {
        let mut command = new_command(&program);
        command.args(["backup", "--endpoints", &urls.join(","), "--out"]).arg(folder.path().join(name));
        let output = within(BURST_PATIENCE, "a backup", command.output()).await.unwrap();
        promised!(output.status.success(), "a backup fails: {output:?}");
    };
    tokio::join!(backup("first"), backup("second"));
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    /// With the beginning of the reply.
    Done(String),
    /// Not executed, with the error's message.
    Refused(String),
    Unknown(String),
}

impl Outcome {
    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Self::Done(_))
    }
}

pub(crate) struct Call {
    url: String,
    method: &'static str,
    body: String,
    key: Option<String>,
    reads_late: bool,
}

impl Call {
    pub(crate) fn new(machines: &Machines, node: u64, method: &'static str, arguments: Value) -> Self {
        Self { url: machines.url(node), method, body: arguments.to_string(), key: None, reads_late: false }
    }

    /// Leaves the reply in the node's memory for a while. The node may drop it, so the outcome may be unknown.
    pub(crate) fn reading_late(self) -> Self {
        Self { reads_late: true, ..self }
    }

    pub(crate) fn with_key(self, key: impl ToString) -> Self {
        Self { key: Some(key.to_string()), ..self }
    }

    /// Repeats the call until it succeeds. Without a key, only a refusal is repeated.
    pub(crate) async fn insist(&self) -> String {
        let end = tokio::time::Instant::now() + BURST_PATIENCE / 2;
        loop {
            let outcome = self.send(self.connect().await).await;
            if let Outcome::Done(reply) = outcome {
                return reply;
            }
            let may_repeat = self.key.is_some() || matches!(outcome, Outcome::Refused(_));
            promised!(may_repeat && tokio::time::Instant::now() < end, "`{}` fails: {outcome:?}", self.method);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Repeats a query until it succeeds, and returns its whole reply.
    pub(crate) async fn json(&self) -> Value {
        let client = super::http_client();
        until(BURST_PATIENCE, format!("a reply to `{}`", self.method), async || {
            let request = client.post(format!("{}/{}", self.url, self.method)).body(self.body.clone());
            request.send().await.ok()?.error_for_status().ok()?.json().await.ok()
        })
        .await
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        TcpStream::connect(self.url.trim_start_matches("http://")).await
    }

    async fn send(&self, socket: io::Result<TcpStream>) -> Outcome {
        let exchange = within(2 * BURST_PATIENCE, self.method, async { self.exchange(socket?).await });
        exchange.await.unwrap_or_else(|error| Outcome::Unknown(error.to_string()))
    }

    async fn exchange(&self, mut socket: TcpStream) -> io::Result<Outcome> {
        let key = self.key.as_ref().map_or(String::new(), |key| format!("idempotency-key: {key}\r\n"));
        let request = format!(
            "POST /{} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\nconnect-timeout-ms: {}\r\n\
             {key}content-length: {}\r\n\r\n{}",
            self.method,
            BURST_PATIENCE.as_millis(),
            self.body.len(),
            self.body
        );
        socket.write_all(request.as_bytes()).await?;
        if self.reads_late {
            tokio::time::sleep(LATE_READ_DELAY).await;
        }
        let mut kept = String::new();
        (&mut socket).take(KEPT_BYTES).read_to_string(&mut kept).await?;
        let discarded = tokio::io::copy(&mut socket, &mut tokio::io::sink()).await?;
        let (head, body) = kept.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<u64>().ok());
        if length.is_some_and(|length| length != body.len() as u64 + discarded) {
            return Ok(Outcome::Unknown("the reply is cut off".to_owned()));
        }
        if head.starts_with("HTTP/1.1 200") {
            return Ok(Outcome::Done(body.to_owned()));
        }
        let error: Value = serde_json::from_str(body).unwrap_or_default();
        Ok(if error["details"][0]["executed"] == "no" {
            Outcome::Refused(error["message"].to_string())
        } else {
            Outcome::Unknown(body.to_owned())
        })
    }
}

/// Opens all connections first, so that the calls arrive before the first of them is applied.
pub(crate) async fn burst(calls: Vec<Call>) -> Vec<Outcome> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let mut sockets = Vec::new();
    for call in &calls {
        sockets.push(call.connect().await);
    }
    let tasks = calls.into_iter().zip(sockets).map(|(call, it)| tokio::spawn(async move { call.send(it).await }));
    join_all(tasks).await.into_iter().map(Result::unwrap).collect()
}

/// Asserts that each call has succeeded or was not executed, and that the nodes have not simply refused all.
pub(crate) fn assert_known(outcomes: &[Outcome], done_min: usize) {
    let mut counts = BTreeMap::<String, usize>::new();
    for outcome in outcomes.iter().filter(|it| !it.is_done()) {
        // Messages that differ only in their numbers count as one.
        *counts.entry(format!("{outcome:?}").replace(|it: char| it.is_ascii_digit(), "")).or_default() += 1;
    }
    let done = outcomes.iter().filter(|it| it.is_done()).count();
    println!("{done} of {} calls have succeeded; the others: {counts:#?}", outcomes.len());
    let unknown = outcomes.iter().find(|it| matches!(it, Outcome::Unknown(_)));
    promised!(unknown.is_none(), "a call has neither succeeded nor been refused: {unknown:?}");
    promised!(done >= done_min, "only {done} calls have succeeded");
}

/// Stores a value of 1 MB at `doc`.
pub(crate) async fn put_document(machines: &Machines) {
    let put = json!({ "key": "doc", "value": "v".repeat(1_000_000), "version": 0 });
    Call::new(machines, machines.leader().await, "put", put).insist().await;
}

/// Adds more jobs of 1 MB to a lone node than fit in its memory, and then takes them all at once.
pub(crate) async fn take_large_jobs(machines: &Machines) -> Vec<Outcome> {
    let add = Call::new(machines, 1, "jobs.add", json!({ "task": "v".repeat(1_000_000) }));
    for _ in 0..TOO_MANY_MEGABYTES {
        add.insist().await;
    }
    let take = |_| Call::new(machines, 1, "jobs.take", json!({ "seconds": 86_400 }));
    burst((0..TOO_MANY_MEGABYTES).map(take).collect()).await
}

/// Checks that all those jobs exist, and that each worker that was given one can finish it.
pub(crate) async fn finish_large_jobs(machines: &Machines, takes: &[Outcome]) {
    assert_eq!(Call::new(machines, 1, "jobs.open", json!({})).json().await, TOO_MANY_MEGABYTES);
    for take in takes {
        let Outcome::Done(job) = take else { continue };
        let number = job.strip_prefix(r#"{"number":"#).and_then(|rest| rest.split(',').next()?.parse::<u64>().ok());
        let finish = json!({ "number": number.expect("each take finds a job"), "attempt": 1, "result": "" });
        Call::new(machines, 1, "jobs.finish", finish).insist().await;
    }
    Call::new(machines, 1, "jobs.add", json!({ "task": "small" })).insist().await;
}
