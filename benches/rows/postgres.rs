//! PostgreSQL on three nodes: a primary that waits for either of its two standbys, and pgbench as its callers.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use procfs::process::{Stat, all_processes};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;

use crate::callers::TASK_BYTES;
use crate::common::process::{Process, free_ports, new_command};
use crate::common::slow_disk::SlowDisk;
use crate::common::wait::{PATIENCE, until};
use crate::cost::Cost;

/// PostgreSQL refuses to run as root, so root runs it as the user `nobody`.
const NOBODY: u32 = 65_534;

/// The default log would cause a checkpoint every few seconds.
const SETTINGS: &str = "
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
max_wal_size = 8GB
";

/// How long one of its commands may take. Filling the table takes longest.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(900);

/// The directory of PostgreSQL's programs, if the variable `POSTGRES` names one.
pub(crate) fn programs() -> Option<PathBuf> {
    let programs = std::env::var_os("POSTGRES").map(PathBuf::from);
    if programs.is_none() {
        eprintln!("PostgreSQL is left out: set POSTGRES to the directory of its `initdb`");
    }
    programs
}

/// The statements that create the table `jobs` with this many rows, numbered from 0.
pub(crate) fn jobs(rows: u64) -> Vec<String> {
    let columns = "number bigserial, task text NOT NULL, attempt int NOT NULL DEFAULT 0, worker text";
    let numbers = format!("generate_series(0, {rows} - 1) AS number");
    vec![
        format!("CREATE TABLE jobs ({columns})"),
        format!("INSERT INTO jobs SELECT number, repeat('v', {TASK_BYTES}) FROM {numbers}"),
        format!("SELECT setval('jobs_number_seq', {rows} + 1)"),
        "ALTER TABLE jobs ADD PRIMARY KEY (number)".to_owned(),
    ]
}

/// What each node runs on.
pub(crate) struct Machine {
    pub(crate) cache_mib: u64,
    pub(crate) disk: Option<Arc<SlowDisk>>,
}

pub(crate) struct Postgres {
    /// The directory with its programs.
    programs: PathBuf,
    machine: Machine,
    /// That of the primary. Those of the standbys follow.
    port: u16,
    nodes: Vec<Process>,
    directory: TempDir,
}

