//! A slow or failing disk costs one node, which stays within its memory and gets well afterwards.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::model::{Caller, Keys, Work};
use crate::common::burst::{BURST_PATIENCE, TOO_MANY_MEGABYTES, catch_up, small_cluster};
use crate::common::exit;
use crate::common::http_client;
use crate::common::machines::{Machines, PATIENCE, binary};
use crate::common::process::{Process, new_command};
use crate::common::wait::{promised, within};

const WRITES: &str = "write,writev,pwrite64,pwritev,fsync,fdatasync";
const SYNCS: &str = "fsync,fdatasync";

/// strace takes whole paths, so it gets each name that a numbered file may have during a test.
const FILE_NUMBERS: u64 = 1_000;

/// The load at a failing leader rewrites this many rows of 500 kB, which is more than three checkpoints hold.
const RING_ROWS: u64 = 128;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Log,
    Snapshots,
    /// Snapshots are written, and cannot be read back.
    UnreadableSnapshots,
    Tables,
    SmallFiles,
    /// No file gets its final name, and no directory is created. So rows reach neither a snapshot nor `tables-*`,
    /// while the log still grows.
    AllButLog,
    SlowSnapshots,
    SlowSyncs,
    /// Syncs of `tables-*` do not return, while those of the log do.
    HangingTables,
    /// Syncs of the log do not return, so the node cannot store the term of its successor.
    HangingLog,
}

