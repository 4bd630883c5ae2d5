//! Processes whose output is kept. A test crashes one with SIGKILL, which gives it no chance to clean up.

mod ports;
mod server;

use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::process::{Child, ChildStdin, Command};

pub use self::ports::{free_ports, refusing_url};
pub use self::server::ServerProcess;
use crate::built::built;
pub use crate::built::example;
use crate::output::Output;
use crate::wait::{PATIENCE, soon, within};

/// How long a process may take to exit: a node first answers the calls that are in flight.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a killed process may take to disappear when its owner is dropped. The wait blocks the thread of the test.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How many lines of a process's log an error shows. The reason for an exit is among the last ones.
const ERROR_LINES: usize = 5;

/// A command whose process has the default action for each signal, even if the tests run under `nohup`.
#[must_use]
pub fn new_command(binary: impl AsRef<OsStr>) -> Command {
    crate::signals::reset_for_children();
    Command::new(binary)
}

/// A process that is killed when this is dropped, or when the test that started it exits in any way.
///
/// Methods that return futures of plain values panic if the process does not do what they wait for in time.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// Kills the process if the test itself is killed. It is dropped after the process is gone.
    _guard: Child,
    stdin: Option<ChildStdin>,
    /// What it writes on standard output.
    pub out: Output,
    /// What it writes on standard error.
    pub log: Output,
}

impl Process {
    /// Starts a command.
    ///
    /// # Errors
    /// If the binary or a shell for the guard cannot be started.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        let guard = guard(child.id().expect("nothing has waited for it"))?;
        let stdin = child.stdin.take();
        let out = Output::read(child.stdout.take().expect("it was piped"));
        let log = Output::read(child.stderr.take().expect("it was piped"));
        Ok(Self { child, _guard: guard, stdin, out, log })
    }

    /// The id of the process.
    ///
    /// # Panics
    /// If its exit was already awaited.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id().expect("nothing has waited for the process")
    }

    /// Whether it has not exited.
    ///
    /// # Panics
    /// Never: the state of a child can always be asked for.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("the state of a child can be asked for").is_none()
    }

    /// Closes its standard input.
    pub fn close_stdin(&mut self) {
        self.stdin = None;
    }

    /// Sends it a signal by name, such as `STOP`, `CONT` or `TERM`.
    pub async fn signal(&self, name: &str) {
        signal(self.pid(), name).await;
    }

    /// Kills it with SIGKILL and waits until it is gone.
    ///
    /// # Panics
    /// If it is not gone in time.
    pub async fn kill(&mut self) {
        within(EXIT_TIMEOUT, "a process to be killed", self.child.kill()).await.expect("a child can be killed");
    }

    /// Waits until it has exited by itself, and reads the rest of its log.
    ///
    /// # Panics
    /// If it does not exit in time.
    pub async fn exited(&mut self) -> ExitStatus {
        soon(self.log.finish()).await;
        soon(self.child.wait()).await.expect("a child can be waited for")
    }

    /// The next line on standard output; `None` if there are no more.
    ///
    /// # Panics
    /// If it neither writes a line nor closes its output in time.
    pub async fn next_line(&mut self) -> Option<String> {
        soon(self.out.next()).await
    }

    /// Waits until the process listens, and returns its URL.
    ///
    /// # Panics
    /// If the next line on standard output does not contain a URL.
    pub async fn url(&mut self) -> String {
        let line = self.next_line().await.expect("a server writes where it listens");
        let event: Value = serde_json::from_str(&line).expect("events are JSON");
        event["url"].as_str().expect("a server has a URL").to_owned()
    }

    /// Waits for the next line of the log that contains all of these parts, and returns it.
    ///
    /// # Panics
    /// If no such line comes in time, or the process exits.
    pub async fn logged(&mut self, parts: &[&str]) -> String {
        let found = tokio::time::timeout(PATIENCE, self.log.next_with(parts)).await;
        match found {
            Ok(Some(line)) => line,
            missing => panic!("{parts:?} is not in {:#?}: {missing:?}", self.log.read_lines()),
        }
    }

    /// A message about this process, with the end of its log.
    #[must_use]
    pub fn failure(&self, what: &str) -> String {
        let log = self.log.lines();
        let last = &log[log.len().saturating_sub(ERROR_LINES)..];
        format!("a server {what}; the end of its log:\n{}", last.join("\n"))
    }
}

impl Drop for Process {
    /// Waits for the kill to take effect, so that the ports and the data of the process are free.
    fn drop(&mut self) {
        // This fails if the process has already exited.
        let _ = self.child.start_kill();
        let deadline = Instant::now() + KILL_TIMEOUT;
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Starts a process that kills another one when this one exits, even by SIGKILL. So a test that is
/// interrupted leaves no server behind.
///
/// # Errors
/// If there is no shell.
pub fn guard(pid: u32) -> io::Result<Child> {
    guard_target(&pid.to_string())
}

/// Like [`guard`], for all processes of the group that `pid` leads.
///
/// # Errors
/// If there is no shell.
pub fn guard_group(pid: u32) -> io::Result<Child> {
    guard_target(&format!("-{pid}"))
}

fn guard_target(target: &str) -> io::Result<Child> {
    Command::new("sh")
        // `read` returns when the input closes, which it does when this process exits. A guard that is dropped is
        // killed before that.
        .args(["-c", "read -r never; kill -KILL -- \"$0\" 2>/dev/null", target])
        .stdin(Stdio::piped())
        // In a group of its own, the guard survives the Ctrl-C that interrupts the test.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Sends a process a signal by name, such as `INT`.
///
/// # Panics
/// If the process is gone.
pub async fn signal(pid: u32, name: &str) {
    let mut kill = Command::new("kill");
    kill.arg(format!("-{name}")).arg(pid.to_string());
    let status = soon(kill.status()).await.expect("the command `kill` exists");
    assert!(status.success(), "SIG{name} was not sent");
}

/// The binary `traitwire`: the one of this build, or another one if `TRAITWIRE_BIN` is set.
#[must_use]
pub fn traitwire() -> PathBuf {
    match std::env::var_os("TRAITWIRE_BIN") {
        Some(path) => PathBuf::from(path),
        None => built("traitwire"),
    }
}
