//! Starts servers as processes of this same binary, for the commands that need some. No server outlives the process
//! that started it: each watches its standard input, which closes when that process exits for any reason.
#![allow(missing_debug_implementations)]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::future::poll_fn;
use std::io::{Read, Seek, SeekFrom};
use std::net::Ipv4Addr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::task::Poll;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpSocket;
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::time::{Instant, timeout, timeout_at};

use super::application::variable_prefix;
use super::credentials::Credentials;
use super::failure::Failure;

/// How long a server may take to start.
const START_TIME: Duration = Duration::from_secs(10);

/// How long a server may take to stop before it is killed.
const STOP_TIME: Duration = Duration::from_secs(6);

/// How long a killed process may take to disappear.
const KILL_TIME: Duration = Duration::from_secs(5);

/// The greatest length of the line in which a server reports its URL.
const FIRST_LINE_BYTES_MAX: u64 = 64 << 10;

/// A longer log file is renamed when its node starts. It replaces the one that was renamed before.
const LOG_BYTES_MAX: u64 = 16 << 20;

/// How many of the last log lines are shown when a process has exited.
const LOG_LINES_SHOWN: usize = 5;
/// The greatest length of these lines.
const LOG_BYTES_SHOWN: u64 = 4 << 10;

/// A running server. It is killed when this is dropped.
pub struct Child {
    process: tokio::process::Child,
    /// Closing this stops the process.
    stdin: Option<ChildStdin>,
    pid: u32,
    url: String,
    log: Option<PathBuf>,
}

impl Child {
    /// Starts this binary with `arguments`, and waits until it reports its URL on standard output. Its standard error
    /// is appended to the file `log`, or inherited if there is none.
    pub async fn start<A: Into<OsString>>(
        arguments: impl IntoIterator<Item = A>,
        log: Option<PathBuf>,
    ) -> Result<Self, Failure> {
        let binary = std::env::current_exe().map_err(Failure::new)?;
        let stderr = match &log {
            Some(log) => Stdio::from(open_log(log)?),
            None => Stdio::inherit(),
        };
        let mut command = Command::new(binary);
        // The application's variables are meant for this process. The server gets everything as arguments.
        let prefix = format!("{}_", variable_prefix());
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(prefix.as_bytes()) {
                command.env_remove(name);
            }
        }
        let mut process = command
            .args(arguments.into_iter().map(Into::into))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr)
            // In a group of its own, the child does not get Ctrl-C from the terminal. This process stops it gracefully.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| Failure::new(format!("cannot start a server: {error}")))?;
        let stdin = process.stdin.take();
        let stdout = process.stdout.take();
        // The id is known until somebody waits for the process.
        let pid = process.id().unwrap_or_default();
        let mut child = Self { process, stdin, pid, url: String::new(), log };
        child.url = child.read_url(stdout).await?;
        Ok(child)
    }

    /// Waits for the server's first line, a JSON object with its URL.
    async fn read_url(&mut self, stdout: Option<ChildStdout>) -> Result<String, Failure> {
        let line = timeout(START_TIME, first_line(stdout))
            .await
            .map_err(|_| self.failed(&format!("has not started within {START_TIME:?}")))?
            .map_err(|error| self.failed(&format!("has output that cannot be read: {error}")))?;
        // The output has closed without a line, so the process is probably exiting. Its status says why.
        if line.is_empty() {
            let how = match timeout(STOP_TIME, self.process.wait()).await {
                Ok(status) => describe(status.ok()),
                Err(_) => "closed its standard output".to_owned(),
            };
            return Err(self.failed(&format!("{how} before it had started")));
        }
        let event: Option<Value> = serde_json::from_str(&line).ok();
        match event.as_ref().and_then(|event| event["url"].as_str()) {
            Some(url) => Ok(url.to_owned()),
            None => Err(self.failed("has not reported its URL")),
        }
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Kills the process, and waits until it is gone.
    pub async fn kill(&mut self) -> Result<(), Failure> {
        match timeout(KILL_TIME, self.process.kill()).await {
            Ok(killed) => killed.map_err(Failure::new),
            Err(_) => Err(Failure::new(format!("process {} still exists after SIGKILL", self.pid))),
        }
    }

    /// Asks the process to stop.
    fn close_stdin(&mut self) {
        self.stdin = None;
    }

    /// Waits until the process has stopped, and kills it at `end`.
    async fn stopped_by(&mut self, end: Instant) -> Result<(), Failure> {
        match timeout_at(end, self.process.wait()).await {
            Ok(status) => status.map(|_| ()).map_err(Failure::new),
            Err(_) => self.kill().await,
        }
    }

    /// A failure of this process, with the end of its log.
    fn failed(&self, what: &str) -> Failure {
        let log = self.log.as_deref().map(shown_log).unwrap_or_default();
        Failure::new(format!("the server with pid {} {what}{log}", self.pid))
    }
}

