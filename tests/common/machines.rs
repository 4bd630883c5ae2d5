//! Machines with a node each, which a test operates as an operator would: it chooses the program and the arguments, the
//! ports stay the same, and it can wipe the folders. Every test of a cluster on sockets starts its nodes here.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::task::JoinSet;
use traitwire::RpcClient;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::rsm::{NodeRole, Rsm, RsmStub, StatusReply};

use super::permit::Permit;
use super::process::{Process, ServerProcess, example, free_ports, new_command, traitwire};
use super::wait::{promised, until, within};

/// How long anything may take before a test fails instead of hanging.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) const SMALL_DISK_BYTES: usize = 64 << 20;

/// How long a node may take to say what it is.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a test asks for a status.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The election timeout of nodes whose test is not about elections. A node that waits for a core keeps its role.
pub(crate) const LONG_ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// An example, or the binary that `TRAITWIRE_NAME_BIN` names.
pub(crate) fn binary(name: &str) -> PathBuf {
    std::env::var_os(format!("TRAITWIRE_{}_BIN", name.to_uppercase())).map_or_else(|| example(name), PathBuf::from)
}

/// What a machine runs.
#[derive(Clone, Debug)]
pub(crate) enum Program {
    /// `traitwire serve` of the program at this path.
    Store(PathBuf),
    /// `traitwire serve`, with at most this number of open descriptors.
    LimitedStore(usize),
    /// `serve` of the program at this path, with at most this many bytes of memory.
    Small(PathBuf, u64),
    /// The example `raft_log`.
    RaftLog,
    /// An example that has the command line of a node.
    Example(&'static str),
    /// The example of a replicated service with this name.
    Service(&'static str),
}

/// Machines 1 to n, and the writes that were acknowledged.
pub(crate) struct Machines {
    ports: BTreeMap<u64, u16>,
    folder: TempDir,
    pub(crate) running: BTreeMap<u64, ServerProcess>,
    acknowledged: BTreeMap<String, String>,
    scheme: &'static str,
    /// What the nodes run from their next start on.
    pub(crate) program: Program,
    /// The URLs by which nodes reach each other, if that is not directly.
    routes: BTreeMap<(u64, u64), String>,
    /// The processes that keep small disks mounted.
    mounts: Vec<Child>,
    /// The election timeout of nodes whose arguments name none; `None` for the default of the program.
    election_timeout: Option<Duration>,
    // After the processes, which end first.
    _permit: Permit,
}

/// Copies the files of a data folder to another one, whose earlier files are removed.
pub(crate) fn copy_folder(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).unwrap();
    }
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

impl Machines {
    /// Machines for the store.
    pub(crate) async fn new(count: u64) -> Self {
        Self::with_program(count, Program::Store(traitwire())).await
    }

    /// Machines for this program, as soon as few enough nodes of other tests run.
    pub(crate) async fn with_program(count: u64, program: Program) -> Self {
        let _permit = Permit::for_nodes(count).await;
        let folder = tempfile::tempdir().unwrap();
        let first = free_ports(u16::try_from(count).unwrap());
        let ports = (1..=count).zip(first..).collect();
        let (running, acknowledged, routes, mounts) = Default::default();
        let (scheme, election_timeout) = ("http", Some(LONG_ELECTION_TIMEOUT));
        Self { ports, folder, running, acknowledged, scheme, program, routes, mounts, election_timeout, _permit }
    }

    /// Leaves the nodes their default election timeout, for tests that wait for elections or time them.
    pub(crate) fn with_default_election_timeout(self) -> Self {
        Self { election_timeout: None, ..self }
    }

    /// Gives each machine a file system of [`SMALL_DISK_BYTES`]. This needs user namespaces.
    pub(crate) async fn mount_small_disks(&mut self) {
        self.mount_disks(SMALL_DISK_BYTES).await;
    }

    /// Takes all free space of a mounted disk at once.
    pub(crate) async fn shrink_disk(&self, id: u64) {
        let keeper = self.mounts[id as usize - 1].id().unwrap().to_string();
        let script = r#"mount --options-mode ignore -o "remount,size=$(($(du -sk "$0" | cut -f1) + 64))k" "$0""#;
        let mut command = new_command("nsenter");
        command.args(["--user", "--mount", "--preserve-credentials", "--target", &keeper, "sh", "-c", script]);
        assert!(command.arg(self.data(id).with_extension("disk")).status().await.unwrap().success());
    }

