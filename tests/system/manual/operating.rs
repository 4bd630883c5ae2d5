//! The commands on each page about operating a cluster work as printed, in their order.
//!
//! Comments of a page say what happens to machines: `start 1 2 3` starts the nodes of a new cluster on them, and `kill
//! 2` ends one.
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use crate::common::permit::Permit;
use crate::common::process::{ServerProcess, free_ports, new_command};
use crate::common::rollout::{Mistake, RIGHT, Rollout};
use crate::common::script::{run_script, shell_lines};
use crate::common::wait::within;

/// The port on the pages, and the folder.
const PORT: &str = ":7101";
const DATA: &str = "/var/lib/traitwire";
/// The folder with the certificates of a node.
const CERTIFICATES: &str = "/etc/traitwire";

/// How long one command may take.
const COMMAND_TIME: Duration = Duration::from_secs(60);

/// Something that happens on a page.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Start(Vec<u8>),
    Kill(Vec<u8>),
    Serve(String),
    Run(String),
}

fn steps(page: &str) -> Vec<Step> {
    let mut is_shell = false;
    let mut steps = Vec::new();
    for line in page.lines() {
        let comment = line.strip_prefix("<!-- ").and_then(|line| line.strip_suffix(" -->"));
        if line.starts_with("```") {
            is_shell = line == "```sh";
        } else if is_shell && line.starts_with("traitwire serve ") {
            steps.push(Step::Serve(line.to_owned()));
        } else if is_shell {
            steps.push(Step::Run(line.to_owned()));
        } else if let Some((what, machines)) = comment.and_then(|comment| comment.split_once(' ')) {
            let machines = machines.split(' ').map(|machine| machine.parse().unwrap()).collect();
            steps.push(match what {
                "start" => Step::Start(machines),
                "kill" => Step::Kill(machines),
                other => panic!("a page cannot {other} machines"),
            });
        }
    }
    steps
}

/// The machines of a page: loopback addresses, each with a folder of its own.
struct Page {
    port: u16,
    folder: tempfile::TempDir,
    starts: usize,
    running: BTreeMap<u8, ServerProcess>,
    environment: Vec<(String, String)>,
    out: String,
}

impl Page {
    fn new() -> Self {
        let port = free_ports(1);
        let folder = tempfile::tempdir().unwrap();
        let running = BTreeMap::new();
        let environment = Vec::new();
        Self { port, folder, starts: 0, running, environment, out: String::new() }
    }

    fn here(&self, line: &str) -> String {
        line.replace("10.0.0.", "127.0.0.").replace(PORT, &format!(":{}", self.port))
    }

    fn data(&self, machine: u8) -> PathBuf {
        self.folder.path().join(format!("{}-{machine}", self.starts))
    }

    async fn serve(&mut self, line: &str) {
        let (_, rest) = line.split_once("--listen 10.0.0.").unwrap();
        let machine: u8 = rest.split_once(':').unwrap().0.parse().unwrap();
        let data = self.data(machine);
        let certificates = self.folder.path().join("traitwire-certs");
        let line = self.here(line).replace(DATA, data.to_str().unwrap());
        let mut line = line.replace(CERTIFICATES, certificates.to_str().unwrap());
        if let Some((_, ca)) = self.environment.iter().find(|(name, _)| name == "TRAITWIRE_CA") {
            line = format!("{line} --ca {}", ca.replace(CERTIFICATES, certificates.to_str().unwrap()));
        }
        let arguments = line.split(' ').skip(1).map(Into::into).collect();
        let process = ServerProcess::start_traitwire(arguments).await;
        assert!(self.running.insert(machine, process).is_none(), "machine {machine} has a node already");
    }

    async fn start(&mut self, machines: &[u8]) {
        self.running.clear();
        self.starts += 1;
        let peers: Vec<_> = machines.iter().map(|it| format!("{it}=http://10.0.0.{it}:7101")).collect();
        for machine in machines {
            let peers = peers.join(",");
            let listen = format!("--listen 10.0.0.{machine}:7101 --data {DATA}");
            self.serve(&format!("traitwire serve --id {machine} --peers {peers} {listen}")).await;
        }
        let urls: Vec<_> = self.running.values().map(|node| node.url().to_owned()).collect();
        self.run(&format!("until traitwire status --endpoints {} >/dev/null 2>&1; do sleep 0.1; done", urls.join(",")))
            .await;
    }

