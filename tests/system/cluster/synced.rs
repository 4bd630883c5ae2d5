//! A majority syncs each put before it is acknowledged: the system calls of the nodes show it.
//!
//! The test runs with `--ignored`, and needs strace.
use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::task::JoinSet;
use traitwire::{KVError, KvClient};

use crate::common::machines::Machines;
use crate::common::process::{new_command, signal};
use crate::common::wait::soon;

/// How many clients put at the same time, and how often each of them.
const CLIENTS: usize = 16;
const PUTS: usize = 20;

/// Seconds since 1970.
type Seconds = f64;

/// Traces one process until it is dropped.
struct Tracer {
    process: Child,
    file: std::path::PathBuf,
}

impl Tracer {
    /// Begins to trace.
    async fn attach(pid: u32, folder: &TempDir) -> Self {
        let file = folder.path().join(pid.to_string());
        let mut command = new_command("strace");
        // All threads, wall time, durations, and enough of what is written to find values in it.
        command.args(["-f", "-ttt", "-T", "-s", "1000000", "-e", "trace=pwrite64,fdatasync", "-o"]);
        command.arg(&file).arg("-p").arg(pid.to_string());
        let mut process = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().expect("strace is installed");
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let first = soon(lines.next_line()).await.unwrap().unwrap_or_default();
        // The tracer reports each thread, and a full pipe would stop it.
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        assert!(first.contains("attached"), "strace may not trace: {first}");
        Self { process, file }
    }

    /// Ends the trace and returns it.
    async fn end(mut self) -> String {
        signal(self.process.id().unwrap(), "INT").await;
        soon(self.process.wait()).await.unwrap();
        String::from_utf8_lossy(&std::fs::read(&self.file).unwrap()).into_owned()
    }
}

/// The time at which each of these values was first durable on the disk of the traced node.
fn synced_at(trace: &str, values: &[String]) -> BTreeMap<String, Seconds> {
    let mut written: Vec<&String> = Vec::new();
    let mut synced = BTreeMap::new();
    for line in trace.lines() {
        if line.contains("pwrite64(") {
            written.extend(values.iter().filter(|value| line.contains(value.as_str())));
        } else if line.contains("fdatasync") && line.contains(" = 0 <") {
            // Only the thread of the disk writes and syncs, so that all written before was written when the sync began.
            let mut words = line.split_whitespace().skip(1);
            let time: Seconds = words.next().unwrap().parse().unwrap();
            let lasted: Seconds = line.rsplit('<').next().unwrap().trim_end_matches('>').parse().unwrap();
            let end = if line.contains("resumed") { time } else { time + lasted };
            // A client that repeats a put has it written again, perhaps after the first copy was acknowledged.
            for value in written.drain(..) {
                synced.entry(value.clone()).or_insert(end);
            }
        }
    }
    synced
}

/// The values that were acknowledged before `majority` of the nodes had synced them.
fn too_early(
    acknowledged: &BTreeMap<String, Seconds>,
    nodes: &[BTreeMap<String, Seconds>],
    majority: usize,
) -> Vec<String> {
    let is_early = |(value, at): &(&String, &Seconds)| {
        nodes.iter().filter(|node| node.get(*value).is_some_and(|synced| synced < *at)).count() < majority
    };
    acknowledged.iter().filter(is_early).map(|(value, _)| value.clone()).collect()
}

fn now() -> Seconds {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs_f64()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn a_majority_has_synced_each_put_before_it_is_acknowledged() {
    // Without proxies, which would run in this busy process and hold up traced nodes even more.
    let machines = Machines::bootstrapped(3).await;
    let folder = tempfile::tempdir().unwrap();
    let mut tracers = Vec::new();
    for node in machines.running.values() {
        tracers.push(Tracer::attach(node.pid(), &folder).await);
    }
    let mut putting = JoinSet::new();
    for place in 0..CLIENTS {
        let client = machines.client(machines.ids());
        putting.spawn(async move {
            let key = format!("k{place}");
            let mut acknowledged = Vec::new();
            let mut version = 0;
            while acknowledged.len() < PUTS {
                let value = format!("<put {place}.{version}.{}>", fastrand::u32(..));
                let result = soon(client.put(&key, &value, version)).await;
                if result.is_ok() {
                    acknowledged.push((value, now()));
                    version += 1;
                } else {
                    // A client that has not found a slow leader in time lets a follower pass its puts on. If such a put
                    // is late too, it is not acknowledged, and may still take the version.
                    assert!(matches!(result, Err(KVError::Maybe | KVError::Version)), "{result:?}");
                    version = soon(client.get(&key)).await.map_or(0, |(_, version)| version);
                }
            }
            acknowledged
        });
    }
    let acknowledged: BTreeMap<_, _> = putting.join_all().await.into_iter().flatten().collect();
    let values: Vec<_> = acknowledged.keys().cloned().collect();
    let mut nodes = Vec::new();
    for tracer in tracers {
        nodes.push(synced_at(&tracer.end().await, &values));
    }
    assert_eq!(too_early(&acknowledged, &nodes, 2), Vec::<String>::new(), "acknowledged before a majority had it");
}

#[test]
fn an_acknowledgement_before_the_sync_is_noticed() {
    let values = ["<put 1>", "<put 2>", "<put 3>"].map(String::from);
    let trace = r#"
7 100.0 pwrite64(9, "...<put 1>...", 13, 0) = 13 <0.1>
7 101.0 fdatasync(9)   = 0 <0.5>
7 102.0 pwrite64(9, "<put 1><put 2>", 13, 13) = 13 <0.1>
7 103.0 fdatasync(9 <unfinished ...>
7 104.0 <... fdatasync resumed>) = 0 <1.0>
7 105.0 pwrite64(9, "...<put 3>...", 13, 26) = 13 <0.1>
"#;
    let synced = [synced_at(trace, &values)];
    assert_eq!(synced[0], BTreeMap::from([("<put 1>".to_owned(), 101.5), ("<put 2>".to_owned(), 104.0)]));
    let at = |times: [Seconds; 3]| values.iter().cloned().zip(times).collect();
    assert_eq!(too_early(&at([101.6, 104.1, 109.0]), &synced, 1), ["<put 3>"]);
    assert_eq!(too_early(&at([101.4, 103.9, 104.0]), &synced, 1), values);
    assert_eq!(too_early(&at([101.6, 104.1, 109.0]), &synced, 2), values);
}