    pub(crate) async fn mount_disks(&mut self, bytes: usize) {
        let script = format!(r#"mount -t tmpfs -o size={bytes} tmpfs "$0" && echo mounted && exec cat"#);
        for id in self.ids() {
            let mount = self.data(id).with_extension("disk");
            std::fs::create_dir(&mount).unwrap();
            let mut keeper = new_command("unshare");
            keeper.args(["--map-root-user", "--mount", "sh", "-c", &script]).arg(&mount);
            let mut keeper = keeper.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
            let mut lines = BufReader::new(keeper.stdout.take().unwrap()).lines();
            assert_eq!(within(PATIENCE, "a mount", lines.next_line()).await.unwrap().as_deref(), Some("mounted"));
            let inside = format!("/proc/{}/root{}", keeper.id().unwrap(), mount.display());
            std::os::unix::fs::symlink(inside, self.data(id)).unwrap();
            self.mounts.push(keeper);
        }
    }

    /// Puts a link from each machine to each other one. `start` makes one that leads to a URL, and `url` says where it
    /// listens.
    pub(crate) async fn link<L>(
        &mut self,
        start: impl AsyncFn(&str) -> L,
        url: fn(&L) -> &str,
    ) -> BTreeMap<(u64, u64), L> {
        let mut links = BTreeMap::new();
        for from in self.ids() {
            // Nothing listens there, so no client that learns this URL gets around the networks of the test.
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
            let (program, arguments) = self.command(id, [self.membership(id), more(id)].concat());
            starting.spawn(async move { (id, ServerProcess::start_program(program, arguments).await) });
        }
        self.running.extend(starting.join_all().await);
    }

    /// Starts all nodes at the same time, with the same arguments.
    pub(crate) async fn start_all(&mut self, more: &[&str]) {
        self.start_together(&self.ids(), |_| more.iter().map(Into::into).collect()).await;
    }

    /// The arguments that say which node this is, and how it reaches the others.
    fn membership(&self, id: u64) -> Vec<OsString> {
        let url = |to: u64| self.routes.get(&(id, to)).cloned().unwrap_or_else(|| self.url(to));
        let peers = self.ids().into_iter().filter(|to| *to != id || !matches!(self.program, Program::RaftLog));
        let arguments: Vec<_> = match self.program {
            Program::Service(_) => [id.to_string()].into_iter().chain(peers.map(url)).collect(),
            Program::Store(_)
            | Program::LimitedStore(_)
            | Program::Small(..)
            | Program::Example(_)
            | Program::RaftLog => {
                let peers = peers.map(|to| format!("--peers={to}={}", url(to)));
                [format!("--id={id}")].into_iter().chain(peers).collect()
            }
        };
        arguments.into_iter().map(Into::into).collect()
    }

    /// Machines whose nodes were all started with each other's URLs and have founded a cluster.
    pub(crate) async fn founded(count: u64) -> Self {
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
        self.founding_is_known().await;
    }

    /// Waits until each node that runs knows that the first membership is committed. Until then, only the founder can
    /// be elected, so a test must not take it away.
    pub(crate) async fn founding_is_known(&self) {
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
        self.running.get_mut(&id).expect("it runs").restart().await;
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

    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.folder.path().join(id.to_string())
    }

    /// A list for `--peers`.
    pub(crate) fn peers(&self, ids: impl IntoIterator<Item = u64>) -> String {
        let peers: Vec<_> = ids.into_iter().map(|id| format!("{id}={}", self.url(id))).collect();
        peers.join(",")
    }

    /// The program of a machine and its arguments: where it listens, where its data is, and `more`.
    fn command(&self, id: u64, more: Vec<OsString>) -> (PathBuf, Vec<OsString>) {
        let listen = format!("127.0.0.1:{}", self.ports[&id]);
        let mut place: Vec<OsString> = vec!["--listen".into(), listen.into(), "--data".into(), self.data(id).into()];
        if let Some(timeout) = self.election_timeout.filter(|_| !more.contains(&"--election-timeout".into())) {
            place.push(match self.program {
                Program::RaftLog => format!("--election-timeout-ms={}", timeout.as_millis()).into(),
                _ => format!("--election-timeout={}ms", timeout.as_millis()).into(),
            });
        }
        let limited = |program: &Path, limit: String| {
            let script = format!("ulimit {limit} && exec \"$0\" serve \"$@\"");
            ("sh".into(), [vec!["-c".into(), script.into(), program.into()], place.clone()].concat())
        };
        let (program, first) = match &self.program {
            Program::Store(program) => (program.clone(), [vec!["serve".into()], place].concat()),
            Program::LimitedStore(descriptors) => limited(&traitwire(), format!("-n {descriptors}")),
            Program::Small(program, bytes) => limited(program, format!("-d {}", bytes / 1_024)),
            Program::Example(name) => (binary(name), [vec!["serve".into()], place].concat()),
            Program::RaftLog => (example("raft_log"), place),
            Program::Service(name) => (example(name), vec![self.data(id).into()]),
        };
        (program, [first, more].concat())
    }

    /// Starts the node of a machine with these arguments beside those that say where it listens and where its data is.
    pub(crate) async fn start(&mut self, id: u64, more: &[&str]) {
        let (program, arguments) = self.command(id, more.iter().map(Into::into).collect());
        self.running.insert(id, ServerProcess::start_program(program, arguments).await);
    }

    pub(crate) async fn start_with_peers(&mut self, id: u64, peers: &str, more: &[&str]) {
        let id_text = id.to_string();
        let arguments: Vec<_> = ["--id", &id_text, "--peers", peers].into_iter().chain(more.iter().copied()).collect();
        self.start(id, &arguments).await;
    }

    /// Starts a node that must refuse to run, and returns its exit code and its error message.
    pub(crate) async fn fails_to_start(&self, id: u64, more: &[&str]) -> (i32, String) {
        let (program, arguments) = self.command(id, more.iter().map(Into::into).collect());
        let mut command = new_command(program);
        command.args(arguments).kill_on_drop(true);
        let output = within(PATIENCE, "a start to be refused", command.output()).await;
        let Output { status, stderr, .. } = output.unwrap();
        (status.code().unwrap(), String::from_utf8(stderr).unwrap())
    }

    /// Starts all nodes, and returns how the first of them ends, whether it has listened or not. The others are killed.
    pub(crate) async fn run_until_one_ends(&self) -> ExitStatus {
        let commands = self.ids().into_iter().map(|id| self.command(id, self.membership(id)));
        let mut nodes = Vec::from_iter(commands.map(|it| Process::start(new_command(it.0).args(it.1)).unwrap()));
        loop {
            if let Some(ended) = nodes.iter_mut().position(|node| !node.is_running()) {
                return nodes[ended].ended().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn kill(&mut self, id: u64) {
        self.running.remove(&id).expect("it runs").kill().await;
    }

    pub(crate) async fn kill_all(&mut self) {
        for id in self.running.keys().copied().collect::<Vec<_>>() {
            self.kill(id).await;
        }
    }

    /// A new machine whose data folder is a copy of that of this one, whose node does not run.
    pub(crate) fn copy(&mut self, id: u64) -> u64 {
        let copy = 1 + self.ports.keys().max().expect("there are machines");
        self.ports.insert(copy, free_ports(1));
        copy_folder(&self.data(id), &self.data(copy));
        copy
    }

    /// Returns a machine another address. Its node does not run.
    pub(crate) fn move_elsewhere(&mut self, id: u64) {
        assert!(!self.running.contains_key(&id), "node {id} runs");
        self.ports.insert(id, free_ports(1));
    }

    /// Waits until the node of a machine has ended by itself, and returns its exit code and what it has logged.
    pub(crate) async fn ended(&mut self, id: u64) -> (Option<i32>, String) {
        let mut process = self.running.remove(&id).expect("it runs");
        let code = process.ended().await;
        (code, process.lines().join("\n"))
    }

    /// Removes what the node of a machine has kept.
    pub(crate) fn wipe(&self, id: u64) {
        std::fs::remove_dir_all(self.data(id)).unwrap();
    }

    /// Removes the files of a node that begin with this.
    pub(crate) fn remove_files(&self, id: u64, prefix: &str) {
        for entry in std::fs::read_dir(self.data(id)).unwrap() {
            let entry = entry.unwrap();
            if entry.file_name().to_str().unwrap().starts_with(prefix) {
                std::fs::remove_file(entry.path()).unwrap();
            }
        }
    }

    pub(crate) fn process(&self, id: u64) -> &ServerProcess {
        &self.running[&id]
    }

    /// The status of a node that must be running, however busy it is.
    pub(crate) async fn status_of(&self, id: u64) -> StatusReply {
        required_status(id, RpcClient::new(self.url(id), 0)).await
    }

    /// One look at a node that may be stopped. A busy node can miss it too.
    pub(crate) async fn status(&self, id: u64) -> Option<StatusReply> {
        let stub = RsmStub::new(RpcClient::new(self.url(id), 0));
        tokio::time::timeout(STATUS_TIMEOUT, stub.status()).await.ok()?.ok()
    }

    /// Waits until the status of a node is one that `is_right` accepts, and returns it.
    pub(crate) async fn status_when(
        &self,
        id: u64,
        what: &str,
        is_right: impl Fn(&StatusReply) -> bool,
    ) -> StatusReply {
        let end = tokio::time::Instant::now() + PATIENCE;
        loop {
            let status = self.status(id).await;
            if let Some(status) = status.clone().filter(&is_right) {
                return status;
            }
            promised!(tokio::time::Instant::now() < end, "node {id} is not {what}: {status:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the problem of a node has all of these parts.
    pub(crate) async fn problem(&self, id: u64, parts: &[&str]) -> StatusReply {
        self.status_when(id, &format!("one with the problem {parts:?}"), |status| {
            status.problem.as_ref().is_some_and(|problem| parts.iter().all(|part| problem.contains(part)))
        })
        .await
    }

    /// Waits until a node that runs leads, and says which.
    pub(crate) async fn leader(&self) -> u64 {
        self.leader_of(&self.ids_running()).await
    }

    /// Waits until one of these nodes leads, and says which.
    pub(crate) async fn leader_of(&self, ids: &[u64]) -> u64 {
        until(PATIENCE, format!("a leader among {ids:?}"), async || {
            for id in ids {
                if self.status(*id).await.is_some_and(|status| status.role == NodeRole::Leader) {
                    return Some(*id);
                }
            }
            None
        })
        .await
    }

    /// Waits until all nodes that run have applied the same and nothing keeps them from taking part.
    pub(crate) async fn settled(&self) -> Vec<StatusReply> {
        until(PATIENCE, format!("nodes that agree and have no problems: {:?}", self.running.keys()), async || {
            let mut statuses = Vec::new();
            for id in self.running.keys() {
                statuses.push(self.status(*id).await?);
            }
            let first = statuses.first()?.clone();
            let agrees = |status: &StatusReply| {
                status.leader.is_some()
                    && status.role != NodeRole::Learner
                    && status.problem.is_none()
                    && (status.leader, status.applied_index, status.cluster_id)
                        == (first.leader, first.commit_index, first.cluster_id)
            };
            statuses.iter().all(agrees).then_some(statuses)
        })
        .await
    }

    pub(crate) fn client(&self, ids: impl IntoIterator<Item = u64>) -> ClusterKvClient {
        ClusterKvClient::new(ids.into_iter().map(|id| self.url(id)), 1)
    }

    /// Writes some keys, which [`Machines::check`] expects from now on.
    pub(crate) async fn write(&mut self, ids: &[u64], name: &str) {
        let client = self.client(ids.iter().copied());
        for number in 0..5 {
            let (key, value) = (format!("{name}-{number}"), format!("{name} {number}"));
            client.try_put(&key, &value, 0, PATIENCE).await.expect("a majority can be reached");
            self.acknowledged.insert(key, value);
        }
    }

    /// Asserts that all acknowledged writes are there.
    pub(crate) async fn check(&self, ids: &[u64]) {
        let client = self.client(ids.iter().copied());
        for (key, value) in &self.acknowledged {
            let found = client.try_get(key, PATIENCE).await;
            promised!(found.as_ref().is_ok_and(|(found, _)| found == value), "`{key}` was acknowledged: {found:?}");
        }
    }

    /// Sends a put to a node that must refuse it without an effect, and returns the error.
    pub(crate) async fn refused(&self, id: u64) -> traitwire::RpcError {
        use traitwire_kv::services::kv::KvStub;
        let client = RpcClient::builder(self.url(id)).retry(traitwire::Retry::only_declared()).build();
        let stub = KvStub::new(client);
        let put = stub.put("refused", "x", 0, None, None);
        let error = within(PATIENCE, "a put to be refused", put).await.expect_err("it is refused");
        assert_eq!(
            (error.code(), error.executed()),
            (traitwire::Code::Unavailable, traitwire::Executed::No),
            "{error}"
        );
        error
    }

    /// The status and the text of `/readyz`.
    pub(crate) async fn readiness(&self, id: u64) -> (u16, String) {
        let client = super::http_client();
        let response = client.get(format!("{}/readyz?verbose", self.url(id))).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    }
}

/// The status of a node. Panics if it gives none.
pub(crate) async fn required_status(id: u64, line: RpcClient) -> StatusReply {
    let stub = RsmStub::new(line.with(traitwire::CallOptions::new().timeout(PATIENCE)));
    stub.status().await.unwrap_or_else(|error| panic!("node {id} does not report its status: {error}"))
}