impl Drop for Child {
    /// Kills the process, and blocks for up to about a second until it is gone, so that its data directory can be
    /// removed.
    fn drop(&mut self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(1);
        const POLLS_MAX: u32 = 1_000;
        // This fails if the process has already exited.
        let _ = self.process.start_kill();
        for _ in 0..POLLS_MAX {
            match self.process.try_wait() {
                Ok(None) => std::thread::sleep(POLL_INTERVAL),
                Ok(Some(_)) | Err(_) => return,
            }
        }
    }
}

/// Reads the first line of a process. It is empty if the output closes without one.
async fn first_line(stdout: Option<ChildStdout>) -> std::io::Result<String> {
    let mut line = String::new();
    if let Some(stdout) = stdout {
        BufReader::new(stdout.take(FIRST_LINE_BYTES_MAX)).read_line(&mut line).await?;
    }
    Ok(line)
}

/// Describes how a process has exited.
fn describe(status: Option<ExitStatus>) -> String {
    let Some(status) = status else { return "ended".to_owned() };
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with code {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => "ended".to_owned(),
    }
}

/// Opens a log file for appending, and creates it and its directory for this user alone if necessary. A file above
/// `LOG_BYTES_MAX` is first renamed, as from `node-1.log` to `node-1.log.old`.
fn open_log(path: &Path) -> Result<File, Failure> {
    let failed = |error| Failure::new(format!("{}: {error}", path.display()));
    if let Some(directory) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed)?;
    }
    if std::fs::metadata(path).is_ok_and(|metadata| metadata.len() > LOG_BYTES_MAX) {
        std::fs::rename(path, path.with_extension("log.old")).map_err(failed)?;
    }
    File::options().create(true).append(true).mode(0o600).open(path).map_err(failed)
}

/// The path of a log and its last lines, to be appended to a message about the process.
fn shown_log(path: &Path) -> String {
    let mut end = Vec::new();
    let read = File::open(path).and_then(|mut file| {
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(LOG_BYTES_SHOWN)))?;
        file.take(LOG_BYTES_SHOWN).read_to_end(&mut end)
    });
    let end = String::from_utf8_lossy(&end);
    let lines: Vec<_> = end.lines().collect();
    let lines = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
    let shown: String = lines.iter().map(|line| format!("\n  | {line}")).collect();
    match read {
        Ok(_) if !lines.is_empty() => format!("; the last lines of its log {}:{shown}", path.display()),
        Ok(_) | Err(_) => format!("; its log: {}", path.display()),
    }
}

/// A node that has exited.
pub(super) struct ExitedNode {
    pub(super) id: u64,
    /// How it has exited, and the last lines of its log.
    pub(super) message: String,
}

/// A cluster whose nodes are processes on this machine.
pub struct Nodes {
    /// The value of `--peers`.
    peers: String,
    data: PathBuf,
    /// Further arguments of each node.
    arguments: Vec<OsString>,
    credentials: Option<Credentials>,
    urls: BTreeMap<u64, String>,
    running: BTreeMap<u64, Child>,
}

impl Nodes {
    /// Starts a node on each port. Their data directories and log files are in `data`.
    pub(super) async fn start(
        ports: &[u16],
        data: &Path,
        arguments: Vec<OsString>,
        credentials: Option<Credentials>,
    ) -> Result<Self, Failure> {
        let scheme = if credentials.is_some() { "https" } else { "http" };
        let urls: BTreeMap<u64, String> =
            (1..).zip(ports).map(|(id, port)| (id, format!("{scheme}://127.0.0.1:{port}"))).collect();
        let peers: Vec<_> = urls.iter().map(|(id, url)| format!("{id}={url}")).collect();
        let peers = peers.join(",");
        let mut nodes = Self { peers, data: data.to_owned(), arguments, credentials, urls, running: BTreeMap::new() };
        for id in nodes.urls.keys().copied().collect::<Vec<_>>() {
            let child = nodes.start_node(id).await;
            nodes.add(id, child.map_err(|error| Failure::new(format!("node {id}: {error}")))?);
        }
        Ok(nodes)
    }