    async fn run(&mut self, line: &str) {
        let line = self.here(line);
        if let Some((name, value)) = line.strip_prefix("export ").and_then(|rest| rest.split_once('=')) {
            let value = value.replace("$PWD", self.folder.path().to_str().unwrap());
            self.environment.push((name.to_owned(), value));
            return;
        }
        let program = Path::new(env!("CARGO_BIN_EXE_traitwire"));
        let path = format!("{}:{}", program.parent().unwrap().display(), std::env::var("PATH").unwrap());
        let mut command = new_command("bash");
        command.args(["-euc", &line]).env("PATH", path).envs(self.environment.iter().cloned());
        command.current_dir(self.folder.path()).stdin(Stdio::null()).kill_on_drop(true);
        let output = within(COMMAND_TIME, format!("`{line}` to end"), command.output()).await.unwrap();
        let out = String::from_utf8_lossy(&output.stdout);
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}\n{out}\n{err}");
        self.out.push_str(&out);
    }
}

/// Runs a page, and returns what its commands have printed.
async fn run(name: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(root.join("docs/operating").join(name)).unwrap();
    let _permit = Permit::for_nodes(3).await;
    let mut page = Page::new();
    for step in steps(&text) {
        match step {
            Step::Start(machines) => page.start(&machines).await,
            Step::Kill(machines) => {
                for machine in machines {
                    page.running.remove(&machine).unwrap().kill().await;
                }
            }
            Step::Serve(line) => page.serve(&line).await,
            Step::Run(line) => page.run(&line).await,
        }
    }
    page.out
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows() {
    let out = run("grow-a-cluster.md").await;
    assert!(out.contains("node 5 votes") && out.ends_with("blue"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_secured() {
    let out = run("secure-a-cluster.md").await;
    assert!(out.contains("ada.pem and"), "{out}");
    assert!(out.contains(r#"{"value":"blue","version":1,"err":null}"#) && out.contains("node 4 votes"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_monitored() {
    let out = run("monitor.md").await;
    assert!(out.contains("traitwire_server_has_leader 1") && out.contains("[+]leader ok"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_machine_is_replaced() {
    let out = run("replace-a-dead-machine.md").await;
    assert!(out.contains("node 4 votes") && out.contains("node 2 has left"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_moves() {
    let out = run("move-to-new-machines.md").await;
    assert!(out.contains("node 6 votes") && out.contains("no"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_upgraded() {
    let out = run("upgrade.md").await;
    assert!(out.contains("[+]leader ok"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_commands_suffice_for_a_secured_cluster() {
    let commands = shell_lines(include_str!("../../../docs/operating/install.md"));
    assert!(commands.len() <= 10, "{commands:?}");
    let port = free_ports(3);
    let folder = tempfile::tempdir().unwrap();
    let commands = commands.join("\n").replace("7201", &port.to_string());
    let script = format!("set -eux; trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n{commands}");
    let (out, _) = run_script(&script, folder.path(), port).await;
    assert!(out.contains(&format!("https://127.0.0.1:{}", port + 2)) && out.ends_with("blue"), "{out}");
}

/// Each page is tested, and listed. `.ci/package` installs the package, because that needs root.
#[test]
fn the_limits_on_their_page_are_those_of_the_program() {
    let page = include_str!("../../../docs/operating/limits.md").replace(',', "");
    let limits = traitwire::Limits::default();
    let bodies = format!("Allow bodies of {} MiB", limits.body_bytes >> 20);
    assert!(include_str!("../../../docs/operating/balancers.md").contains(&bodies));
    for (row, limit) in [
        ("a request body or a WebSocket message", limits.body_bytes >> 20),
        ("the headers of a request", limits.header_bytes >> 10),
        ("the calls of a batch", limits.batch_calls),
        ("the open HTTP/2 requests of a connection", limits.http2_streams),
        ("a reply or the replies to a batch", limits.reply_bytes >> 20),
        ("a command such as a key with its value", traitwire_raft::COMMAND_BYTES_MAX >> 20),
        ("a key", traitwire_kv::store::KEY_BYTES_MAX),
        ("a transaction", traitwire_kv::services::kv::TXN_PARTS_MAX),
        ("the changes that watchers can catch up on", traitwire_kv::state::KEPT_BYTES_MAX >> 20),
        ("the ranges of a watch", traitwire_kv::services::watch::WATCH_RANGES_MAX),
    ] {
        assert!(page.contains(&format!("| {row} | {limit} ")), "{row}: {limit}");
    }
    // The last column of the table of memory has the limits of the largest node, which are the defaults.
    let (_, by_memory) = page.split_once("## Memory").unwrap();
    let mebibytes = |bytes: usize| format!("{} MiB", bytes >> 20);
    for (row, limit) in [
        ("open streams", limits.streams.to_string()),
        ("open connections", limits.connections.to_string()),
        ("running calls", limits.concurrent_calls.to_string()),
        ("request bodies", mebibytes(limits.total_body_bytes)),
        ("the decoded arguments of one call", mebibytes(limits.decoded_bytes)),
        ("what open streams keep", mebibytes(limits.total_stream_bytes)),
        ("unread replies", mebibytes(limits.unread_reply_bytes)),
        ("open HTTP/2 requests", mebibytes(limits.http2_request_bytes)),
        ("the buffers of connections", mebibytes(limits.connection_bytes)),
        ("the log in memory", mebibytes(traitwire_raft_core::core::LOG_CACHE_BYTES)),
    ] {
        let line = by_memory.lines().find(|line| line.starts_with(&format!("| {row} |")));
        assert!(line.is_some_and(|line| line.ends_with(&format!("| {limit} |"))), "{row}: {limit}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_rollout_shows_in_the_status_and_is_rolled_back() {
    let page = include_str!("../../../docs/operating/stopped-rollout.md");
    let mut rollout = Rollout::new().await;
    rollout.stop_halfway(Mistake::State, &[]).await;
    let said = rollout.run(&["status"]).await;
    let numbers = regex::Regex::new("[0-9a-f]{16}|[0-9]").unwrap();
    let (_, shown) = page.split_once("```text\n").unwrap();
    let (shown, _) = shown.split_once("```").unwrap();
    assert!(numbers.replace_all(&said, "N").contains(&*numbers.replace_all(shown, "N")), "{said}");

    let [_, followers @ ..] = rollout.ids;
    for id in followers {
        rollout.roll(id, &[RIGHT]).await;
    }
    rollout.has_kept_the_call().await;
    rollout.run(&["status", "--strict"]).await;
}

#[test]
fn each_failure_of_status_has_its_remedy() {
    let page = include_str!("../../../docs/operating/problems.md");
    let help = std::process::Command::new(env!("CARGO_BIN_EXE_traitwire")).args(["status", "--help"]).output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let codes: Vec<_> = help.split('`').skip(1).step_by(2).filter(|quoted| quoted.contains('_')).collect();
    assert_eq!(codes.len(), 4, "{help}");
    codes.iter().for_each(|code| assert!(page.contains(&format!("| `{code}` |")), "{code}"));
}

#[test]
fn no_page_is_forgotten() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/operating");
    let index = std::fs::read_to_string(folder.join("README.md")).unwrap();
    let tests = [
        include_str!("operating.rs"),
        include_str!("restore_page.rs"),
        include_str!("guide.rs"),
        include_str!("../program/page/console.rs"),
    ];
    for entry in std::fs::read_dir(folder).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if name != "README.md" && Path::new(&name).extension().is_some_and(|kind| kind == "md") {
            assert!(index.contains(&format!("]({name})")), "{name} is not listed");
            assert!(tests.iter().any(|test| test.contains(&*name)), "{name} is not tested");
        }
    }
}
