//! The example `jobs` with many jobs, and with more bytes than memory.

use std::io::{Read, Write};
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::callers::{CALLERS, TASK_BYTES, print, rate, rate_during, repeat};
use crate::common::machines::{Machines, Program, binary};
use crate::common::process::new_command;
use crate::common::wait::until;
use crate::cost::peak_memory_mib;
use crate::jobs::{JobsStub, agree, connect, tables};

const BACKUPS: usize = 20;
const KILLS: usize = 7;
const MEMORY_BYTES: u64 = 512 << 20;
const LARGE_TASK_BYTES: usize = 4_300;
const WAIT_MAX: Duration = Duration::from_secs(900);

/// The callers during backups and transfers.
pub(crate) const FEW_CALLERS: usize = 16;

async fn cluster(program: Program) -> (Machines, JobsStub) {
    let mut machines = Machines::with_program(3, program).await.with_default_election_timeout();
    machines.start_all(&[]).await;
    machines.settled().await;
    let jobs = connect(&machines);
    (machines, jobs)
}

pub(crate) async fn add(jobs: &JobsStub, bytes: usize) {
    jobs.add("v".repeat(bytes)).await.unwrap();
}

/// Adds a job and finishes the oldest.
pub(crate) async fn turn_over(jobs: &JobsStub) {
    add(jobs, TASK_BYTES).await;
    let job = jobs.take(3_600).await.unwrap().unwrap();
    jobs.finish(job.number, job.attempt, String::new()).await.unwrap();
}

pub(crate) async fn back_up(machines: &Machines, binary: &Path) {
    let mut backup = new_command(binary);
    backup.args(["backup", "--out", "-", "--endpoints", &machines.url(machines.leader().await)]);
    assert!(backup.stdout(Stdio::null()).stderr(Stdio::null()).status().await.unwrap().success());
}

pub(crate) async fn term(machines: &Machines) -> u64 {
    machines.status_of(machines.leader().await).await.term
}

/// Waits until a node is ready, and has applied what its leader had.
async fn is_back(machines: &Machines, id: u64, index: u64) {
    until(WAIT_MAX, "a ready node", async || {
        (machines.status(id).await?.applied_index >= index && machines.readiness(id).await.0 == 200).then_some(())
    })
    .await;
}

/// Wipes a follower, and waits until it has caught up.
pub(crate) async fn wipe_a_follower(machines: &mut Machines) {
    let wiped = machines.leader().await % 3 + 1;
    machines.kill(wiped).await;
    machines.wipe(wiped);
    machines.start_together(&[wiped], |_| Vec::new()).await;
    is_back(machines, wiped, 1).await;
    is_back(machines, wiped, machines.status_of(machines.leader().await).await.applied_index).await;
}