    /// Starts `count` nodes on free ports, without certificates.
    pub async fn start_anywhere(count: usize, data: &Path) -> Result<Self, Failure> {
        let mut held = Vec::new();
        let mut ports = Vec::new();
        for _ in 0..count {
            let socket = TcpSocket::new_v4().map_err(Failure::new)?;
            socket.set_reuseaddr(cfg!(target_os = "linux")).map_err(Failure::new)?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into()).map_err(Failure::new)?;
            ports.push(socket.local_addr().map_err(Failure::new)?.port());
            held.push(socket);
        }
        // Linux gives a bound port to no other program, but lets a node listen there. Other systems need it free.
        if !cfg!(target_os = "linux") {
            held.clear();
        }
        Self::start(&ports, data, Vec::new(), None).await
    }

    /// Returns a future that starts the process of a node that is not running. Pass its result to [`Nodes::add`].
    pub(super) fn start_node(&self, id: u64) -> impl Future<Output = Result<Child, Failure>> + Send + use<> {
        let address = self.urls[&id].split_once("://").map_or("", |(_, address)| address).to_owned();
        let mut arguments: Vec<OsString> = vec![
            "serve".into(),
            "--stop-with-stdin".into(),
            "--id".into(),
            id.to_string().into(),
            "--listen".into(),
            address.into(),
            "--peers".into(),
            self.peers.clone().into(),
            "--data".into(),
            self.data.join(format!("node-{id}")).into(),
        ];
        arguments.extend(self.arguments.iter().cloned());
        if let Some(credentials) = &self.credentials {
            arguments.extend(credentials.arguments(id));
        }
        let log = self.log(id);
        async move { Child::start(arguments, Some(log)).await }
    }

    /// Adds the process of a node.
    pub(super) fn add(&mut self, id: u64, child: Child) {
        self.running.insert(id, child);
    }

    /// The log file of a node.
    pub(super) fn log(&self, id: u64) -> PathBuf {
        self.data.join(format!("node-{id}.log"))
    }

    /// The URLs of all nodes as a value for `--endpoints`.
    pub fn endpoints(&self) -> String {
        self.urls().collect::<Vec<_>>().join(",")
    }

    /// The URLs of all nodes.
    pub fn urls(&self) -> impl Iterator<Item = String> {
        self.urls.values().cloned()
    }

    /// The running nodes.
    pub fn running(&self) -> impl Iterator<Item = (u64, &Child)> {
        self.running.iter().map(|(id, child)| (*id, child))
    }

    /// Kills a node.
    pub async fn kill(&mut self, id: u64) -> Result<(), Failure> {
        match self.running.remove(&id) {
            Some(mut child) => child.kill().await,
            None => Ok(()),
        }
    }

    /// Waits until a node has exited by itself, and removes it from the running ones.
    /// Never completes if no node is running.
    pub(super) async fn next_exited(&mut self) -> ExitedNode {
        let running = &mut self.running;
        let (id, status) = poll_fn(|context| {
            for (id, child) in running.iter_mut() {
                if let Poll::Ready(status) = pin!(child.process.wait()).poll(context) {
                    return Poll::Ready((*id, status.ok()));
                }
            }
            Poll::Pending
        })
        .await;
        let pid = self.running.remove(&id).map_or(0, |child| child.pid);
        let message = format!("node {id} (pid {pid}) {}{}", describe(status), shown_log(&self.log(id)));
        ExitedNode { id, message }
    }

    /// Stops all nodes. Kills those that do not stop in time.
    pub async fn stop(&mut self) -> Result<(), Failure> {
        let end = Instant::now() + STOP_TIME;
        // All are asked first, so that they stop at the same time.
        for child in self.running.values_mut() {
            child.close_stdin();
        }
        for child in self.running.values_mut() {
            child.stopped_by(end).await?;
        }
        self.running.clear();
        Ok(())
    }
}
