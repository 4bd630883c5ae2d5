//! Processes whose output is kept, so that a crash is a crash: SIGKILL, with no chance to tidy up.

use std::ffi::{OsStr, OsString};
use std::io;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::net::TcpSocket;
use tokio::process::{Child, ChildStdin, Command};

use crate::built::built;
pub use crate::built::example;
use crate::output::Output;
use crate::usage;
use crate::wait::{BROKEN_PROMISE, promised, soon, within};

/// How long a process may take until it listens.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a process may take to end by itself: a node first answers the calls that are under way.
const END_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a killed process may take to disappear when its owner is dropped.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How many lines of a process's log a failed test shows.
const FAILED_TEST_LINES: usize = 100;
/// How many lines of a process's log an error shows.
const ERROR_LINES: usize = 5;

/// A command whose process has the default action for each signal, even if the tests run under `nohup`.
#[must_use]
pub fn new_command(program: impl AsRef<OsStr>) -> Command {
    crate::signals::reset_for_children();
    Command::new(program)
}

/// A process that is killed when this is dropped, or when the program that started it has ended in any way.
///
/// Methods that return futures of plain values panic if the process does not do what they wait for in time.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// Dropped after the process was killed.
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
    /// If the program or a shell for the guard cannot be started.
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
    /// If its end was already awaited.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id().expect("nothing has waited for the process")
    }

    /// Whether it has not ended.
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

    /// Ends it with SIGKILL and waits until it is gone.
    ///
    /// # Panics
    /// If it is not gone in time.
    pub async fn kill(&mut self) {
        within(END_TIMEOUT, "a process to be killed", self.child.kill()).await.expect("a child can be killed");
    }

    /// Waits until it has ended by itself, and reads the rest of its log.
    ///
    /// # Panics
    /// If it does not end in time.
    pub async fn ended(&mut self) -> ExitStatus {
        soon(self.log.finish()).await;
        soon(self.child.wait()).await.expect("a child can be waited for")
    }

    /// The next line on standard output; `None` if there are no more.
    ///
    /// # Panics
    /// If neither a line nor the end comes in time.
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
    /// If no such line comes in time, or the process ends.
    pub async fn logged(&mut self, parts: &[&str]) -> String {
        let found = tokio::time::timeout(crate::wait::PATIENCE, self.log.next_with(parts)).await;
        match found {
            Ok(Some(line)) => line,
            ended => panic!("{parts:?} is not in {:#?}: {ended:?}", self.log.read_lines()),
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
        // It may have ended by itself.
        let _ended = self.child.start_kill();
        let end = Instant::now() + KILL_TIMEOUT;
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// A server of this workspace, which writes in its first line where it listens. It can be restarted. If the test fails,
/// the end of its log is shown.
#[derive(Debug)]
pub struct ServerProcess {
    program: PathBuf,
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

    /// Starts a program with these arguments and waits until it listens.
    ///
    /// # Panics
    /// If it does not listen in time.
    pub async fn start_program(program: PathBuf, arguments: Vec<OsString>) -> Self {
        let (process, id, url) = launch(&program, &arguments).await;
        Self { program, arguments, process, earlier_lines: Vec::new(), id, url }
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

    /// Ends it with SIGKILL and waits until it is gone.
    pub async fn kill(&mut self) {
        self.process.kill().await;
    }

    /// Starts it again with the same arguments, after a SIGKILL if it still runs.
    pub async fn restart(&mut self) {
        self.kill().await;
        self.earlier_lines = self.last_lines();
        (self.process, self.id, self.url) = launch(&self.program, &self.arguments).await;
    }

    /// Sends it a signal by name, such as `STOP`, `CONT` or `TERM`.
    pub async fn signal(&self, name: &str) {
        self.process.signal(name).await;
    }

    /// Waits until it has ended by itself, and returns its exit code; `None` if a signal has ended it.
    ///
    /// # Panics
    /// If it does not end in time.
    pub async fn ended(&mut self) -> Option<i32> {
        within(END_TIMEOUT, format!("server {} to end", self.id), self.process.ended()).await.code()
    }

    /// Whether it has not ended by itself.
    pub fn is_running(&mut self) -> bool {
        self.process.is_running()
    }

    /// The memory it occupies, in bytes, without what it shares with files. `None` if it has ended.
    #[must_use]
    pub fn resident_bytes(&self) -> Option<u64> {
        usage::private_bytes(self.process.child.id()?).ok()
    }

    /// How many files, sockets and the like it has open.
    ///
    /// # Panics
    /// If it has ended.
    #[must_use]
    pub fn descriptors(&self) -> usize {
        usage::descriptors(self.pid()).expect("the process runs")
    }

    /// Waits until its log has a line with all of these parts, which may have been there before, and returns the line.
    ///
    /// # Panics
    /// If there is no such line in time.
    pub async fn logged(&self, parts: &[&str]) -> String {
        if let Some(line) = self.earlier_lines.iter().find(|line| parts.iter().all(|part| line.contains(part))) {
            return line.clone();
        }
        match tokio::time::timeout(START_TIMEOUT, self.process.log.any_with(parts)).await {
            Ok(Some(line)) => line,
            ended => panic!(
                "{BROKEN_PROMISE}{parts:?} is not in the log of server {}: {ended:?}: {:#?}",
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
            self.last_lines().iter().for_each(|line| eprintln!("  {line}"));
        }
    }
}

/// Starts a server and reads the line that says where it listens.
async fn launch(program: &PathBuf, arguments: &[OsString]) -> (Process, u64, String) {
    // Printing a backtrace can stop a node for longer than its election timeout.
    let mut process = Process::start(new_command(program).args(arguments).env("RUST_BACKTRACE", "0"))
        .unwrap_or_else(|error| panic!("{} cannot be started: {error}", program.display()));
    let first = tokio::time::timeout(START_TIMEOUT, process.out.next()).await;
    let log = &process.log;
    promised!(first.is_ok(), "{arguments:?} does not listen after {START_TIMEOUT:?}: {:#?}", log.lines());
    let Ok(Some(first)) = first else {
        soon(process.log.finish()).await;
        panic!("{BROKEN_PROMISE}{arguments:?} ended before it listened: {:#?}", process.log.lines());
    };
    let event: Value = serde_json::from_str(&first).unwrap_or_else(|error| panic!("{first:?} is not JSON: {error}"));
    assert_eq!(event["event"], "listening", "the first line is {first:?}");
    let id = event["id"].as_u64().expect("a node has a number");
    let url = event["url"].as_str().expect("a node has a URL").to_owned();
    (process, id, url)
}

/// Starts a process that kills another one when this program has ended, even if that was killed: a test that is
/// interrupted leaves no server behind.
///
/// # Errors
/// If there is no shell.
pub fn guard(pid: u32) -> io::Result<Child> {
    guard_target(&pid.to_string())
}

/// The same for all processes of a group.
///
/// # Errors
/// If there is no shell.
pub fn guard_group(pid: u32) -> io::Result<Child> {
    guard_target(&format!("-{pid}"))
}

fn guard_target(target: &str) -> io::Result<Child> {
    Command::new("sh")
        // Its input ends with this program. A guard that is dropped is killed before its input ends.
        .args(["-c", "read -r never; kill -KILL -- \"$0\" 2>/dev/null", target])
        .stdin(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Sends a process a signal by name, such as `INT`.
///
/// # Panics
/// If the process is gone.
pub async fn signal(pid: u32, name: &str) {
    let sent = Command::new("kill").arg(format!("-{name}")).arg(pid.to_string()).status();
    let sent = soon(sent).await.expect("the command `kill` exists");
    assert!(sent.success(), "SIG{name} was not sent");
}

/// The program that serves: the one of this build, or another one if `TRAITWIRE_BIN` is set.
#[must_use]
pub fn traitwire() -> PathBuf {
    std::env::var_os("TRAITWIRE_BIN").map_or_else(|| built("traitwire"), PathBuf::from)
}

/// Binds a port without listening on it.
///
/// A listener would not do, even for a moment. A child that another test is starting has a copy of each socket until
/// it executes its program, so a listener that was dropped can still accept connections, and still holds its port.
fn bind_only(port: u16, may_be_reused: bool) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(may_be_reused)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

/// A new URL that refuses connections. Its port stays bound until this program ends, so no other test gets it.
///
/// # Panics
/// If the system has no free port.
#[must_use]
pub fn refusing_url() -> String {
    let socket = bind_only(0, false).expect("a free port");
    let address = socket.local_addr().expect("a bound socket has an address");
    std::mem::forget(socket);
    format!("http://{address}")
}

/// Returns the first of some consecutive free ports, below those that the system assigns by itself.
#[must_use]
pub fn free_ports(count: u16) -> u16 {
    const PORTS: Range<u16> = 20_000..32_000;
    // The ports take turns: a node that is down for a moment must not lose its port to another test.
    static NEXT: Mutex<Option<u16>> = Mutex::new(None);
    let mut next = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in PORTS {
        let first = next.unwrap_or_else(|| fastrand::u16(PORTS));
        let first = if first + count <= PORTS.end { first } else { PORTS.start };
        *next = Some(first + count);
        if (first..first + count).all(|port| bind_only(port, true).is_ok()) {
            return first;
        }
    }
    panic!("there are no {count} free ports in {PORTS:?}");
}