impl Postgres {
    /// Starts a cluster with the tables that these statements create.
    pub(crate) async fn start(programs: PathBuf, machine: Machine, statements: &[String]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o777)).unwrap();
        let mut cluster = Self { programs, machine, port: free_ports(3), nodes: Vec::new(), directory };
        succeed(cluster.command("initdb").args(["--auth=trust", "--username=bench", "--locale=C", "0"])).await;
        let settings = cluster.directory.path().join("0/postgresql.conf");
        std::fs::write(&settings, std::fs::read_to_string(&settings).unwrap() + SETTINGS).unwrap();
        cluster.start_node().await;
        for statement in statements {
            cluster.run(statement).await;
        }
        cluster.run("VACUUM ANALYZE").await;
        for standby in ["1", "2"] {
            let options = ["--write-recovery-conf", "--checkpoint=fast", "--pgdata", standby];
            succeed(cluster.command("pg_basebackup").args(options)).await;
            cluster.start_node().await;
        }
        cluster.run("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'").await;
        cluster.run("SELECT pg_reload_conf()").await;
        until(PATIENCE, "two standbys", async || {
            let count = cluster.run("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'").await;
            (count.trim() == "2").then_some(())
        })
        .await;
        cluster
    }

    async fn start_node(&mut self) {
        let number = self.nodes.len() as u16;
        let port = (self.port + number).to_string();
        let mut server = self.command("postgres");
        server.arg(format!("--shared_buffers={}MB", self.machine.cache_mib));
        server.envs(self.machine.disk.iter().flat_map(|disk| disk.variables()));
        self.nodes.push(Process::start(server.args(["-D", &number.to_string(), "-p", &port])).unwrap());
        until(PATIENCE, "PostgreSQL", async || {
            let status = self.command("pg_isready").args(["--quiet", "--port", &port]).status().await.unwrap();
            status.success().then_some(())
        })
        .await;
    }

    fn command(&self, program: &str) -> Command {
        let mut command = new_command(self.programs.join(program));
        command.current_dir(self.directory.path()).env("PGPORT", self.port.to_string());
        command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "bench"), ("PGDATABASE", "postgres")]);
        if self.directory.path().metadata().unwrap().uid() == 0 {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    async fn run(&self, statement: &str) -> String {
        succeed(self.command("psql").args(["--no-psqlrc", "--tuples-only", "--command", statement])).await
    }

    /// Reads the primary's files of rows into the system's cache.
    pub(crate) async fn warm(&self) {
        let mut find = new_command("find");
        find.arg(self.directory.path().join("0/base"));
        succeed(find.args("-type f -exec dd if={} of=/dev/null bs=1M status=none ;".split(' '))).await;
    }

    /// Runs a script of pgbench as prepared statements. The CPU time of connecting and preparing is left out.
    pub(crate) async fn measure(&self, script: &str, connections: usize, time: Duration) -> Cost {
        // pgbench 15 misreads a variable at the very end of a file.
        std::fs::write(self.directory.path().join("script.sql"), format!("{script};\n")).unwrap();
        let (_, used_to_connect) = self.pgbench(connections, "--transactions=1").await;
        let (report, used) = self.pgbench(connections, &format!("--time={}", time.as_secs())).await;
        let calls = number_after(&report, "number of transactions actually processed: ");
        let cpu_us = used.saturating_sub(used_to_connect).as_secs_f64() * 1e6 / calls;
        Cost { per_second: number_after(&report, "tps = "), cpu_us }
    }

    /// Returns the report of pgbench, and the CPU time of all three nodes meanwhile.
    async fn pgbench(&self, connections: usize, length: &str) -> (String, Duration) {
        let used_before = self.used();
        let mut pgbench = self.command("pgbench");
        pgbench.args(["--no-vacuum", "--protocol=prepared", "--file=script.sql", length]);
        let report = succeed(pgbench.arg(format!("--client={connections}"))).await;
        // A process that exits between two reads of `used` would be missed.
        tokio::time::sleep(Duration::from_millis(300)).await;
        (report, self.used().saturating_sub(used_before))
    }

    /// The servers and their children.
    fn processes(&self) -> Vec<Stat> {
        let servers: Vec<_> = self.nodes.iter().map(|node| node.pid().cast_signed()).collect();
        let all = all_processes().unwrap().filter_map(|process| process.ok()?.stat().ok());
        all.filter(|process| servers.contains(&process.pid) || servers.contains(&process.ppid)).collect()
    }

    /// The CPU time of all its processes, including those that have exited.
    fn used(&self) -> Duration {
        self.processes().iter().map(used_with_children).sum()
    }

    /// Sends `STOP` or `CONT` to all its processes.
    pub(crate) async fn signal(&self, name: &str) {
        let pids = self.processes().into_iter().map(|process| process.pid.to_string());
        // This fails if a worker has just exited, and still signals the others.
        new_command("kill").args(["-s", name]).args(pids).output().await.unwrap();
    }
}

/// The CPU time of a process, and of the children that it has waited for.
fn used_with_children(process: &Stat) -> Duration {
    let ticks = process.utime + process.stime + (process.cutime + process.cstime).cast_unsigned();
    Duration::from_secs_f64(ticks as f64 / procfs::ticks_per_second() as f64)
}

async fn succeed(command: &mut Command) -> String {
    let Ok(output) = timeout(COMMAND_TIME_MAX, command.kill_on_drop(true).output()).await else {
        panic!("{command:?} has not finished within {COMMAND_TIME_MAX:?}");
    };
    let output = output.unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn number_after(report: &str, label: &str) -> f64 {
    let (_, rest) = report.split_once(label).unwrap();
    rest.split_whitespace().next().unwrap().parse().unwrap()
}
