//! Machines with a node each, which a test operates as an operator would: it chooses the binary and the arguments, the
//! ports stay the same, and it can wipe the data directories. Every test of a cluster on sockets starts its nodes here.
//!
//! This file starts and stops the nodes, and checks what was written to them. `command.rs` builds their command lines,
//! `disks.rs` manipulates their disks, and `status.rs` waits for their states.

mod command;
mod disks;
mod status;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output};
use std::time::Duration;

use tempfile::TempDir;
use tokio::process::Child;
use tokio::task::JoinSet;
use traitwire::{Code, Executed, Retry, RpcClient, RpcError};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::KvStub;

pub(crate) use self::command::Program;
pub(crate) use self::status::required_status;
use super::permit::Permit;
use super::process::{Process, ServerProcess, example, free_ports, traitwire};
use super::wait::{promised, within};

/// How long anything may take before a test fails instead of hanging.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The size of a disk that a test fills. It is kept in memory, and takes only seconds to fill.
pub(crate) const SMALL_DISK_BYTES: usize = 64 << 20;

/// How often a test polls a node while it waits for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The election timeout of nodes whose test is not about elections. It is long enough that a leader keeps its role
/// while it waits for a CPU.
pub(crate) const LONG_ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// An example, or the binary that `TRAITWIRE_NAME_BIN` names.
pub(crate) fn binary(name: &str) -> PathBuf {
    let variable = format!("TRAITWIRE_{}_BIN", name.to_uppercase());
    match std::env::var_os(variable) {
        Some(path) => PathBuf::from(path),
        None => example(name),
    }
}

/// Machines 1 to n, and the writes that were acknowledged.
pub(crate) struct Machines {
    ports: BTreeMap<u64, u16>,
    /// Contains the data directory of each machine.
    directory: TempDir,
    pub(crate) running: BTreeMap<u64, ServerProcess>,
    /// The keys and values that [`Machines::write`] has written.
    acknowledged: BTreeMap<String, String>,
    /// `http` or `https`.
    scheme: &'static str,
    /// What the nodes run from their next start on.
    pub(crate) program: Program,
    /// The URLs by which nodes reach each other, by the ids of the sender and the receiver. Nodes without an
    /// entry connect directly.
    routes: BTreeMap<(u64, u64), String>,
    /// The processes that keep small disks mounted.
    mounts: Vec<Child>,
    /// The election timeout of nodes whose arguments name none; `None` for the default of the binary.
    election_timeout: Option<Duration>,
    /// Fields are dropped in order, so the processes are gone before another test gets the permit.
    _permit: Permit,
}

/// Copies the files of a data directory to another one, whose earlier files are removed.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).unwrap();
    }
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let copy = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &copy);
        } else {
            std::fs::copy(entry.path(), copy).unwrap();
        }
    }
}

impl Machines {
    /// Machines for the store.
    pub(crate) async fn new(count: u64) -> Self {
        Self::with_program(count, Program::Store(traitwire())).await
    }

    /// Machines for this program, as soon as few enough nodes of other tests run.
    pub(crate) async fn with_program(count: u64, program: Program) -> Self {
        let permit = Permit::for_nodes(count).await;
        let directory = tempfile::tempdir().unwrap();
        let first_port = free_ports(u16::try_from(count).unwrap());
        Self {
            ports: (1..=count).zip(first_port..).collect(),
            directory,
            running: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            scheme: "http",
            program,
            routes: BTreeMap::new(),
            mounts: Vec::new(),
            election_timeout: Some(LONG_ELECTION_TIMEOUT),
            _permit: permit,
        }
    }

    /// Leaves the nodes their default election timeout, for tests that wait for elections or time them.
    pub(crate) fn with_default_election_timeout(self) -> Self {
        Self { election_timeout: None, ..self }
    }

