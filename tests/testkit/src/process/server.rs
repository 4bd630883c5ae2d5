//! A server of this workspace as a process that a test can kill and restart.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use super::{EXIT_TIMEOUT, Process, new_command, traitwire};
use crate::output::contains_all;
use crate::usage;
use crate::wait::{BROKEN_PROMISE, promised, soon, within};

/// How long a server may take until it listens, or until it logs what a test waits for.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// How many lines of a server's log a failed test shows. Whole logs of several nodes would bury the failure.
const FAILED_TEST_LINES: usize = 100;

/// A server of this workspace, which writes in its first line where it listens. It can be restarted. If the test fails,
/// the end of its log is shown.
#[derive(Debug)]
pub struct ServerProcess {
    binary: PathBuf,
    arguments: Vec<OsString>,
    process: Process,
    /// The end of its log before it was started again.
    earlier_lines: Vec<String>,
    id: u64,
    url: String,
}

impl ServerProcess {
    /// Starts `traitwire serve` on a free port, with more arguments, and waits until it listens.
    pub async fn start<A: Into<OsString>>(arguments: impl IntoIterator<Item = A>) -> Self {
        let serve = ["serve", "--listen", "127.0.0.1:0"].map(OsString::from);
        let arguments = serve.into_iter().chain(arguments.into_iter().map(Into::into));
        Self::start_program(traitwire(), arguments.collect()).await
    }

    /// Starts `traitwire` with these arguments and waits until it listens.
    pub async fn start_traitwire(arguments: Vec<OsString>) -> Self {
        Self::start_program(traitwire(), arguments).await
    }

    /// Starts a binary with these arguments and waits until it listens.
    ///
    /// # Panics
    /// If it does not listen in time.
    pub async fn start_program(binary: PathBuf, arguments: Vec<OsString>) -> Self {
        let Listening { process, id, url } = launch(&binary, &arguments).await;
        Self { binary, arguments, process, earlier_lines: Vec::new(), id, url }
    }

    /// Where it listens. The port changes with each start if the arguments leave it open.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The id of the node.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The id of the process.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Kills it with SIGKILL and waits until it is gone.
    pub async fn kill(&mut self) {
        self.process.kill().await;
    }

    /// Starts it again with the same arguments, after a SIGKILL if it still runs.
    pub async fn restart(&mut self) {
        self.kill().await;
        self.earlier_lines = self.last_lines();
        let listening = launch(&self.binary, &self.arguments).await;
        self.process = listening.process;
        self.id = listening.id;
        self.url = listening.url;
    }

    /// Sends it a signal by name, such as `STOP`, `CONT` or `TERM`.
    pub async fn signal(&self, name: &str) {
        self.process.signal(name).await;
    }

    /// Waits until it has exited by itself, and returns its exit code; `None` if a signal has killed it.
    ///
    /// # Panics
    /// If it does not exit in time.
    pub async fn exited(&mut self) -> Option<i32> {
        let status = within(EXIT_TIMEOUT, format!("server {} to exit", self.id), self.process.exited()).await;
        status.code()
    }

    /// Whether it has not exited by itself.
    pub fn is_running(&mut self) -> bool {
        self.process.is_running()
    }

    /// The memory it occupies, in bytes, without what it shares with files. `None` if it has exited.
    #[must_use]
    pub fn resident_bytes(&self) -> Option<u64> {
        usage::private_bytes(self.process.child.id()?).ok()
    }

    /// How many files, sockets and the like it has open.
    ///
    /// # Panics
    /// If it has exited.
    #[must_use]
    pub fn descriptors(&self) -> usize {
        usage::descriptors(self.pid()).expect("the process runs")
    }

    /// Waits until its log has a line with all of these parts, which may have been there before, and returns the line.
    ///
    /// # Panics
    /// If there is no such line in time.
    pub async fn logged(&self, parts: &[&str]) -> String {
        if let Some(line) = self.earlier_lines.iter().find(|line| contains_all(line, parts)) {
            return line.clone();
        }
        match tokio::time::timeout(START_TIMEOUT, self.process.log.any_with(parts)).await {
            Ok(Some(line)) => line,
            missing => panic!(
                "{BROKEN_PROMISE}{parts:?} is not in the log of server {}: {missing:?}: {:#?}",
                self.id,
                self.lines()
            ),
        }
    }

    /// The lines of its log, with the last ones from before it was started again.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        [self.earlier_lines.clone(), self.process.log.lines()].concat()
    }

    fn last_lines(&self) -> Vec<String> {
        let mut lines = self.lines();
        lines.split_off(lines.len().saturating_sub(FAILED_TEST_LINES))
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the end of the log of server {} at {}:", self.id, self.url);
            for line in self.last_lines() {
                eprintln!("  {line}");
            }
        }
    }
}

/// A server that has just started, with what its first line says.
struct Listening {
    process: Process,
    id: u64,
    url: String,
}

/// Starts a server and reads the line that says where it listens.
async fn launch(binary: &Path, arguments: &[OsString]) -> Listening {
    let mut command = new_command(binary);
    command.args(arguments);
    // Printing a backtrace can stop a node for longer than its election timeout.
    command.env("RUST_BACKTRACE", "0");
    let started = Process::start(&mut command);
    let mut process = started.unwrap_or_else(|error| panic!("{} cannot be started: {error}", binary.display()));

    let first = tokio::time::timeout(START_TIMEOUT, process.out.next()).await;
    promised!(first.is_ok(), "{arguments:?} does not listen after {START_TIMEOUT:?}: {:#?}", process.log.lines());
    let Ok(Some(first)) = first else {
        soon(process.log.finish()).await;
        panic!("{BROKEN_PROMISE}{arguments:?} exited before it listened: {:#?}", process.log.lines());
    };

    let event: Value = serde_json::from_str(&first).unwrap_or_else(|error| panic!("{first:?} is not JSON: {error}"));
    assert_eq!(event["event"], "listening", "the first line is {first:?}");
    let id = event["id"].as_u64().expect("a node has an id");
    let url = event["url"].as_str().expect("a node has a URL").to_owned();
    Listening { process, id, url }
}
