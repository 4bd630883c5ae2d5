//! What a machine runs, and the command line that starts it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::process::Command;

use super::{Machines, binary};
use crate::common::process::{ServerProcess, example, new_command, traitwire};
use crate::common::slow_disk::SlowDisk;

/// What a machine runs.
#[derive(Clone, Debug)]
pub(crate) enum Program {
    /// `traitwire serve` of the binary at this path.
    Store(PathBuf),
    /// `traitwire serve`, with at most this number of open descriptors.
    LimitedStore(usize),
    /// `serve` of the binary at this path, with at most this many bytes of memory.
    Small(PathBuf, u64),
    /// The same with its rows on a slow disk.
    OnSlowDisk(PathBuf, u64, Arc<SlowDisk>),
    /// The example `raft_log`.
    RaftLog,
    /// An example that has the command line of a node.
    Example(&'static str),
    /// The example of a replicated service with this name. It takes its data directory, its id, and the URLs of all
    /// nodes, without any options.
    Service(&'static str),
}

pub(super) struct CommandLine {
    binary: PathBuf,
    arguments: Vec<OsString>,
}

impl CommandLine {
    /// `BINARY serve`.
    fn serve(binary: PathBuf) -> Self {
        Self { binary, arguments: vec!["serve".into()] }
    }

    /// `BINARY serve` under a limit, such as `-n 64`. The shell replaces itself, so that signals reach the node.
    fn serve_with_ulimit(binary: &Path, limit: &str) -> Self {
        let script = format!(r#"ulimit {limit} && exec "$0" serve "$@""#);
        Self { binary: "sh".into(), arguments: vec!["-c".into(), script.into(), binary.into()] }
    }

    /// `BINARY serve` with at most this much memory. `ulimit -d` counts in KiB.
    fn serve_small(binary: &Path, bytes: u64) -> Self {
        Self::serve_with_ulimit(binary, &format!("-d {}", bytes / 1_024))
    }

    /// The same command with the variables of a slow disk. `env` replaces itself too.
    fn on(self, disk: &SlowDisk) -> Self {
        let variables = disk.variables().map(|(name, path)| format!("{name}={}", path.display()).into());
        Self { binary: "env".into(), arguments: [&variables[..], &[self.binary.into()], &self.arguments].concat() }
    }

    /// Starts the node, and waits until it listens.
    pub(super) async fn start(self) -> ServerProcess {
        ServerProcess::start_program(self.binary, self.arguments).await
    }

    pub(super) fn into_command(self) -> Command {
        let mut command = new_command(self.binary);
        command.args(self.arguments);
        command
    }
}

impl Machines {
    /// The command line of a machine: where it listens, where its data is, and `more`.
    pub(super) fn command_line(&self, id: u64, more: Vec<OsString>) -> CommandLine {
        let mut line = match &self.program {
            Program::Store(path) => CommandLine::serve(path.clone()),
            Program::LimitedStore(descriptors) => {
                CommandLine::serve_with_ulimit(&traitwire(), &format!("-n {descriptors}"))
            }
            Program::Small(path, bytes) => CommandLine::serve_small(path, *bytes),
            Program::OnSlowDisk(path, bytes, disk) => CommandLine::serve_small(path, *bytes).on(disk),
            Program::Example(name) => CommandLine::serve(binary(name)),
            Program::RaftLog => CommandLine { binary: example("raft_log"), arguments: Vec::new() },
            Program::Service(name) => CommandLine { binary: example(name), arguments: Vec::new() },
        };
        if matches!(self.program, Program::Service(_)) {
            line.arguments.push(self.data(id).into());
        } else {
            line.arguments.extend(self.options(id, &more));
        }
        line.arguments.extend(more);
        line
    }

    /// The options for the address, the data directory and, unless `more` has one, the election timeout.
    fn options(&self, id: u64, more: &[OsString]) -> Vec<OsString> {
        let listen = format!("127.0.0.1:{}", self.ports[&id]);
        let mut options: Vec<OsString> = vec!["--listen".into(), listen.into(), "--data".into(), self.data(id).into()];
        let has_own_timeout = more.iter().any(|argument| argument.to_string_lossy().starts_with("--election-timeout"));
        if !has_own_timeout && let Some(timeout) = self.election_timeout {
            let timeout_ms = timeout.as_millis();
            let option = match self.program {
                Program::RaftLog => format!("--election-timeout-ms={timeout_ms}"),
                _ => format!("--election-timeout={timeout_ms}ms"),
            };
            options.push(option.into());
        }
        options
    }

    /// The arguments that say which node this is, and how it reaches the others.
    pub(super) fn membership(&self, id: u64) -> Vec<OsString> {
        let mut arguments: Vec<OsString> = Vec::new();
        if matches!(self.program, Program::Service(_)) {
            arguments.push(id.to_string().into());
            for peer in self.ids() {
                arguments.push(self.route(id, peer).into());
            }
            return arguments;
        }
        arguments.push(format!("--id={id}").into());
        // `raft_log` takes only the other nodes. `serve` takes all of them.
        let lists_itself = !matches!(self.program, Program::RaftLog);
        for peer in self.ids() {
            if peer != id || lists_itself {
                arguments.push(format!("--peers={peer}={}", self.route(id, peer)).into());
            }
        }
        arguments
    }

    /// The URL by which one node reaches another.
    fn route(&self, from: u64, to: u64) -> String {
        match self.routes.get(&(from, to)) {
            Some(url) => url.clone(),
            None => self.url(to),
        }
    }
}