    /// Puts a link from each machine to each other one. `start` makes one that leads to a URL, and `url` says where it
    /// listens. Returns the links by the ids of the sender and the receiver.
    pub(crate) async fn link<L>(
        &mut self,
        start: impl AsyncFn(&str) -> L,
        url: fn(&L) -> &str,
    ) -> BTreeMap<(u64, u64), L> {
        let mut links = BTreeMap::new();
        for from in self.ids() {
            // A node advertises a port such as 1 as its own. Nothing listens there, so a client that learns this URL
            // cannot bypass the networks of the test.
            self.routes.insert((from, from), format!("http://127.0.0.1:{from}"));
            for to in self.ids().into_iter().filter(|to| *to != from) {
                let link = start(&self.url(to)).await;
                self.routes.insert((from, to), url(&link).to_owned());
                links.insert((from, to), link);
            }
        }
        links
    }

    /// Machines whose nodes are started with certificates.
    pub(crate) async fn secured(count: u64) -> Self {
        Self::new(count).await.with_certificates()
    }

    pub(crate) fn with_certificates(self) -> Self {
        Self { scheme: "https", ..self }
    }

    /// Starts these nodes at the same time, each as one of a cluster of all machines, and with the arguments that
    /// `more` gives for its id.
    pub(crate) async fn start_together(&mut self, ids: &[u64], more: impl Fn(u64) -> Vec<OsString>) {
        let mut starting = JoinSet::new();
        for id in ids.iter().copied() {
            let command_line = self.command_line(id, [self.membership(id), more(id)].concat());
            starting.spawn(async move { (id, command_line.start().await) });
        }
        self.running.extend(starting.join_all().await);
    }

    /// Starts all nodes at the same time, with the same arguments.
    pub(crate) async fn start_all(&mut self, more: &[&str]) {
        self.start_together(&self.ids(), |_| os_strings(more)).await;
    }

    /// Machines whose nodes were all started with each other's URLs and have bootstrapped a cluster.
    pub(crate) async fn bootstrapped(count: u64) -> Self {
        let mut machines = Self::new(count).await;
        machines.start_cluster(count).await;
        machines
    }

    /// Starts the first machines as a cluster; the others are left for later.
    pub(crate) async fn start_cluster(&mut self, count: u64) {
        let peers = self.peers(1..=count);
        for id in 1..=count {
            self.start_with_peers(id, &peers, &[]).await;
        }
        self.leader().await;
        self.wait_for_bootstrap().await;
    }

    /// Waits until each node that runs knows that the first membership is committed. Until then, only the node that
    /// has bootstrapped the cluster can be elected, so a test must not take it away.
    pub(crate) async fn wait_for_bootstrap(&self) {
        for id in self.ids_running() {
            self.status_when(id, "one that has applied an entry", |status| status.applied_index > 0).await;
        }
    }

    /// The machines whose nodes run.
    pub(crate) fn ids_running(&self) -> Vec<u64> {
        self.running.keys().copied().collect()
    }

    /// Kills a node and starts it again as it was started before.
    pub(crate) async fn crash_and_restart(&mut self, id: u64) {
        self.running.get_mut(&id).expect("the node must be running").restart().await;
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.ports.keys().copied().collect()
    }

