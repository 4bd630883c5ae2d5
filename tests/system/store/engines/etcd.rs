//! A member of etcd as a process, with its data in memory.

use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tokio::process::Command;
use traitwire_kv::kv_raft::client::ClusterKvClient;

use crate::common::process::{Process, free_ports, new_command};
use crate::common::wait::{PATIENCE, until};

/// A cluster.
pub(crate) struct Etcd {
    pub(crate) urls: Vec<String>,
    pub(crate) members: Vec<Process>,
    commands: Vec<Command>,
    // After the processes, which write to it.
    _folder: TempDir,
}

/// The programs that this run is to use.
pub(crate) fn programs() -> Vec<PathBuf> {
    let programs = std::env::var_os("TRAITWIRE_ETCD").filter(|programs| !programs.is_empty());
    std::env::split_paths(&programs.expect("there is no etcd to test with: name one with TRAITWIRE_ETCD")).collect()
}

impl Etcd {
    /// Starts a cluster of this many members, and waits until it answers.
    pub(crate) async fn start(program: &Path, members: u16) -> Self {
        let started = Self::begin(program, members, "http", &[]);
        let kv = started.client();
        until(PATIENCE, "etcd to answer", || async { kv.stub().get("any").await.ok() }).await;
        started
    }

    /// Starts the members with more arguments.
    pub(crate) fn begin(program: &Path, members: u16, scheme: &str, more: &[&str]) -> Self {
        let memory = Path::new("/dev/shm");
        let folder = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }.unwrap();
        let first_port = free_ports(2 * members);
        let url = |scheme: &str, port: u16| format!("{scheme}://127.0.0.1:{port}");
        let urls: Vec<_> = (first_port..first_port + members).map(|port| url(scheme, port)).collect();
        let peer_urls = (first_port + members..first_port + 2 * members).map(|port| url("http", port));
        let peers: Vec<_> = (0..).zip(peer_urls).map(|(place, url)| format!("m{place}={url}")).collect();
        let command = |(url, peer): (&String, &String)| {
            let (name, peer_url) = peer.split_once('=').unwrap();
            let mut command = new_command(program);
            command.args(["--name", name, "--initial-cluster", &peers.join(","), "--log-level", "error"]);
            command.args(["--listen-client-urls", url, "--advertise-client-urls", url]);
            command.args(["--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url]);
            command.args(more).arg("--data-dir").arg(folder.path().join(name));
            command
        };
        let mut commands: Vec<_> = urls.iter().zip(&peers).map(command).collect();
        let members = commands.iter_mut().map(|command| Process::start(command).unwrap()).collect();
        Self { urls, members, commands, _folder: folder }
    }

    /// Stops a member in an orderly way, and starts it again.
    pub(crate) async fn restart(&mut self, place: usize) {
        self.members[place].signal("TERM").await;
        self.members[place].exited().await;
        self.members[place] = Process::start(&mut self.commands[place]).unwrap();
    }

    pub(crate) fn client(&self) -> ClusterKvClient {
        ClusterKvClient::etcd(self.urls.clone())
    }
}
