//! Runs the shell commands of a document as one script.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use regex::{Captures, Regex};

use super::permit::Permit;
use super::process::{guard_group, new_command};

/// How long all commands of a script may take together.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(120);

/// The port that the commands of a document use. A cluster has the two after it too.
const DOCUMENT_PORT: u16 = 7101;

/// The first line of each script. It stops at the first failure, traces its commands, and leaves no node behind.
const PRELUDE: &str = "set -eux -o pipefail; trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n";

/// The lines of all blocks of shell commands.
pub(crate) fn shell_lines(document: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    // The first piece is the text before the first block.
    for rest in document.split("```sh\n").skip(1) {
        let (block, _) = rest.split_once("\n```").expect("each block is closed");
        lines.extend(block.lines());
    }
    lines
}

/// The shell commands of a document as a script: without those that build and test the workspace, on the three ports
/// from `port`, and with short measurements.
pub(crate) fn local_script(document: &str, port: u16) -> String {
    let mut script = String::from(PRELUDE);
    for line in shell_lines(document) {
        // The binary is already built, and `run_script` puts it in the path.
        if line.starts_with("cargo ") || line.starts_with("export PATH=") {
            continue;
        }
        script.push_str(&local_line(line, port));
        script.push('\n');
    }
    script
}

/// Adapts one command to a machine on which other tests run at the same time.
fn local_line(line: &str, port: u16) -> String {
    let mut line = with_ports(line, port);
    // These two would use the default port, which the document does not name.
    line = line.replace("traitwire serve", &format!("traitwire serve --listen 127.0.0.1:{port}"));
    line = line.replace("traitwire cluster", &format!("traitwire cluster --port {port}"));
    line = line.replace("traitwire bench kv", "traitwire bench kv --rounds 1 --seconds 1");
    // A busy machine may need more time to start a node.
    line = line.replace("curl --retry 9", "curl --retry 60 --retry-delay 1");
    if line.starts_with("curl ") {
        // Without `--fail`, curl succeeds even if the server answers with an error.
        line = line.replacen("curl", "curl --fail --silent --show-error --max-time 20", 1);
    }
    line
}

/// Replaces the three ports of a document by those from `first` on. It makes a single pass, because a new port can
/// contain an old one, as 27101 contains 7101.
pub(crate) fn with_ports(line: &str, first: u16) -> String {
    let document_ports = format!("{DOCUMENT_PORT}|{}|{}", DOCUMENT_PORT + 1, DOCUMENT_PORT + 2);
    let local_port = |found: &Captures<'_>| {
        let offset = found[0].parse::<u16>().unwrap() - DOCUMENT_PORT;
        (first + offset).to_string()
    };
    Regex::new(&document_ports).unwrap().replace_all(line, local_port).into_owned()
}

/// Runs a script in a directory, with `traitwire` in its path and the endpoint at `port` in its environment. Returns
/// what it has printed on standard output and on standard error.
///
/// # Panics
/// If the script fails or does not exit in time.
pub(crate) async fn run_script(script: &str, directory: &Path, port: u16) -> (String, String) {
    run_script_within(SCRIPT_TIMEOUT, script, directory, port).await
}

/// Like [`run_script`], with another time limit.
///
/// # Panics
/// If the script fails or does not exit in time.
pub(crate) async fn run_script_within(limit: Duration, script: &str, directory: &Path, port: u16) -> (String, String) {
    // A script may start a cluster of three.
    let _permit = Permit::for_nodes(3).await;
    let binary_directory = Path::new(env!("CARGO_BIN_EXE_traitwire")).parent().unwrap();
    let path = format!("{}:{}", binary_directory.display(), std::env::var("PATH").unwrap());
    let bash = new_command("bash")
        .args(["-c", script])
        .current_dir(directory)
        .env("PATH", path)
        // Printing a backtrace can stop a node for longer than its election timeout.
        .env("RUST_BACKTRACE", "0")
        .env("TRAITWIRE_ENDPOINTS", format!("http://127.0.0.1:{port}"))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // In a group of its own, the script can be killed together with the nodes that it has started.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let _guard = guard_group(bash.id().unwrap()).unwrap();
    let group = format!("-{}", bash.id().unwrap());
    let Ok(output) = tokio::time::timeout(limit, bash.wait_with_output()).await else {
        // The test fails whether or not this succeeds.
        let _ = new_command("kill").args(["-KILL", "--", &group]).status().await;
        panic!("the script did not exit within {limit:?}: {script}");
    };
    let output = output.unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "the script must succeed:\n{script}\n---\n{stdout}\n---\n{stderr}");
    (stdout, stderr)
}