    pub(crate) fn url(&self, id: u64) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.ports[&id])
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        self.ids().into_iter().map(|id| self.url(id)).collect()
    }

    /// The data directory of a machine.
    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    /// A list for `--peers`, such as `1=URL,2=URL`.
    pub(crate) fn peers(&self, ids: impl IntoIterator<Item = u64>) -> String {
        let peers: Vec<_> = ids.into_iter().map(|id| format!("{id}={}", self.url(id))).collect();
        peers.join(",")
    }

    /// Starts the node of a machine with these arguments beside those that say where it listens and where its data is.
    pub(crate) async fn start(&mut self, id: u64, more: &[&str]) {
        let node = self.command_line(id, os_strings(more)).start().await;
        self.running.insert(id, node);
    }

    pub(crate) async fn start_with_peers(&mut self, id: u64, peers: &str, more: &[&str]) {
        let id_text = id.to_string();
        let mut arguments = vec!["--id", id_text.as_str(), "--peers", peers];
        arguments.extend_from_slice(more);
        self.start(id, &arguments).await;
    }

    /// Starts a node that must refuse to run, and returns its exit code and its error message.
    pub(crate) async fn fails_to_start(&self, id: u64, more: &[&str]) -> (i32, String) {
        let mut command = self.command_line(id, os_strings(more)).into_command();
        command.kill_on_drop(true);
        let output = within(PATIENCE, "a start to be refused", command.output()).await;
        let Output { status, stderr, .. } = output.unwrap();
        let error = String::from_utf8(stderr).unwrap();
        let code = status.code().unwrap_or_else(|| panic!("the node has ended with {status}:\n{error}"));
        (code, error)
    }

    /// Starts all nodes, and returns how the first one exits, whether it has listened or not. The others are killed.
    pub(crate) async fn run_until_one_exits(&self) -> ExitStatus {
        let mut nodes = Vec::new();
        for id in self.ids() {
            let mut command = self.command_line(id, self.membership(id)).into_command();
            nodes.push(Process::start(&mut command).unwrap());
        }
        loop {
            for node in &mut nodes {
                if !node.is_running() {
                    return node.exited().await;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn kill(&mut self, id: u64) {
        self.running.remove(&id).expect("the node must be running").kill().await;
    }

    pub(crate) async fn kill_all(&mut self) {
        for id in self.ids_running() {
            self.kill(id).await;
        }
    }

    /// Adds a machine with a copy of this one's data directory, and returns its id. The node must not be running.
    pub(crate) fn copy(&mut self, id: u64) -> u64 {
        let copy = 1 + self.ports.keys().max().expect("there are machines");
        self.ports.insert(copy, free_ports(1));
        copy_directory(&self.data(id), &self.data(copy));
        copy
    }

    /// Gives a machine another address. Its node must not be running.
    pub(crate) fn move_elsewhere(&mut self, id: u64) {
        assert!(!self.running.contains_key(&id), "node {id} must be stopped before it moves");
        self.ports.insert(id, free_ports(1));
    }

    /// Waits until the node of a machine has exited by itself, and returns its exit code and what it has logged.
    pub(crate) async fn exited(&mut self, id: u64) -> (Option<i32>, String) {
        let mut process = self.running.remove(&id).expect("the node must be running");
        let code = process.exited().await;
        (code, process.lines().join("\n"))
    }

    pub(crate) fn process(&self, id: u64) -> &ServerProcess {
        &self.running[&id]
    }

    /// A client of the store that knows these machines.
    pub(crate) fn client(&self, ids: impl IntoIterator<Item = u64>) -> ClusterKvClient {
        ClusterKvClient::new(ids.into_iter().map(|id| self.url(id)), 1)
    }

    /// Writes some keys, which [`Machines::check`] expects from now on.
    pub(crate) async fn write(&mut self, ids: &[u64], name: &str) {
        let client = self.client(ids.iter().copied());
        for number in 0..5 {
            let key = format!("{name}-{number}");
            let value = format!("{name} {number}");
            client.try_put(&key, &value, 0, PATIENCE).await.expect("a quorum can be reached");
            self.acknowledged.insert(key, value);
        }
    }

    /// Asserts that all acknowledged writes are there.
    pub(crate) async fn check(&self, ids: &[u64]) {
        let client = self.client(ids.iter().copied());
        for (key, value) in &self.acknowledged {
            let found = client.try_get(key, PATIENCE).await;
            let is_kept = found.as_ref().is_ok_and(|(found_value, _version)| found_value == value);
            promised!(is_kept, "`{key}` was acknowledged with {value:?}, but a get returns {found:?}");
        }
    }

    /// Sends a put to a node that must refuse it without an effect, and returns the error.
    pub(crate) async fn refused(&self, id: u64) -> RpcError {
        // By default, a client would repeat a call that was not executed.
        let client = RpcClient::builder(self.url(id)).retry(Retry::only_declared()).build();
        let stub = KvStub::new(client);
        let put = stub.put("refused", "x", 0, None, None);
        let error = within(PATIENCE, "a put to be refused", put).await.expect_err("the put must be refused");
        assert_eq!(error.code(), Code::Unavailable, "node {id} must be unavailable: {error}");
        assert_eq!(error.executed(), Executed::No, "node {id} must say that the put had no effect: {error}");
        error
    }
}

fn os_strings(arguments: &[&str]) -> Vec<OsString> {
    arguments.iter().map(OsString::from).collect()
}
