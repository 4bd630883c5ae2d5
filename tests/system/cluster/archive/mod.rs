//! An operator keeps an archive of a job queue, looks into it, and undoes mistakes with it.

mod archiver;
mod guards;
mod incident;
mod past;
mod proofs;
mod rerun;
mod tasks;

use std::path::PathBuf;
use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;
use traitwire::RpcClient;
use traitwire_raft::services::rsm::{Rsm as _, RsmStub};

use super::jobs::{JobsStub, connect};
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program, binary, copy_directory};
use crate::common::process::{Process, new_command};
use crate::common::wait::{until, within};

/// A cluster, by default of the job queue, and a directory in which its operator works.
struct Site {
    /// The example that it runs.
    program: &'static str,
    machines: Machines,
    directory: TempDir,
    /// The variables of the operator's shell.
    variables: Vec<(&'static str, String)>,
}

/// What a command has returned and printed.
#[derive(Debug)]
struct Ran {
    code: i32,
    out: String,
    error: String,
}

impl Site {
    async fn start(nodes: u64, options: &[&str]) -> Self {
        Self::start_example("jobs", nodes, options).await
    }

    async fn start_example(program: &'static str, nodes: u64, options: &[&str]) -> Self {
        let mut machines = Machines::with_program(nodes, Program::Example(program)).await;
        machines.start_all(options).await;
        machines.settled().await;
        // A pause needs the newest version, and each rise would make the archiver take another backup.
        let rsm = RsmStub::new(RpcClient::new(machines.url(machines.leader().await), 0));
        until(PATIENCE, "the newest versions", async || {
            let versions = rsm.versions().await.ok()?.versions;
            versions.iter().all(|info| info.version == info.newest).then_some(())
        })
        .await;
        Self { program, ..Self::beside(machines) }
    }

    fn beside(machines: Machines) -> Self {
        let variables = ["JOBS_ENDPOINTS", "LEDGER_ENDPOINTS", "NOTES_ENDPOINTS", "SHOP_ENDPOINTS"]
            .map(|name| (name, machines.urls().join(",")))
            .into();
        let site = Self { program: "jobs", machines, directory: tempfile::tempdir().unwrap(), variables };
        std::fs::create_dir(site.path("archive")).unwrap();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn jobs(&self) -> JobsStub {
        connect(&self.machines)
    }

    /// `line` has the arguments, separated by spaces.
    fn command(&self, line: &str) -> Command {
        let mut command = new_command(binary(self.program));
        command.args(line.split(' ')).current_dir(self.directory.path()).envs(self.variables.iter().cloned());
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    async fn run(&self, line: &str) -> Ran {
        let output = within(2 * PATIENCE, line, self.command(line).output()).await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Ran { code: output.status.code().unwrap(), out: text(output.stdout), error: text(output.stderr) }
    }

    /// Runs a command that must succeed, and returns its output.
    async fn out(&self, line: &str) -> String {
        let ran = self.run(line).await;
        assert_eq!(ran.code, exit::SUCCESS, "{line}: {ran:?}");
        ran.out
    }

    /// The same for one that prints lines of JSON.
    async fn lines(&self, line: &str) -> Vec<Value> {
        json_lines(&self.out(line).await)
    }

    async fn assert_fails(&self, line: &str, code: i32, parts: &[&str]) {
        let ran = self.run(line).await;
        assert!(ran.code == code && parts.iter().all(|part| ran.error.contains(part)), "{line}: {parts:?}: {ran:?}");
    }

    fn start_archiver(&self) -> Process {
        Process::start(&mut self.command("backup --follow --out archive")).unwrap()
    }

    /// Starts an archiver, and waits for the backup that it takes.
    async fn follow(&self) -> Process {
        let mut archiver = self.start_archiver();
        archiver.logged(&["saved revision"]).await;
        archiver
    }

    /// The report of `backup verify`. `None` while the archive has no backup.
    async fn verify(&self) -> Option<Value> {
        let report: Value = serde_json::from_str(&self.run("backup verify archive --json").await.out).ok()?;
        if report["spans"].is_array() { Some(report) } else { None }
    }

    /// Waits until the archive can restore all calls so far, and returns a revision that has them.
    async fn archived(&self) -> u64 {
        let revision = self.lines("state tables --json").await[0]["revision"].as_u64().unwrap();
        self.wait_for_archive(revision).await
    }

    /// Adds a job, and waits until the archive can restore it. Returns its revision.
    async fn add_archived(&self, task: &str) -> u64 {
        self.jobs().add(task.to_owned()).await.unwrap();
        self.archived().await
    }

    /// An idle archiver takes its time with entries that change nothing, so this waits for the last call up to here.
    async fn wait_for_archive(&self, revision: u64) -> u64 {
        let calls = json_lines(&self.run(&format!("log --until {revision}")).await.out);
        let last_call = calls.last().expect("there was a call")["revision"].as_u64().unwrap();
        until(2 * PATIENCE, "an archive with the last call", async || {
            let last = self.verify().await?["spans"].as_array()?.last()?["last"]["revision"].as_u64()?;
            if last >= last_call { Some(last_call) } else { None }
        })
        .await
    }

    /// The lines of an export between its first and its last, which name the revision.
    async fn data(&self, options: &str) -> Vec<Value> {
        let lines = self.lines(format!("state export {options}").trim_end()).await;
        lines[1..lines.len() - 1].to_vec()
    }

    /// Stops the only node, and starts it with a copy of this directory.
    async fn replace_data(&mut self, with: &str) {
        self.machines.kill(1).await;
        self.machines.wipe(1);
        copy_directory(&self.path(with), &self.machines.data(1));
        self.machines.start(1, &[]).await;
        self.machines.leader().await;
    }

    /// The data of the cluster that `restore` has written to a directory.
    async fn data_of_restored(&self, directory: &str) -> Vec<Value> {
        let names = std::fs::read_dir(self.path(directory)).unwrap().map(|entry| entry.unwrap().file_name());
        let snapshot = names.map(|name| name.into_string().unwrap()).find(|name| name.contains(".snap")).unwrap();
        self.data(&format!("--from {directory}/{snapshot}")).await
    }
}

async fn stop(mut archiver: Process) {
    archiver.signal("TERM").await;
    assert_eq!(archiver.exited().await.code(), Some(exit::SUCCESS));
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}