/// Each kill comes at another distance from the last checkpoint.
async fn print_restarts(machines: &mut Machines, jobs: &JobsStub, rows: u64) {
    // The log that is replayed must have the same commands for each number of jobs.
    repeat(40_000, async || turn_over(jobs).await).await;
    let mut times = Vec::new();
    for _ in 0..KILLS {
        repeat(5_000, async || turn_over(jobs).await).await;
        let id = machines.leader().await % 3 + 1;
        let index = machines.settled().await[0].applied_index;
        let began = Instant::now();
        machines.crash_and_restart(id).await;
        is_back(machines, id, index).await;
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    print(&format!("ready after a kill with {rows} jobs, ms"), times);
}

/// The most processor time that the leader's main thread takes between two answers to a probe. That is more than its
/// longest block, since the probe also waits for a core and for other calls.
async fn longest_block(machines: &Machines, work: impl Future<Output = f64>) -> Duration {
    let leader = machines.leader().await;
    let path = format!("/proc/{}/schedstat", machines.process(leader).pid());
    let used = move || std::fs::read_to_string(&path).unwrap().split(' ').next().unwrap().parse::<u64>().unwrap();
    let mut socket = std::net::TcpStream::connect(machines.url(leader).trim_start_matches("http://")).unwrap();
    let (running, ended) = channel::<()>();
    let probe = std::thread::spawn(move || {
        let mut last = used();
        let mut longest = 0;
        while ended.recv_timeout(Duration::from_micros(500)) == Err(RecvTimeoutError::Timeout) {
            socket.write_all(b"GET /livez HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n").unwrap();
            assert!(socket.read(&mut [0; 4_096]).unwrap() > 0);
            let before = std::mem::replace(&mut last, used());
            longest = longest.max(last - before);
        }
        Duration::from_nanos(longest)
    });
    work.await;
    drop(running);
    probe.join().unwrap()
}

pub(crate) async fn print_disk(machines: &Machines) {
    fn size(path: &Path) -> u64 {
        let file = |_| path.metadata().map_or(0, |it| it.len());
        path.read_dir().map_or_else(file, |entries| entries.flatten().map(|entry| size(&entry.path())).sum())
    }
    let largest = machines.ids().into_iter().map(|id| size(&machines.data(id))).max().unwrap();
    println!(
        "| largest data directory with {} MiB of rows, MiB | {} |",
        tables(machines, 1).await.row_bytes >> 20,
        largest >> 20
    );
}

pub(crate) async fn many_jobs(rows: u64) {
    let (mut machines, jobs) = cluster(Program::Example("jobs")).await;
    let program = binary("jobs");
    repeat(rows / 10, async || add(&jobs, TASK_BYTES).await).await;
    print_restarts(&mut machines, &jobs, rows / 10).await;
    let before = term(&machines).await;
    for _ in 0..BACKUPS {
        rate_during(FEW_CALLERS, async || turn_over(&jobs).await, back_up(&machines, &program)).await;
    }
    println!("| elections in {BACKUPS} backups of {} jobs | {} |", rows / 10, term(&machines).await - before);

    let before = term(&machines).await;
    let began = Instant::now();
    repeat(rows - rows / 10, async || add(&jobs, TASK_BYTES).await).await;
    println!(
        "| jobs added in a second, up to {rows} | {:.0} |",
        (rows - rows / 10) as f64 / began.elapsed().as_secs_f64()
    );
    let block = longest_block(&machines, rate(Duration::from_secs(20), async || turn_over(&jobs).await)).await;
    println!("| longest block of the leader's thread under {CALLERS} callers, ms | {} |", block.as_millis());
    let began = Instant::now();
    let backup = rate_during(FEW_CALLERS, async || turn_over(&jobs).await, back_up(&machines, &program));
    let block = longest_block(&machines, backup).await;
    println!("| the same during a backup, which takes {} s | {} |", began.elapsed().as_secs(), block.as_millis());
    println!("| elections in all that time | {} |", term(&machines).await - before);
    print_restarts(&mut machines, &jobs, rows).await;
    print_disk(&machines).await;
}

pub(crate) async fn beyond_memory(rows: u64) {
    let (mut machines, jobs) = cluster(Program::Small(binary("jobs"), MEMORY_BYTES)).await;
    repeat(rows / 10, async || add(&jobs, LARGE_TASK_BYTES).await).await;
    print_disk(&machines).await;
    let began = Instant::now();
    let catch_up = async {
        wipe_a_follower(&mut machines).await;
        agree(&machines).await;
    };
    let rate = rate_during(FEW_CALLERS, async || turn_over(&jobs).await, catch_up).await;
    println!(
        "| a wiped node is back, under {:.0} commands a second, after, s | {} |",
        3.0 * rate,
        began.elapsed().as_secs()
    );
    let peak = |id| peak_memory_mib(machines.process(id).pid()).unwrap();
    print(
        &format!("peak memory of a node under a limit of {} MiB, MiB", MEMORY_BYTES >> 20),
        (1..=3).map(peak).collect(),
    );
}