impl Fault {
    /// What the node reports if its syncs do not return. `None` for the other faults.
    fn problem_of_hang(self) -> Option<&'static str> {
        match self {
            Self::HangingTables => Some("waiting for the disk"),
            Self::HangingLog => Some("has not finished a write"),
            _ => None,
        }
    }

    /// The paths that it strikes; none for all paths.
    fn paths(self, data: &Path) -> Vec<PathBuf> {
        let numbered = |name: &dyn Fn(u64) -> String| Vec::from_iter((0..FILE_NUMBERS).map(|it| data.join(name(it))));
        match self {
            Self::Log | Self::HangingLog => numbered(&|number| format!("wal-{number:016}.log")),
            Self::Snapshots | Self::UnreadableSnapshots | Self::SlowSnapshots => {
                numbered(&|number| format!("snapshot-{number}.tmp"))
            }
            Self::Tables | Self::HangingTables => {
                let names = std::fs::read_dir(data).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
                // After a spill there are two bases for a while.
                let mut paths = Vec::new();
                for tables in names.filter(|name| name.starts_with("tables-")) {
                    paths.push(data.join(&tables));
                    paths.extend(numbered(&|number| format!("{tables}/tables/{number}")));
                }
                paths
            }
            Self::SmallFiles => ["answers.json", "identity.tmp", "reserve.tmp"].map(|name| data.join(name)).into(),
            Self::AllButLog | Self::SlowSyncs => Vec::new(),
        }
    }

    /// Returns the `strace` that causes it.
    async fn begin(self, machines: &Machines, id: u64) -> Process {
        let (calls, effect) = match self {
            Self::Log | Self::Snapshots | Self::Tables | Self::SmallFiles => (WRITES, "error=EIO"),
            Self::UnreadableSnapshots => ("pread64", "error=EIO"),
            Self::AllButLog => ("/^(mkdir|rename)", "error=ENOSPC"),
            Self::SlowSnapshots => (SYNCS, "delay_enter=5s"),
            Self::SlowSyncs => (SYNCS, "delay_enter=300ms"),
            Self::HangingTables | Self::HangingLog => (SYNCS, "delay_enter=1000s"),
        };
        let mut command = new_command("strace");
        if self == Self::Tables {
            // A spill would otherwise escape to a fork, whose paths are not known beforehand.
            command.args([&format!("-etrace={calls},linkat"), "-einject=linkat:error=ENOSPC"]);
        } else {
            command.arg(format!("-etrace={calls}"));
        }
        command.args(["-f", "-s0", &format!("-einject={calls}:{effect}")]);
        for path in self.paths(&machines.data(id)) {
            command.arg("-P").arg(path);
        }
        command.args(["-p", &machines.process(id).pid().to_string()]);
        let mut strace = Process::start(&mut command).expect("strace is installed");
        strace.logged(&["attached"]).await;
        strace
    }

    /// Ends the fault, which must have struck, and waits until the node is well. It may exit, but not abort.
    async fn end(self, mut strace: Process, machines: &mut Machines, id: u64) {
        let hangs = self.problem_of_hang().is_some();
        let is_slow = hangs || matches!(self, Self::SlowSnapshots | Self::SlowSyncs);
        // strace logs a call once it returns. That one hangs shows in the node's problem.
        if !hangs {
            strace.logged(&[if is_slow { "(DELAYED)" } else { "(INJECTED)" }]).await;
        }
        strace.kill().await;
        let began = Instant::now();
        within(BURST_PATIENCE, format!("node {id} to get well"), async {
            while !is_ready(machines, id).await || machines.status(id).await.is_none_or(|it| it.problem.is_some()) {
                if !machines.running.get_mut(&id).unwrap().is_running() {
                    let (code, log) = machines.exited(id).await;
                    promised!(code == Some(exit::FAILED) && !is_slow, "node {id} has ended with {code:?}:\n{log}");
                    machines.start_together(&[id], |_| Vec::new()).await;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
        .await;
        catch_up(machines).await;
        println!("{self:?}: node {id} was well {:?} after the fault", began.elapsed());
    }
}

async fn is_ready(machines: &Machines, id: u64) -> bool {
    http_client().get(machines.url(id) + "/readyz").send().await.is_ok_and(|response| response.status().is_success())
}

async fn at_a_follower(fault: Fault) {
    let mut machines = small_cluster(3, binary("model")).await;
    let caller = Caller::default();
    let work = Work::rows(1, 1_000_000);
    let leader = machines.leader().await;
    let follower = leader % 3 + 1;
    let strace = fault.begin(&machines, follower).await;
    // The follower may exit, so the burst does not look at it.
    let process = machines.running.remove(&follower).unwrap();
    let done = caller.burst(&mut machines, &[leader], &work, TOO_MANY_MEGABYTES, Keys::Without).await;
    // However many the leader has refused, the follower gets more rows than fit in its memory.
    let rest = TOO_MANY_MEGABYTES..2 * TOO_MANY_MEGABYTES - done;
    caller.insist(&machines, leader, &work, rest, Keys::With).await;
    println!("{fault:?}: the follower holds {:?} bytes", process.resident_bytes());
    machines.running.insert(follower, process);
    fault.end(strace, &mut machines, follower).await;
    caller.check(&machines).await;
}

async fn at_the_leader(fault: Fault) {
    let mut machines = small_cluster(3, binary("model")).await;
    let caller = Caller::default();
    let work = Work::rows(1, 500_000);
    caller.insist(&machines, 1, &work, 0..RING_ROWS / 2, Keys::With).await;
    super::super::jobs::tables(&machines, machines.leader().await).await;
    let failing = machines.leader().await;
    let healthy = failing % 3 + 1;
    let strace = fault.begin(&machines, failing).await;
    let began = Instant::now();
    let mut longest = Duration::ZERO;
    let mut rows = (0..RING_ROWS).step_by(8).cycle();
    let mut write = async || {
        let first = rows.next().unwrap();
        let began = Instant::now();
        caller.insist(&machines, healthy, &work, first..first + 8, Keys::With).await;
        longest = longest.max(began.elapsed());
    };
    let has_made_way = async || {
        let leader = machines.status_of(healthy).await.leader;
        let shows_fault = if let Some(problem) = fault.problem_of_hang() {
            let status = machines.status_of(failing).await;
            status.leader != Some(failing) && status.problem.is_some_and(|text| text.contains(problem))
        } else {
            !is_ready(&machines, failing).await
        };
        leader.is_some_and(|leader| leader != failing) && shows_fault
    };
    // No command waits for a small file, so its errors are no reason to hand over.
    if fault != Fault::SmallFiles {
        while !has_made_way().await {
            promised!(began.elapsed() < 2 * PATIENCE, "node {failing} still leads, or is ready");
            write().await;
        }
        println!("{fault:?}: the leader had made way after {:?}", began.elapsed());
    }
    for _ in 0..RING_ROWS / 8 {
        write().await;
    }
    println!("{fault:?}: writes have waited for at most {longest:?}");
    promised!(fault == Fault::SmallFiles || has_made_way().await, "node {failing} leads again, or is ready again");
    fault.end(strace, &mut machines, failing).await;
    caller.insist(&machines, failing, &work, 0..8, Keys::With).await;
    caller.check(&machines).await;
}

macro_rules! faults {
    ($($name:ident: $test:ident, $fault:ident;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "slow: long load, and needs strace"]
        async fn $name() {
            $test(Fault::$fault).await;
        }
    )*};
}

faults! {
    a_follower_with_slow_syncs_stays_within_its_memory: at_a_follower, SlowSyncs;
    a_follower_with_slow_snapshots_stays_within_its_memory: at_a_follower, SlowSnapshots;
    a_follower_that_cannot_write_snapshots_stays_within_its_memory: at_a_follower, Snapshots;
    a_follower_that_can_write_only_its_log_stays_within_its_memory: at_a_follower, AllButLog;
    a_leader_that_cannot_write_its_log_makes_way: at_the_leader, Log;
    a_leader_that_cannot_write_snapshots_makes_way: at_the_leader, Snapshots;
    a_leader_that_cannot_read_its_new_snapshots_makes_way: at_the_leader, UnreadableSnapshots;
    a_leader_that_cannot_write_its_tables_makes_way: at_the_leader, Tables;
    a_leader_whose_tables_hang_makes_way: at_the_leader, HangingTables;
    a_leader_whose_log_hangs_makes_way_and_says_so: at_the_leader, HangingLog;
    a_leader_that_cannot_write_its_small_files_stops_no_write: at_the_leader, SmallFiles;
}
