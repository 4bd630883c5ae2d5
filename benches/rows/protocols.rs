//! The leader's CPU time for `jobs.add` by JSON and by gRPC, with a connection for each caller.

use std::time::Duration;

use futures_util::future::join_all;

use crate::callers::{CALLERS, TASK_BYTES, rounds};
use crate::cluster::{self, Build, used_by};
use crate::connections::{GrpcConnection, JsonConnection};
use crate::cost::{Runs, measure};

const RUN: Duration = Duration::from_secs(4);

pub(crate) async fn compare() {
    let task = "v".repeat(TASK_BYTES);
    let json = format!(r#"{{"task":"{task}"}}"#);
    // Field 1, its length, and the text.
    let protobuf = [&[0x0a, TASK_BYTES as u8], task.as_bytes()].concat();
    let mut runs = Runs::default();
    for _ in 0..rounds() {
        for build in Build::all() {
            let machines = cluster::start(build.jobs, &[]).await;
            let leader = machines.leader().await;
            let url = machines.url(leader);
            let used = || used_by(&machines, &[leader]);

            let mut connections = join_all((0..CALLERS).map(|_| JsonConnection::open(&url))).await;
            let add =
                async |connection: &mut JsonConnection| assert!(!connection.call("jobs.add", &json).await.is_empty());
            runs.add_cost(&format!("{}, JSON", build.name), &measure(&mut connections, RUN, used, add).await);
            drop(connections);

            let mut connections = join_all((0..CALLERS).map(|_| GrpcConnection::open(&url))).await;
            let add = async |connection: &mut GrpcConnection| connection.call("/jobs.v1.Jobs/Add", &protobuf).await;
            runs.add_cost(&format!("{}, gRPC", build.name), &measure(&mut connections, RUN, used, add).await);
        }
    }
    runs.print();
}
